"""Services are found by name from containers, on the networks those are on, and only while they run."""

import pytest
from support.cluster import Cluster, RunningTask
from support.env import wait_until

pytestmark = pytest.mark.e2e

#: After recent changes, the leader, a host's entries and its names each wait up to a second before the next.
GONE_S = 3.0


def create(cluster: Cluster, name: str, network: str, replicas: int) -> list[RunningTask]:
    """Creates web servers that end slowly, as software does that ignores its stop signal."""
    cluster.lab.sh(
        cluster.ask,
        *("pyswarm", "service", "create", "-d", "--name", name, "--replicas", str(replicas), "--network", network),
        *("--stop-grace-period", "5s", "busybox:latest", "httpd", "-f", "-p", "80", "-h", "/www"),
    )
    return cluster.wait_running(name, replicas)


def virtual_ip(cluster: Cluster, service: str) -> str:
    """A service's own address on its first network."""
    return str(cluster.get(f"/services/{service}")["Endpoint"]["VirtualIPs"][0]["Addr"].partition("/")[0])


@pytest.fixture(scope="module")
def networks(formed: Cluster) -> None:
    """Two networks for the tests of this file."""
    for name in ("front", "back"):
        formed.lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", name)


def test_a_name_resolves_to_tasks_on_all_hosts_but_only_within_its_network(
    cluster: Cluster, networks: None
) -> None:
    count = len(cluster.hosts)
    web = create(cluster, "web", "front", count)
    client = create(cluster, "client", "front", 1)[0]
    other = create(cluster, "other", "back", 1)[0]
    addrs = {t.addr for t in web}
    assert len({t.node for t in web}) > 1

    for name in ("tasks.web", "TASKS.web"):
        wait_until(lambda name=name: cluster.lookup(client, name) == addrs, 5, f"{name} has all addresses")  # type: ignore[misc]
    assert cluster.lookup(client, "web") == {virtual_ip(cluster, "web")}
    slots = {t["ID"]: t["Slot"] for t in cluster.get("/tasks")}
    for task in web:
        assert cluster.lookup(client, f"web.{slots[task.id]}") == {task.addr}
    away = next(t for t in web if t.node != client.node)
    assert cluster.fetch(client.node, client.container, f"web.{slots[away.id]}")
    for _ in range(count):
        assert cluster.fetch(client.node, client.container, "web"), "each of the addresses is reached"
    for asker, name, task in ((away, "tasks.client", client), (other, "tasks.other", other)):
        wait_until(lambda a=asker, n=name, t=task: cluster.lookup(a, n) == {t.addr}, 5, f"{name} is known")

    assert cluster.lookup(client, "other") == set()
    assert cluster.lookup(other, "web") == set()
    assert cluster.lookup(other, "tasks.web") == set()


def test_peers_find_each_other_by_hostname_before_they_are_healthy(cluster: Cluster, networks: None) -> None:
    """Three tasks run on two hosts, and each is healthy only if it reaches all of them."""
    check = "ping -c1 -W1 peer-1 && ping -c1 -W1 peer-2.front && ping -c1 -W1 peer-3"
    cluster.lab.sh(
        cluster.ask,
        *("pyswarm", "service", "create", "-d", "--name", "peers", "--replicas", "3", "--network", "front"),
        *("--hostname", "peer-{{.Task.Slot}}", "--dns-option", "ndots:2", "--stop-grace-period", "0s"),
        *("--constraint", "node.hostname!=h1", "--constraint", "node.hostname!=h2"),
        *("--health-cmd", check, "--health-interval", "500ms", "--health-start-period", "5m"),
        *("busybox:latest", "sleep", "1000"),
    )
    tasks = cluster.wait_running("peers", 3)
    assert len({task.node for task in tasks}) == 2
    for task in tasks:
        assert cluster.lookup(tasks[0], task.container[:12]) == {task.addr}


@pytest.mark.long
def test_a_name_does_not_resolve_to_stopping_and_dead_tasks(cluster: Cluster, networks: None) -> None:
    web = create(cluster, "web", "front", 3)
    client = create(cluster, "client", "front", 1)[0]
    wait_until(lambda: cluster.lookup(client, "tasks.web") == {t.addr for t in web}, 5, "web has three addresses")

    cluster.lab.sh("h1", "pyswarm", "service", "scale", "-d", "web=2")
    wait_until(lambda: len(cluster.lookup(client, "tasks.web")) == 2, GONE_S, "the removed address is gone")

    found = cluster.lookup(client, "tasks.web")
    victim = next(t for t in cluster.running("web") if t.addr in found)
    cluster.lab.docker(victim.node, "kill", victim.container)
    wait_until(
        lambda: victim.addr not in cluster.lookup(client, "tasks.web"), GONE_S, "the dead task's address is gone"
    )
    wait_until(lambda: len(cluster.lookup(client, "tasks.web")) == 2, 30, "its replacement is found")


def test_names_are_resolved_again_after_a_restart_of_the_daemon(cluster: Cluster, networks: None) -> None:
    web = create(cluster, "web", "front", 2)
    client = create(cluster, "client", "front", 1)[0]
    addrs = {t.addr for t in web}
    wait_until(lambda: cluster.lookup(client, "tasks.web") == addrs, 5, "web has two addresses")
    cluster.ask = next(h for h in cluster.managers if h != client.node)
    cluster.lab.kill(client.node, "daemon")
    cluster.lab.start(client.node, "daemon")
    wait_until(lambda: cluster.lookup(client, "tasks.web") == addrs, 30, "names are answered again")
