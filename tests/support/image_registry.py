"""Real image registries that need credentials: one on each host's loopback address, all with the same images, one
with TLS, and one with a rate limit.

Engines accept a registry at a loopback address without TLS, and each host only reaches its own.
"""

import base64
import json
import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography.hazmat.primitives.serialization import Encoding

from pyswarm.common.security.csr import new_key_and_request
from pyswarm.manager.access.users.authority import certify, create_authority
from support.env import require_binary, wait_until
from support.lab import Lab

ADDRESS = "127.0.0.1:5000"
LIMITED_ADDRESS = "127.0.0.1:5001"
_RATE_LIMIT = """
global
  maxconn 100
  log stdout format raw local0
listen registry
  mode http
  bind {address}
  timeout connect 10s
  timeout client 5m
  timeout server 5m
  log global
  log-format "%ST %HM %HP"
  stick-table type ip size 10 expire 6h store http_req_cnt
  acl is_pull path_sub /manifests/
  http-request track-sc0 src if is_pull {{ method GET }}
  http-request return status 429 content-type application/json \
    string '{{"errors":[{{"code":"TOOMANYREQUESTS","message":"pull rate limit"}}]}}' \
    if {{ sc_http_req_cnt(0) gt {quota} }}
  server registry {registry}
"""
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


def publish(lab: Lab, config_folder: str, tag: str, base: str, **env: object) -> str:
    """Pushes an image from h1, which keeps only the layers of ``base``. Returns the image's tag and digest."""
    changes = [f'--change=ENV {name}="{value}"' for name, value in env.items()]
    container = lab.docker("h1", "create", base, "true").stdout.strip()
    lab.docker("h1", "commit", *changes, container, tag)
    lab.docker("h1", "rm", container)
    pushed = lab.sh("h1", "env", f"DOCKER_CONFIG={config_folder}", "docker", "push", tag, timeout_s=600).stdout
    lab.docker("h1", "rmi", tag)
    (digest,) = re.findall(r"digest: (sha256:\w+)", pushed)
    return f"{tag}@{digest}"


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


@contextmanager
def limited_registry(lab: Lab, host: str, folder: Path, quota: int) -> Iterator[Callable[[], list[str]]]:
    """Runs a registry at ``LIMITED_ADDRESS`` of a host, which like Docker Hub answers only ``quota`` GET requests
    for manifests in six hours. Yields a function that reads its log, whose lines are ``STATUS METHOD PATH``.
    """
    require_binary("haproxy")
    config, log = folder / "haproxy.cfg", folder / "requests.log"
    config.write_text(_RATE_LIMIT.format(address=LIMITED_ADDRESS, quota=quota, registry=ADDRESS))
    with image_registries(lab, [host], folder):
        proxy = lab.popen(host, "sh", "-c", 'exec haproxy -db -f "$0" >"$1" 2>"$1.errors"', str(config), str(log))
        try:
            wait_until(lambda: f"{LIMITED_ADDRESS} " in lab.sh(host, "ss", "-ltn").stdout, 20, "haproxy listens")
            yield lambda: log.read_text().splitlines()
        finally:
            proxy.terminate()
            proxy.communicate(timeout=20)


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
