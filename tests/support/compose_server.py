"""A project that real Docker Compose runs on h2, under writes, and a copy of it that has no data."""

import json
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Self

from lab import programs

from pyswarm.common.docker.ownership import KEEPER_PREFIX
from support import conda_forge
from support.cluster import Cluster
from support.env import wait_until

SERVER = "h2"
#: A named volume, an anonymous one, the image's, a ./directory, and a path.
PLACES = ("/named", "/anonymous", "/image", "/directory", "/path")
#: Counts on from what it finds, so a second writer repeats numbers, and a start without the data lacks the mark.
_WRITER = f"""trap 'exit 0' TERM
n=$$(cat /named/log | wc -l)
while :; do n=$$((n + 1)); for place in {" ".join(PLACES)}; do echo $$n >> $$place/log; done; sleep 0.2; done
"""
_TIMEOUT_S = 300.0


def project(name: str, port: int) -> dict[str, Any]:
    """Returns a Compose model with two services: ``db`` keeps writing to five kinds of mounts, and ``web`` serves
    ./site on ``port``.
    """
    db = {
        "build": "./image",
        "command": ["sh", "-c", _WRITER],
        "restart": "unless-stopped",
        "environment": {"PASSWORD": "${PASSWORD:-}"},
        "volumes": ["data:/named", "/anonymous", "./data:/directory", f"/srv/{name}-path:/path"],
    }
    web = {
        "image": "busybox",
        "init": True,
        "command": "httpd -f -h /site",
        "restart": "always",
        "depends_on": ["db"],
        "ports": [f"{port}:80"],
        "volumes": ["./site:/site:ro"],
    }
    return {"name": name, "services": {"db": db, "web": web}, "volumes": {"data": {}}}


def files_of(model: dict[str, Any]) -> dict[str, str]:
    """Returns the Compose file for a model, and the other files that ``project`` needs, by their names."""
    return {
        "compose.yaml": json.dumps(model),
        ".env": "PASSWORD=hunter2\n",
        "site/index.html": "hello\n",
        "image/Dockerfile": "FROM busybox\nVOLUME /image\n",
    }


def _debian_compose() -> tuple[str, ...]:
    """Returns the command of Debian 12's Docker Compose 1.29, which is unpacked and not installed."""
    (root,) = programs.chosen(programs.COMPOSE, "1")
    modules = f"PYTHONPATH={root}/usr/lib/python3/dist-packages"
    return ("env", modules, "/usr/bin/python3", f"{root}/usr/bin/docker-compose")


