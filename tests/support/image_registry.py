"""Real image registries that need credentials: one on each host's loopback address, all with the same images, and
one with TLS.

Engines accept a registry at a loopback address without TLS, and each host only reaches its own.
"""

import base64
import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography.hazmat.primitives.serialization import Encoding

from pyswarm.common.security.csr import new_key_and_request
from pyswarm.manager.access.users.authority import certify, create_authority
from support.env import require_binary, wait_until
from support.lab import Lab

ADDRESS = "127.0.0.1:5000"
USER, PASSWORD, NEXT_PASSWORD = "tester", "s3cret", "n3wer"
# The passwords above, hashed with bcrypt, the only kind that a registry accepts.
_HASHES = {
    PASSWORD: "$2b$04$ILIkC/59KRrldEz1ka36XuLs5iOEgUSc8N70PR/8m9n4tMhDCr9Tm",
    NEXT_PASSWORD: "$2b$04$ILIkC/59KRrldEz1ka36Xu6PJQOnCcuP8SBNFBNiXx2w2uZ9pXTTC",
}


def client_folder(folder: Path, password: str, registry: str = ADDRESS) -> str:
    """Writes a configuration as ``docker login`` does. Returns its folder, for ``$DOCKER_CONFIG``."""
    folder.mkdir()
    auth = base64.b64encode(f"{USER}:{password}".encode()).decode()
    (folder / "config.json").write_text(json.dumps({"auths": {registry: {"auth": auth}}}))
    return str(folder)


@contextmanager
def image_registries(lab: Lab, hosts: list[str], folder: Path) -> Iterator[None]:
    """Runs a registry that needs a password on each host's loopback address during the block. All share the images
    in ``folder``.
    """
    with _serving(lab, hosts, folder, {"addr": ADDRESS}):
        for host in hosts:
            wait_until(lambda host=host: _asks_who_is_there(lab, host), 20, f"the registry of {host} answers")
        yield


@contextmanager
def registry_with_tls(lab: Lab, host: str, folder: Path) -> Iterator[tuple[str, bytes]]:
    """Runs a registry for all hosts; returns its address, and the certificate of the CA that nobody knows yet."""
    address, now = lab.ip(host), datetime.now(UTC)
    key_pem, csr_pem = new_key_and_request()
    ca = create_authority("lab", now)
    signed = certify(ca, csr_pem, "registry", "lab", now=now, life=timedelta(days=1), served_at=[address])
    (folder / "registry.key").write_bytes(key_pem)
    (folder / "registry.crt").write_bytes(signed.public_bytes(Encoding.PEM))
    tls = {"certificate": str(folder / "registry.crt"), "key": str(folder / "registry.key")}
    with _serving(lab, [host], folder, {"addr": f"{address}:5443", "tls": tls}):
        wait_until(lambda: f"{address}:5443 " in lab.sh(host, "ss", "-ltn").stdout, 20, "the registry listens")
        yield f"{address}:5443", ca[0]


def set_password(folder: Path, password: str) -> None:
    """Changes the password of the only user, in registries that may run already."""
    new = folder / "htpasswd.new"
    new.write_text(f"{USER}:{_HASHES[password]}\n")
    new.replace(folder / "htpasswd")


@contextmanager
def _serving(lab: Lab, hosts: list[str], folder: Path, http: dict[str, object]) -> Iterator[None]:
    require_binary("docker-registry")
    set_password(folder, PASSWORD)
    config = folder / "registry.json"
    config.write_text(
        json.dumps(
            {
                "version": "0.1",
                "log": {"level": "error", "accesslog": {"disabled": True}},
                "storage": {"filesystem": {"rootdirectory": str(folder / "images")}},
                "http": http,
                "auth": {"htpasswd": {"realm": "lab", "path": str(folder / "htpasswd")}},
            }
        )
    )
    running: list[subprocess.Popen[str]] = []
    try:
        for host in hosts:
            running.append(lab.popen(host, "docker-registry", "serve", str(config)))
        yield
    finally:
        for process in running:
            process.terminate()
        for process in running:
            process.communicate(timeout=20)


def _asks_who_is_there(lab: Lab, host: str) -> bool:
    answer = lab.sh(host, "busybox", "wget", "-q", "-O-", f"http://{ADDRESS}/v2/", check=False)
    return " 401 " in answer.stderr
