"""Projects of real Docker Compose that share the bridge ``proxy`` with a real Traefik move in one by one."""

import json
from collections.abc import Iterator
from typing import Any

import pytest
from support import conda_forge
from support.cluster import Cluster
from support.env import require_binary, require_root, wait_until
from support.lab import Lab

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1200)]

_LOADER = "/lib64/ld-linux-x86-64.so.2"
MOVE_IN = ("up", "--move-in", "--yes", "--pull", "never")
#: While its directory has that file, a container fails on an overlay network.
_UNLESS_BLOCKED = "[ ! -e /data/blocked ] || [ -z \"$$(ip -o addr | grep ' 10\\.')\" ] || exit 1"


class Server:
    """h1 of two hosts, with its projects below ``directory``."""

    def __init__(self, swarm: Cluster) -> None:
        self.swarm, self.lab, self.directory = swarm, swarm.lab, swarm.lab.srv("h1")

    def start(self, name: str, script: str, *mounts: str, **service: Any) -> None:
        command = ["sh", "-c", f"{_UNLESS_BLOCKED}; exec {script}"]
        service = {"image": "busybox", "init": True, "restart": "always", "networks": ["proxy"], **service}
        model = {
            "services": {name: {**service, "command": command, "volumes": ["./data:/data", *mounts]}},
            "networks": {"proxy": {"external": True}},
        }
        (self.directory / name / "data").mkdir(parents=True)
        (self.directory / name / "data/index.html").write_text(name)
        (self.directory / name / "compose.yaml").write_text(json.dumps(model))
        self.docker_compose(name, "up", "-d", "--pull", "never")

    def docker_compose(self, name: str, *argv: str) -> str:
        engine = f"DOCKER_HOST=unix://{self.lab.engine('h1')}"
        program = str(conda_forge.program("docker-compose"))
        return self.lab.sh("h1", "env", "-C", f"/srv/{name}", engine, program, *argv).stdout

    def compose(self, name: str, *argv: str, exit_code: int = 0) -> str:
        done = self.lab.sh("h1", "env", "-C", f"/srv/{name}", "pyswarm", "compose", *argv, check=False)
        assert done.returncode == exit_code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def fails_to_move(self, name: str) -> str:
        (blocked := self.directory / name / "data/blocked").touch()
        said = self.compose(name, *MOVE_IN, "--wait-timeout", "10", exit_code=1)
        blocked.unlink()
        return said

    def wait_served(self, host: str, *names: str) -> None:
        def is_served(name: str) -> bool:
            curl = ("curl", "-sm2", "-H", f"Host: {name}.test", f"http://{self.lab.ip(host)}:8000")
            return self.lab.sh(host, *curl, check=False).stdout == name

        wait_until(lambda: all(map(is_served, names)), 60, f"{host} serves {names}", interval_s=1.0)


@pytest.fixture
def server() -> Iterator[Server]:
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "restic")
    with Lab("brid") as lab:
        lab.down()
        lab.up(2)
        swarm = Cluster(lab, hosts=2, managers=1)
        swarm.form()
        yield Server(swarm)


def test_they_keep_their_routes_and_a_failure_strands_none(server: Server) -> None:
    lab = server.lab
    lab.docker("h1", "network", "create", "proxy")
    lab.docker("h1", "run", "-d", "--init", "--name=tool", "--network=proxy", "busybox", "sleep", "3600")
    # Without a rule and a port, Traefik goes by Compose's labels and by the exposed ports.
    rule = '--providers.docker.defaultRule=Host(`{{index .Labels "com.docker.compose.project"}}.test`)'
    options = f"--entrypoints.web.address=:8000 --providers.docker.exposedByDefault=false '{rule}'"
    # The binary needs only the loader. A lab's engines have their sockets elsewhere.
    container = lab.docker("h1", "create", "busybox").stdout.strip()
    lab.docker("h1", "cp", str(conda_forge.program("traefik")), f"{container}:/traefik")
    lab.docker("h1", "cp", "-L", _LOADER, f"{container}:/loader")
    lab.docker("h1", "commit", container, "traefik")
    socket = f"{lab.engine('h1')}:/var/run/docker.sock"
    server.start("edge", f"/loader /traefik {options}", socket, image="traefik", ports=["8000:8000"])
    for name, labels in (("shop", {"traefik.docker.network": "proxy"}), ("blog", {})):
        server.start(name, "httpd -f -p 81 -h /data", labels={"traefik.enable": "true", **labels}, expose=[81])
    server.wait_served("h1", "shop", "blog")

    said = server.compose("edge", *MOVE_IN, exit_code=1)
    assert "'docker compose -p blog stop' and 'docker compose -p shop stop' and 'docker stop tool' on h1" in said
    lab.docker("h1", "stop", "tool")
    for name in ("shop", "blog"):
        server.docker_compose(name, "stop")

    assert "runs with Docker Compose on h1 as before" in server.fails_to_move("edge")
    assert lab.docker("h1", "network", "inspect", "-f", "{{.Labels}}", "proxy").stdout == "map[]\n"
    server.docker_compose("shop", "start")
    server.wait_served("h1", "shop")
    server.docker_compose("shop", "stop")

    server.compose("edge", *MOVE_IN)
    assert server.swarm.get("/networks/proxy")["Driver"] == "overlay"
    assert "'docker compose -p shop start'" in server.fails_to_move("shop")
    server.docker_compose("shop", "start")
    server.wait_served("h2", "shop")

    for name in ("shop", "blog"):
        server.compose(name, *MOVE_IN)
    server.wait_served("h2", "shop", "blog")
    assert server.docker_compose("shop", "ps", "-aq") == ""
    lab.docker("h1", "start", "tool")
    fetch = ("exec", "tool", "wget", "-qO-", "http://blog:81")
    wait_until(
        lambda: lab.docker("h1", *fetch, check=False).stdout == "blog", 30, "the container is attached", 1.0
    )
