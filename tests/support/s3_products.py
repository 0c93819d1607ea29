"""S3 servers that people run themselves, with what rclone's lacks: regions and versions."""

import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import urllib3
from minio import Minio
from minio.error import MinioException

from pyswarm.common.types.backup_store import BackupStore, S3Credentials
from support.conda_forge import program
from support.env import wait_until

#: Garage accepts only keys of this form.
ACCESS_KEY, SECRET_KEY = "GK" + "1" * 24, "2" * 64
#: A key for Garage that may only read the bucket.
READER_ACCESS_KEY, READER_SECRET_KEY = "GK" + "3" * 24, "4" * 64
BUCKET, REGION = "backups", "test-north-1"


def store_at(url: str) -> BackupStore:
    credentials = S3Credentials(access_key=ACCESS_KEY, secret_key=SECRET_KEY)
    return BackupStore(name="offsite", url=url, credentials=credentials)


def admin(endpoint: str) -> Minio:
    connections = urllib3.PoolManager(retries=False, timeout=30)
    return Minio(endpoint, ACCESS_KEY, SECRET_KEY, secure=False, region=REGION, http_client=connections)


@contextmanager
def minio(directory: Path, host: str = "127.0.0.1") -> Iterator[str]:
    """Runs a MinIO server with the bucket ``BUCKET`` during the block, and yields its ``host:port``."""
    endpoint = _free_endpoint(host)
    env = {"MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY, "MINIO_SITE_REGION": REGION}
    env |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "HOME": str(directory), "PATH": os.defpath}

    def has_made_bucket() -> bool:
        try:
            admin(endpoint).make_bucket(BUCKET)
        except (MinioException, urllib3.exceptions.HTTPError):
            return False
        return True

    with _running([program("minio"), "server", "--address", endpoint, directory / "data"], env):
        wait_until(has_made_bucket, 60, "MinIO answers")
        yield endpoint


@contextmanager
def garage(directory: Path, host: str = "127.0.0.1") -> Iterator[str]:
    """Runs a Garage server with the bucket ``BUCKET`` during the block, and yields its ``host:port``."""
    endpoint, rpc, config = _free_endpoint(host), _free_endpoint(host), directory / "garage.toml"
    directory.mkdir(parents=True, exist_ok=True)
    config.write_text(f"""
        metadata_dir = "{directory}/meta"
        data_dir = "{directory}/data"
        db_engine = "sqlite"
        replication_factor = 1
        rpc_bind_addr = "{rpc}"
        rpc_public_addr = "{rpc}"
        rpc_secret = "{SECRET_KEY}"
        [s3_api]
        s3_region = "{REGION}"
        api_bind_addr = "{endpoint}"
    """)
    command = [program("garage"), "--config", config]

    def run(*arguments: str, check: bool = True) -> str:
        return subprocess.run([*command, *arguments], capture_output=True, text=True, check=check).stdout

    with _running([*command, "server"], {}):
        wait_until(lambda: "NO ROLE" in run("status", check=False), 60, "Garage answers")
        run("layout", "assign", "--zone=a", "--capacity=10G", run("node", "id", "--quiet").partition("@")[0])
        run("layout", "apply", "--version=1")
        run("key", "import", "--yes", ACCESS_KEY, SECRET_KEY)
        run("bucket", "create", BUCKET)
        run("bucket", "allow", "--read", "--write", BUCKET, "--key", ACCESS_KEY)
        run("key", "import", "--yes", READER_ACCESS_KEY, READER_SECRET_KEY)
        run("bucket", "allow", "--read", BUCKET, "--key", READER_ACCESS_KEY)
        yield endpoint


def _free_endpoint(host: str) -> str:
    with socket.create_server((host, 0)) as reserved:
        return f"{host}:{reserved.getsockname()[1]}"


@contextmanager
def _running(argv: list[Path | str], env: dict[str, str]) -> Iterator[None]:
    with subprocess.Popen(argv, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()
