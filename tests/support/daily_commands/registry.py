"""A real registry on a lab host's loopback address, in which tags move without the host's engine knowing."""

import hashlib
import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.env import require_binary, wait_until
from support.parity_host import HOST, ParityHost

ADDRESS = "127.0.0.1:5088"
_BASE = f"{ADDRESS}/base:latest"
_MANIFEST_TYPE = "application/vnd.docker.distribution.manifest.v2+json"


class Registry:
    """Publishes releases of busybox. A release has its number in the label ``release`` and in ``$RELEASE``."""

    def __init__(self, host: ParityHost) -> None:
        self._host = host
        self._manifest = json.loads(self._curl("base/manifests/latest", "-H", f"Accept: {_MANIFEST_TYPE}"))
        self._config = json.loads(self._curl(f"base/blobs/{self._manifest['config']['digest']}"))

    def publish(self, repository: str, release: int) -> None:
        """Points the repository's tag ``latest`` at a release."""
        config, manifest = self._documents(repository, release)
        for layer in self._manifest["layers"]:
            self._curl(f"{repository}/blobs/uploads/?mount={layer['digest']}&from=base", "-X", "POST")
        headers = self._curl(f"{repository}/blobs/uploads/", "-X", "POST", "-i")
        (upload,) = re.findall(r"(?i)location: \S+?/v2/(\S+)", headers)
        self._put(f"{upload}&digest={_digest(config)}", "application/octet-stream", config)
        self._put(f"{repository}/manifests/latest", _MANIFEST_TYPE, manifest)

    def delete(self, repository: str, release: int) -> None:
        """Deletes a release, and the tag if that points at the release."""
        _, manifest = self._documents(repository, release)
        self._curl(f"{repository}/manifests/{_digest(manifest)}", "-X", "DELETE")

    def _documents(self, repository: str, release: int) -> tuple[str, str]:
        """Returns a release's configuration and manifest. No two repositories share an image, so that a pull for
        one project gives nothing to another.
        """
        settings = {
            "Env": ["PATH=/bin", f"RELEASE={release}"],
            "Labels": {"release": str(release), "of": repository},
        }
        config = json.dumps({**self._config, "config": settings})
        described: dict[str, Any] = {**self._manifest["config"], "size": len(config), "digest": _digest(config)}
        return config, json.dumps({**self._manifest, "config": described})

    def _put(self, path: str, content_type: str, body: str) -> None:
        self._curl(path, "-X", "PUT", "-H", f"Content-Type: {content_type}", "--data-binary", body)

    def _curl(self, path: str, *options: str) -> str:
        return self._host.lab.sh(HOST, "curl", "-fsS", "--noproxy", "*", *options, f"{ADDRESS}/v2/{path}").stdout


@contextmanager
def running_registry(host: ParityHost, folder: Path) -> Iterator[Registry]:
    """Runs an empty registry during the block, with its files in ``folder``."""
    require_binary("docker-registry", "curl")
    storage = {"filesystem": {"rootdirectory": str(folder / "images")}, "delete": {"enabled": True}}
    log = {"level": "error", "accesslog": {"disabled": True}}
    settings = folder / "registry.json"
    settings.write_text(json.dumps({"version": "0.1", "log": log, "storage": storage, "http": {"addr": ADDRESS}}))
    # The registry logs each missing blob as an error, and would wait at a pipe that is full.
    script = 'exec docker-registry serve "$0" >"$0.log" 2>&1'
    process = host.lab.popen(HOST, "sh", "-c", script, str(settings))
    try:
        wait_until(lambda: f"{ADDRESS} " in host.lab.sh(HOST, "ss", "-ltn").stdout, 20, "the registry listens")
        host.docker("tag", "busybox", _BASE)
        host.docker("push", _BASE)
        host.docker("rmi", _BASE)
        yield Registry(host)
    finally:
        process.terminate()
        process.communicate(timeout=60)


def _digest(document: str) -> str:
    return f"sha256:{hashlib.sha256(document.encode()).hexdigest()}"
