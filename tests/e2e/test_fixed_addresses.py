"""A fixed address follows its service on real hosts, with each transport."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster, RunningTask
from support.compose_server import SERVER, ComposeServer
from support.env import require_binary, require_root, wait_until
from support.lab import Lab
from support.program_image import build_program_image

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]

RESOLVER = "172.29.71.254"
#: dnsmasq has no upstream server. The text record tells which container answers.
DNSMASQ = (
    "exec dnsmasq --no-daemon --no-resolv --no-hosts --conf-file=/dev/null --local=/test/ "
    "--host-record=nas.home.test,192.0.2.7 --txt-record=who.home.test,$$(hostname)"
)


@pytest.fixture
def swarm() -> Iterator[Cluster]:
    """Three hosts that are in no swarm yet."""
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft")
    with Lab("e2fa") as lab:
        lab.down()
        lab.up(3, "--engine", "own,own,28")
        yield Cluster(lab, hosts=3, managers=1)


def follow(
    swarm: Cluster,
    service: str,
    clients: str,
    update: Callable[[], object],
    reaches: Callable[[RunningTask, RunningTask], bool],
) -> None:
    """Asserts that a client on each connected host ``reaches`` the service's present task: now, after an update,
    after the loss of the task's host, after that host's return, and after a drain.
    """

    def reached(former: RunningTask | None, hosts: int = 3) -> RunningTask:
        wait_until(
            lambda: [t for t in swarm.running(service) if not former or t.id != former.id], 90, "a new task"
        )
        (task,) = swarm.wait_running(service, 1)

        def count() -> int:
            return sum(reaches(client, task) for client in swarm.running(clients))

        wait_until(lambda: count() == hosts, 45, f"{hosts} hosts reach {task}")
        return task

    first = reached(None)
    update()
    lost = reached(first)
    swarm.lab.cut(lost.node)
    reached(lost, hosts=2)
    assert swarm.inside(lost.node, lost.container, "true").returncode == 0
    swarm.lab.heal(lost.node)
    swarm.wait_ready()
    drained = reached(lost)
    swarm.lab.sh(
        "h1", "pyswarm", "node", "update", "--availability=drain", "--drain-order=start-first", drained.node
    )
    reached(drained, hosts=2)


def test_a_project_with_its_own_name_server_moves_in(swarm: Cluster, tmp_path: Path) -> None:
    swarm.create()
    build_program_image(swarm.lab, SERVER, "dnsmasq", "dnsmasq")
    resolver = {
        "image": "dnsmasq",
        "init": True,
        "command": ["sh", "-c", DNSMASQ],
        "restart": "always",
        "networks": {"default": {"ipv4_address": RESOLVER}},
        "deploy": {"placement": {"constraints": ["node.role==worker"]}},
    }
    app = {"image": "busybox", "init": True, "command": "sleep 9999", "restart": "always", "dns": RESOLVER}
    networks = {"default": {"ipam": {"config": [{"subnet": "172.29.71.0/24"}]}}}
    model = {"name": "home", "services": {"resolver": resolver, "app": app}, "networks": networks}
    server = ComposeServer(swarm, "home", tmp_path / "copy")
    server.write({"compose.yaml": json.dumps(model)})
    server.docker_up()

    def deploy(service: dict[str, object], **keys: object) -> None:
        service |= keys
        server.write({"compose.yaml": json.dumps(model)})
        server.succeeds("up", "--pull=never")

    def resolves(client: RunningTask, task: RunningTask) -> bool:
        who = swarm.inside(client.node, client.container, "timeout", "3", "nslookup", "-type=txt", "who.home.test")
        if task.container[:12] not in who.stdout:
            return False
        return (swarm.lookup(client, "nas.home.test"), swarm.lookup(client, "resolver")) == (
            {"192.0.2.7"},
            {RESOLVER},
        )

    assert "a host's own programs" in server.succeeds("up", "--move-in", "--yes", "--pull=never")
    assert swarm.get("/networks/home_default")["Options"]["encrypted"] == "true"
    deploy(app, deploy={"mode": "global"})
    follow(swarm, "home_resolver", "home_app", lambda: deploy(resolver, environment=["RELEASE=2"]), resolves)


def test_the_address_follows_on_unencrypted_networks(swarm: Cluster) -> None:
    swarm.form()
    prefixes = {"vxlan": "172.29.72", "routed": "172.29.73"}

    def pyswarm(*argv: str) -> None:
        swarm.lab.sh("h1", "pyswarm", *argv)

    for name, prefix in prefixes.items():
        pyswarm(
            "network", "create", "--driver=overlay", f"--subnet={prefix}.0/24", f"--opt=transport={name}", name
        )
    create = ("service", "create", "--detach", "--init", "--no-resolve-image")
    fixed = [f"--network=name={name},ip={prefix}.2" for name, prefix in prefixes.items()]
    serve = ("busybox", "sh", "-c", "hostname > /index.html; exec httpd -f -h /")
    pyswarm(*create, "--name=web", "--constraint=node.role==worker", "--publish=18491:80", *fixed, *serve)
    pyswarm(
        *create, "--name=app", "--mode=global", "--network=vxlan", "--network=routed", "busybox", "sleep", "9999"
    )

    def fetches(client: RunningTask, task: RunningTask) -> bool:
        targets = ("web", *(f"{prefix}.2" for prefix in prefixes.values()), f"{swarm.lab.ip(client.node)}:18491")
        return all(task.container[:12] in swarm.fetch(client.node, client.container, target) for target in targets)

    def update_with_dockers_client() -> None:
        docker = ("docker", f"--host=unix://{swarm.socket('h1')}")
        swarm.lab.sh(
            "h1", *docker, "service", "update", "--detach", "--force", "--update-order=start-first", "web"
        )

    follow(swarm, "web", "app", update_with_dockers_client, fetches)
