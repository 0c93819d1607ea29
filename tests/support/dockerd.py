"""A real Docker Engine for tests: a lab of one host without pyswarmd.

It does not touch the machine's own engine.
"""

import json
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from pathlib import Path
from typing import Any

from lab import api

from support.env import require_binary, require_root, wait_until
from support.lab import Lab

IMAGE = "busybox:latest"


class Dockerd:
    """Controls the real Docker Engine on the only host of a lab."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self.socket = lab.engine("h1")
        self.url = f"unix://{self.socket}"
        self.netns = lab.netns("h1")
        #: The cgroup in which the engine's containers are. The lab names it like the namespace.
        self.cgroup = self.netns

    def docker(self, *argv: str, check: bool = True) -> str:
        """Runs the docker CLI against the engine and returns what it prints."""
        return self._lab.docker("h1", *argv, check=check).stdout.strip()

    def sh(self, *argv: str) -> str:
        """Runs a command on the engine's host."""
        return self._lab.sh("h1", *argv).stdout.strip()

    def log(self) -> str:
        """Returns what the engine has logged."""
        return (self._lab.datadir / "h1" / "dockerd.log").read_text()

    def kill(self) -> None:
        """Kills the engine with kill -9. Containers go on."""
        self._lab.kill("h1", "engine")

    def stop_with_containers(self) -> None:
        """Shuts the engine down without live-restore, so that it stops its containers. The next start has
        live-restore again.
        """
        config = self._lab.datadir / "h1" / "daemon.json"
        config.write_text(json.dumps({**json.loads(config.read_text()), "live-restore": False}))
        self._lab.kill("h1", "engine", "HUP")
        wait_until(lambda: self.docker("info", "-f", "{{.LiveRestoreEnabled}}") == "false", 10, "the reload")
        self._lab.kill("h1", "engine", "TERM")

    def start(self) -> None:
        """Starts the engine again, and waits until it answers."""
        self._lab.start("h1", "engine")

    def clean(self) -> None:
        """Removes every container and network of users."""
        for container in self._listed("/containers/json?all=1"):
            self._remove(f"/containers/{container['Id']}?force=1")
        for network in self._listed("/networks?filters=%7B%22type%22%3A%5B%22custom%22%5D%7D"):
            self._remove(f"/networks/{network['Id']}")

    def _listed(self, path: str) -> list[dict[str, Any]]:
        status, listed = api.request(self.socket, "GET", path)
        assert status == HTTPStatus.OK, listed
        return list(listed)

    def _remove(self, path: str) -> None:
        status, said = api.request(self.socket, "DELETE", path)
        assert status in (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_FOUND), said


@contextmanager
def real_engine() -> Iterator[Dockerd]:
    """Yields an engine with the busybox image."""
    require_root()
    require_binary("dockerd", "docker", "containerd", "ip", "nsenter")
    with Lab(f"e{secrets.token_hex(2)}") as lab:
        lab.up(1, engines_only=True)
        yield Dockerd(lab)


def cgroup_value(cgroup_parent: str, container_id: str, v1_file: str, v2_file: str) -> str:
    """Returns a limit as the kernel has it, with either version of cgroups."""
    root = Path("/sys/fs/cgroup")
    controller = v1_file.partition(".")[0]
    first = root / controller / cgroup_parent / container_id / v1_file
    return (first if first.exists() else root / cgroup_parent / container_id / v2_file).read_text().strip()
