"""A project that real Docker Compose runs on h2, under writes, and a copy of it that has no data."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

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
    """``web`` serves ./site, and finds ``db`` by its name."""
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


class ComposeServer:
    """``copy`` is the directory in which pyswarm's commands are typed, on h1."""

    def __init__(self, cluster: Cluster, model: dict[str, Any], copy: Path) -> None:
        self.cluster, self.lab, self.name, self.copy = cluster, cluster.lab, model["name"], copy
        self.directory = self.lab.srv(SERVER) / self.name
        files = {
            "compose.yaml": json.dumps(model),
            ".env": "PASSWORD=hunter2\n",
            "site/index.html": "hello\n",
            "image/Dockerfile": "FROM busybox\nVOLUME /image\n",
        }
        for name, text in files.items():
            for path in (self.directory / name, copy / name):
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(text)

    def docker_compose(self, *argv: str, check: bool = True) -> str:
        """Runs Docker Compose on the server. It builds without buildx, which the machine may lack."""
        variables = ("DOCKER_BUILDKIT=0", f"DOCKER_HOST=unix://{self.lab.engine(SERVER)}")
        program = ("env", "-C", f"/srv/{self.name}", *variables, str(conda_forge.program("docker-compose")))
        return self.lab.sh(SERVER, *program, *argv, check=check, timeout_s=_TIMEOUT_S).stdout

    def compose(self, *argv: str, client: tuple[str, ...] = ("pyswarm",)) -> subprocess.CompletedProcess[str]:
        """Runs ``pyswarm compose`` in the copy. All output is in ``stdout``."""
        done = self.lab.sh(
            "h1", "env", "-C", str(self.copy), *client, "compose", *argv, check=False, timeout_s=_TIMEOUT_S
        )
        done.stdout += done.stderr
        return done

    def succeeds(self, *argv: str) -> str:
        done = self.compose(*argv)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def old_containers(self) -> dict[str, Any]:
        """Those of Docker Compose, inspected, by service."""
        ids = self.lab.docker(SERVER, "ps", "-aq", f"--filter=label=com.docker.compose.project={self.name}").stdout
        found = json.loads(self.lab.docker(SERVER, "inspect", *ids.split()).stdout) if ids else []
        return {each["Config"]["Labels"]["com.docker.compose.service"]: each for each in found}

    def rows(self, host: str, container: str) -> int:
        """Asserts that each place has the mark and every number once. Returns how many the shortest has."""
        script = "; ".join(f"echo $(cat {place}/mark {place}/log)" for place in PLACES)
        lines = self.lab.docker(host, "exec", container, "sh", "-c", script).stdout.splitlines()
        for place, words in zip(PLACES, map(str.split, lines), strict=True):
            assert words == ["mark", *map(str, range(1, len(words)))], place
        return min(len(line.split()) for line in lines) - 1

    def wait_for_rows(self, host: str, container: str, more_than: int) -> None:
        wait_until(lambda: self.rows(host, container) > more_than, 30, "the database writes")


@contextmanager
def compose_server(cluster: Cluster, model: dict[str, Any], copy: Path) -> Iterator[ComposeServer]:
    """Yields once the project runs and has marked its data. Afterwards, nothing of it is left."""
    server, name = ComposeServer(cluster, model, copy), model["name"]
    try:
        server.docker_compose("up", "-d", "--pull", "never")
        server.docker_compose("exec", "-T", "db", "sh", "-c", "; ".join(f"echo mark > {at}/mark" for at in PLACES))
        yield server
    finally:
        server.compose("down", "-v")
        server.docker_compose("down", "-v", "-t", "0", check=False)
        for volume in cluster.get("/pyswarm/volumes")["Volumes"]:
            if volume["Name"].startswith(f"/srv/{name}"):
                ref = f"{volume['Pyswarm']['Hostname']}:{volume['Name']}"
                cluster.lab.sh("h1", "pyswarm", "volume", "rm", "--force", ref, check=False)
        for config in cluster.get("/configs"):
            if config["Spec"]["Name"].startswith(f"{name}_"):
                cluster.request("DELETE", f"/configs/{config['ID']}")
        for directory in (server.directory, server.directory.with_name(f"{name}-path")):
            shutil.rmtree(directory, ignore_errors=True)
