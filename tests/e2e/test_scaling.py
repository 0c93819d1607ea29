"""A client that keeps requesting a service while it is scaled, updated, and while a node is lost."""

import time
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from support.cluster import Cluster
from support.deadline import pace
from support.env import wait_until
from support.outside import Outside
from support.requester import TIMEOUT_S, Requester

pytestmark = pytest.mark.e2e

PORT = 8088
#: Connections that each of the four clients has at a time. A task's server (busybox) lets ten wait to be accepted.
#: With more, the kernel drops the first packets of some, which clients repeat after a second.
WORKERS = 1
#: Another leads (1 s), heartbeats are missed (3.5 s), and the lost task is replaced (2 s). A daemon that restarts
#: is waited for longer, which would make it 18 s. Like all limits of ``wait_until``, it grows with the load.
REPLACED_S = 15.0
#: By then hosts have withdrawn the lost task, or do so once etcd has a new leader too.
WITHDRAWN_S = 2.0
#: It ends at once on SIGTERM, as a server without a graceful end does. Once it is unhealthy it ends slowly, but no
#: longer listens.
SERVER = (
    *("sh", "-c"),
    "trap 'kill $!; test -e /sick && sleep 1; exit 0' TERM; httpd -f -p 80 -h /www & wait $!",
)

#: A task counts once this server listens, which on a machine under load is later than its process runs.
#: Each check costs the engine as much as ``docker exec``.
HEALTH = (
    *("--health-cmd", "! test -e /sick && wget -q -O /dev/null http://127.0.0.1/"),
    *("--health-interval", "1s"),
)


def host_netns(cluster: Cluster, host: str) -> str:
    """The network namespace of a host; ``sw`` is outside the cluster."""
    return f"/run/netns/{cluster.lab.netns(host)}"


def container_netns(cluster: Cluster, service: str) -> str:
    """The network namespace of a service's first task."""
    task = cluster.running(service)[0]
    return f"/proc/{cluster.containers(task.node)[task.container]['State']['Pid']}/ns/net"


@pytest.fixture
def web(cluster: Cluster) -> Iterator[None]:
    """``web`` with a task on each host, published, and ``client`` beside it on h4, which never leads."""
    sh = cluster.lab.sh
    sh("h1", "pyswarm", "network", "create", "-d", "overlay", "loaded")
    create = ("pyswarm", "service", "create", "-d", "--network", "loaded")
    options = ("--name", "web", "--replicas", "4", "-p", f"{PORT}:80", *HEALTH)
    sh("h1", *create, *options, "busybox:latest", *SERVER)
    client = ("--name", "client", "--constraint", "node.hostname==h4", "busybox:latest")
    sh("h1", *create, *client, "sh", "-c", "trap 'exit 0' TERM; sleep 3600 & wait")
    cluster.wait_running("web", 4)
    cluster.wait_running("client", 1)
    outside = Outside(cluster.lab)
    for host in cluster.hosts:
        wait_until(lambda h=host: outside.get(cluster.lab.ip(h), PORT), 20, f"{host}:{PORT} answers")  # type: ignore[misc]
    yield
    for service in ("web", "client"):
        sh("h1", "pyswarm", "service", "rm", service)
    wait_until(
        lambda: sh("h1", "pyswarm", "network", "rm", "loaded", check=False).returncode == 0, 60, "loaded is gone"
    )


@pytest.mark.long
def test_no_request_fails_during_scaling_updates_and_an_unhealthy_task(cluster: Cluster, web: None) -> None:
    vip = cluster.get("/services/web")["Endpoint"]["VirtualIPs"][0]["Addr"].partition("/")[0]
    clients = {
        "by virtual IP": Requester(container_netns(cluster, "client"), vip, dense=WORKERS),
        "outside, by h1": Requester(host_netns(cluster, "sw"), cluster.lab.ip("h1"), PORT, dense=WORKERS),
        "outside, by h4": Requester(host_netns(cluster, "sw"), cluster.lab.ip("h4"), PORT, dense=WORKERS),
        "on h2 itself": Requester(host_netns(cluster, "h2"), "127.0.0.1", PORT, dense=WORKERS),
    }
    with ExitStack() as running:
        for client in clients.values():
            running.enter_context(client)
        for replicas in (8, 2, 6, 3):
            cluster.lab.sh("h1", "pyswarm", "service", "scale", "-d", f"web={replicas}")
            cluster.wait_running("web", replicas)
        cluster.lab.sh("h1", "pyswarm", "service", "update", "-d", "--env-add", "A=1", "web")
        wait_until(
            lambda: (cluster.get("/services/web").get("UpdateStatus") or {}).get("State") == "completed",
            120,
            "the update is complete",
        )
        sick = cluster.running("web")[0]
        cluster.lab.docker(sick.node, "exec", sick.container, "touch", "/sick")
        (ended,) = wait_until(
            lambda: [t for t in cluster.tasks("web") if t.id == sick.id and t.state != "running"],
            30,
            "the unhealthy task has ended",
        )
        assert (ended.state, ended.err) == ("failed", "dockerexec: unhealthy container")
    for name, client in clients.items():
        print(name, client.tally)
        assert client.tally.good > 100, f"{name}: {client.tally}"
        assert not client.tally.failed, f"{name}: {client.tally}"
        assert not client.tally.slow, f"{name}: {client.tally}"


@pytest.mark.long
def test_requests_fail_only_until_the_loss_of_the_leaders_host_is_noticed(cluster: Cluster, web: None) -> None:
    """The loss of a host cannot be known at once. Requests sent to it fail until another manager leads and has
    missed its heartbeats: a quarter of them here. After that, and when it returns, none fails."""
    cluster.wait_etcd()
    lost = cluster.leader()
    cluster.ask = next(host for host in cluster.managers if host != lost)
    vip = cluster.get("/services/web")["Endpoint"]["VirtualIPs"][0]["Addr"].partition("/")[0]
    clients = {
        "by virtual IP": Requester(container_netns(cluster, "client"), vip),
        "outside, by h4": Requester(host_netns(cluster, "sw"), cluster.lab.ip("h4"), PORT),
    }

    def elsewhere() -> bool:
        try:
            return len([task for task in cluster.running("web") if task.node != lost]) == 4
        except (AssertionError, OSError):
            return False

    with ExitStack() as running:
        for client in clients.values():
            running.enter_context(client)
        began_s = time.monotonic()
        cluster.lab.cut(lost)
        wait_until(elsewhere, REPLACED_S, "four run elsewhere")
        replaced_s = time.monotonic() - began_s
        print(f"four run elsewhere after {replaced_s:.1f} s")
        loss_s = replaced_s + WITHDRAWN_S * pace() + TIMEOUT_S
        # Long enough for a later request to the lost host to time out.
        wait_until(lambda: time.monotonic() - began_s > loss_s + TIMEOUT_S, 60, "the loss is over")
        cluster.lab.heal(lost)
        wait_until(lambda: cluster.node_state(lost) == "ready", 60, f"{lost} is back")
        returned_s = time.monotonic() - began_s
        wait_until(lambda: time.monotonic() - began_s > returned_s + 3, 60, "it has been back for a while")
    for name, client in clients.items():
        print(name, client.tally)
        assert client.tally.good > 100, f"{name}: {client.tally}"
        assert client.tally.last_failure_s < loss_s, f"{name}: {client.tally}"
