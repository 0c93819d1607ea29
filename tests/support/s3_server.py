"""A real S3 server for tests: ``rclone serve s3``."""

import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from pyswarm.common.types.backup_store import BackupStore, S3Credentials
from pyswarm.overlay.linux.netns import entered
from support.conda_forge import program
from support.env import wait_until
from support.lab import Lab

ACCESS_KEY, SECRET_KEY = "tester", "not-a-real-secret"
BUCKET = "backups"


class S3Server:
    """An ``rclone serve s3`` process with the bucket ``BUCKET``, whose objects are the files below ``bucket_dir``.
    It caches their sizes, so ``restart`` it after changing a file.
    """

    def __init__(self, directory: Path, host: str) -> None:
        self._directory = directory
        self._process: subprocess.Popen[bytes] | None = None
        with socket.create_server((host, 0)) as reserved:
            self._addr = host, reserved.getsockname()[1]
        self.endpoint = f"{host}:{self._addr[1]}"
        self.url = f"s3+http://{self.endpoint}/{BUCKET}"
        #: The only secret key that the server accepts, from its next start on.
        self.secret_key = SECRET_KEY
        self.bucket_dir = directory / BUCKET
        self.bucket_dir.mkdir(parents=True)

    def store(self, name: str = "offsite", secret_key: str = SECRET_KEY, url: str = "") -> BackupStore:
        credentials = S3Credentials(access_key=ACCESS_KEY, secret_key=secret_key)
        return BackupStore(name=name, url=url or self.url, credentials=credentials)

    def start(self, *options: str) -> None:
        command = [str(program("rclone")), "serve", "s3", str(self._directory), "--addr", self.endpoint]
        command += ["--auth-key", f"{ACCESS_KEY},{self.secret_key}", "--config", os.devnull, *options]
        self._process = subprocess.Popen(command, stderr=subprocess.DEVNULL, env={})
        wait_until(self._listens, 20, "rclone listens")

    def restart(self) -> None:
        self.stop()
        self.start()

    def _listens(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(self._addr) == 0

    def stop(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None


@contextmanager
def s3_server(directory: Path, host: str = "127.0.0.1") -> Iterator[S3Server]:
    """Runs a server on loopback, or on this machine's address in a lab."""
    server = S3Server(directory, host)
    try:
        server.start()
        yield server
    finally:
        server.stop()


@contextmanager
def serving_on_switch(lab: Lab, server: S3Server) -> Iterator[None]:
    """Runs the server in the network namespace of a lab's switch during the block."""
    try:
        with entered(f"/run/netns/{lab.netns('sw')}"):
            server.start()
        yield
    finally:
        server.stop()