class ComposeServer:
    """A project's directory on the server, and the ``copy`` of it in which pyswarm's commands are typed, on h1.

    As a context manager, it removes everything of the project afterwards.
    """

    def __init__(self, cluster: Cluster, name: str, copy: Path, *, uses_compose_1: bool = False) -> None:
        self.cluster, self.lab, self.name, self.copy = cluster, cluster.lab, name, copy
        self.directory = self.lab.srv(SERVER) / name
        self.uses_compose_1 = uses_compose_1
        #: Further variables for Docker Compose, as ``NAME=VALUE``.
        self.variables: list[str] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.compose("down", "-v")
        self.docker_compose("down", "-v", "-t", "0", check=False)
        for volume in self.cluster.get("/pyswarm/volumes")["Volumes"]:
            if volume["Name"].startswith(f"/srv/{self.name}"):
                ref = f"{volume['Pyswarm']['Hostname']}:{volume['Name']}"
                self.lab.sh("h1", "pyswarm", "volume", "rm", "--force", ref, check=False)
        for config in self.cluster.get("/configs"):
            if config["Spec"]["Name"].startswith(f"{self.name}_"):
                self.cluster.request("DELETE", f"/configs/{config['ID']}")
        for directory in (self.directory, self.directory.with_name(f"{self.name}-path")):
            shutil.rmtree(directory, ignore_errors=True)

    def write(self, files: Mapping[str, str]) -> None:
        """Writes files into the project's directory on the server, and into the copy."""
        for name, text in files.items():
            for path in (self.directory / name, self.copy / name):
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(text)

    def docker_compose(self, *argv: str, check: bool = True) -> str:
        """Runs Docker Compose on the server. It builds without buildx, which the machine may lack."""
        variables = ("DOCKER_BUILDKIT=0", f"DOCKER_HOST=unix://{self.lab.engine(SERVER)}")
        program = _debian_compose() if self.uses_compose_1 else (str(conda_forge.program("docker-compose")),)
        command = ("env", "-C", f"/srv/{self.name}", *variables, *self.variables, *program, *argv)
        return self.lab.sh(SERVER, *command, check=check, timeout_s=_TIMEOUT_S).stdout

    def data_users(self) -> list[str]:
        """Returns the names of the server's running containers that mount the volume ``data``, but the keeper."""
        listed = self.lab.docker(SERVER, "ps", "--format={{.Names}}", f"--filter=volume={self.name}_data")
        return [name for name in listed.stdout.split() if not name.startswith(KEEPER_PREFIX)]

    def docker_up(self, *options: str) -> None:
        """Starts the project with Docker Compose, from the images that the server has."""
        self.docker_compose("up", "-d", *(() if self.uses_compose_1 else ("--pull", "never")), *options)

    def compose(
        self, *argv: str, client: tuple[str, ...] = ("pyswarm",), answer: str = ""
    ) -> subprocess.CompletedProcess[str]:
        """Runs ``pyswarm compose`` in the copy, and gives it the ``answer`` to a question. All output is in
        ``stdout``."""
        answering = ("sh", "-c", 'echo "$0" | "$@"', answer) if answer else ()
        command = ("env", "-C", str(self.copy), *answering, *client, "compose", *argv)
        done = self.lab.sh("h1", *command, check=False, timeout_s=_TIMEOUT_S)
        done.stdout += done.stderr
        return done

    def succeeds(self, *argv: str) -> str:
        done = self.compose(*argv)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def old_containers(self) -> dict[str, Any]:
        """Returns the inspect data of the project's containers that Docker Compose made, by service."""
        # Bystanders inherit the project's label from their image.
        labels = (f"com.docker.compose.project={self.name}", "com.docker.compose.config-hash")
        ids = self.lab.docker(SERVER, "ps", "-aq", *(f"--filter=label={label}" for label in labels)).stdout
        found = json.loads(self.lab.docker(SERVER, "inspect", *ids.split()).stdout) if ids else []
        return {each["Config"]["Labels"]["com.docker.compose.service"]: each for each in found}

    def rows(self, host: str, container: str) -> int:
        """Asserts that each of the container's data directories has its mark and an unbroken log of numbers.
        Returns the length of the shortest log.
        """
        script = "; ".join(f"echo $(cat {place}/mark {place}/log)" for place in PLACES)
        lines = self.lab.docker(host, "exec", container, "sh", "-c", script).stdout.splitlines()
        for place, words in zip(PLACES, map(str.split, lines), strict=True):
            assert words == ["mark", *map(str, range(1, len(words)))], place
        return min(len(line.split()) for line in lines) - 1

    def wait_for_rows(self, host: str, container: str, more_than: int) -> None:
        wait_until(lambda: self.rows(host, container) > more_than, 30, "the database writes")


@contextmanager
def compose_server(cluster: Cluster, model: dict[str, Any], copy: Path) -> Iterator[ComposeServer]:
    """Starts the project with Docker Compose, writes a mark into each of its data directories, and yields the
    server. Removes the project afterwards.
    """
    with ComposeServer(cluster, model["name"], copy) as server:
        server.write(files_of(model))
        server.docker_up()
        server.docker_compose("exec", "-T", "db", "sh", "-c", "; ".join(f"echo mark > {at}/mark" for at in PLACES))
        yield server
