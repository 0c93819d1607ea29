"""Services stay reachable when a host loses its power, when other programs change firewalls and entries, when etcd
stops, restarts or loses its data, and when the former holder of an address comes back."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from functools import partial

import pytest
from support.cluster import Cluster, RunningTask
from support.engine_rules import without_final_return
from support.env import require_binary, wait_until
from support.health import ONCE_IT_LISTENS
from support.outside import Outside
from support.requester import Requester

pytestmark = pytest.mark.e2e

_PAGE = "echo It works on $(hostname) > /page; mv /page /www/index.html"
#: It listens first, as a task without health check is ready as soon as it runs.
SERVER = ("busybox:latest", "sh", "-c", f"httpd -f -p 80 -h /www & trap 'kill %1; exit 0' TERM; {_PAGE}; wait")
#: It ignores SIGTERM, so it runs for its whole grace period.
STUBBORN = ("busybox:latest", "sh", "-c", f"trap '' TERM; httpd -f -p 80 -h /www & {_PAGE}; wait")
PORT = 8090
#: Everything has to be repaired within this time.
REPAIRED_S = 5.0
#: The engine's own rules are put back once nobody has touched them for a moment.
RELOADED_S = 15.0


@pytest.fixture(scope="module")
def network(formed: Cluster) -> str:
    formed.lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", "faultnet")
    return "faultnet"


@pytest.fixture
def outside(cluster: Cluster) -> Outside:
    require_binary("curl", "iptables", "nft")
    return Outside(cluster.lab)


@pytest.fixture
def web(cluster: Cluster, network: str, outside: Outside) -> list[RunningTask]:
    """A published service with a task on each host. None of its tasks ends in this file."""
    wait_until(lambda: not cluster.get("/tasks"), 60, "tasks of earlier tests have ended, and have no entries")
    options = ("--mode", "global", "--network", network, "-p", f"{PORT}:80", "--restart-delay", "0s")
    cluster.lab.sh("h1", "pyswarm", "service", "create", "-d", "--name", "web", *options, *SERVER)
    tasks = cluster.wait_running("web", len(cluster.hosts))
    wait_led(cluster, outside)
    return tasks


def wait_led(cluster: Cluster, outside: Outside, port: int = PORT) -> None:
    """Waits until the port is forwarded to a task on every host."""
    for host in cluster.hosts:
        probe = partial(outside.get, cluster.lab.ip(host), port)
        wait_until(lambda probe=probe: "It works" in probe(), 20, f"{host}:{port} answers")  # type: ignore[misc]


def inside(cluster: Cluster, task: RunningTask) -> str:
    """A task's network namespace."""
    return f"/proc/{cluster.containers(task.node)[task.container]['State']['Pid']}/ns/net"


def virtual_ip(cluster: Cluster, service: str) -> str:
    return str(cluster.get(f"/services/{service}")["Endpoint"]["VirtualIPs"][0]["Addr"].partition("/")[0])


def counted(cluster: Cluster, host: str, *names: str) -> float:
    """Returns the sum of these metrics."""
    page = cluster.metrics(host)
    return sum(float(value) for name in names for value in re.findall(rf"^{name} (\S+)$", page, re.MULTILINE))


def repairs(cluster: Cluster, host: str) -> float:
    return counted(cluster, host, "pyswarm_overlay_repairs_total", "pyswarm_vip_repairs_total")


#: The parts of a host's data plane, except for the tables in containers, and the engine's IPv6 tables, which
#: only a restart of the engine brings back.
_LOOK = """
nft list tables | grep -vx -e 'table ip6 filter' -e 'table ip6 nat'
ip rule; ip -4 route show table all proto 112
iptables -S DOCKER-USER; iptables -S FORWARD; iptables -t nat -S
for dev in $(ls /sys/class/net); do case $dev in pswv*|pswb*|pswin)
  echo "$dev fdb"; bridge fdb show dev $dev | grep -v -e offload -e "master psw" | grep dst
  ip neigh show dev $dev nud permanent
esac; done
"""


def in_place(cluster: Cluster, host: str) -> list[str]:
    """Returns the present state of a host's data plane, for comparison."""
    printed = cluster.lab.sh(host, "sh", "-c", _LOOK, check=False).stdout
    return sorted(without_final_return(printed).splitlines())


@pytest.mark.long
def test_networks_and_tasks_are_restored_on_a_host_after_a_power_failure(
    cluster: Cluster, web: list[RunningTask], outside: Outside
) -> None:
    """The host has lost its namespaces, devices, rules and processes, but not its disk."""
    cluster.lab.off("h4")
    cluster.lab.up(len(cluster.hosts))
    former = {task.id for task in web if task.node == "h4"}
    wait_until(lambda: cluster.node_state("h4") == "ready", 30, "it is a node again")
    wait_until(lambda: not former & {t.id for t in cluster.running("web")}, 20, "what it ran is known to be dead")
    tasks = cluster.wait_running("web", len(cluster.hosts))
    assert all(task.container in cluster.started_at(task.node) for task in tasks)
    wait_led(cluster, outside)
    here, there = (next(task for task in tasks if task.node == host) for host in ("h4", "h1"))
    for client, server in ((here, there), (there, here)):
        assert "It works" in cluster.fetch(client.node, client.container, server.addr), (client, server)
        assert "It works" in cluster.fetch(client.node, client.container, "web")


FLUSHES = (
    ("nft", "delete", "table", "ip", "pyswarm_mesh"),
    ("nft", "delete", "table", "ip", "pyswarm_guard"),
    ("iptables", "-D", "DOCKER-USER", "-o", "pswin", "-j", "ACCEPT"),
    ("ip", "neigh", "flush", "dev", "pswb{vni}", "nud", "permanent"),
    (
        "sh",
        "-c",
        "bridge fdb show dev pswv{vni} | while read mac _; do bridge fdb del $mac dev pswv{vni} self; done; true",
    ),
    ("ip", "link", "del", "pswv{vni}"),
)


#: What many firewalls do when they are reloaded: they remove all rules and set a strict policy. The engine does
#: not make its rules again by itself.
RELOAD = "nft flush ruleset; iptables -P FORWARD DROP"


@pytest.mark.long
def test_firewall_rules_and_entries_that_others_remove_are_restored_and_counted(
    cluster: Cluster, network: str, web: list[RunningTask], outside: Outside
) -> None:
    vni = cluster.get(f"/networks/{network}")["Options"]["com.docker.network.driver.overlay.vxlanid_list"]

    def has_other_networks(host: str) -> bool:
        return bool(set(re.findall(r"psw[bv](\d+)", cluster.lab.sh(host, "ip", "link").stdout)) - {vni})

    # Networks of earlier tests stay for ten seconds after their last task, and would go during the comparisons.
    wait_until(lambda: not any(map(has_other_networks, cluster.hosts)), 60, "only this network is left", 0.2)
    client = next(task for task in web if task.node == "h2")
    addrs = [cluster.lab.ip(host) for host in cluster.hosts]
    for host in cluster.hosts:
        cluster.lab.sh(host, "iptables", "-P", "FORWARD", "DROP")
    # A repair may take 5 s, and TCP repeats a lost packet after 1, 3 and 7 s.
    with Requester(inside(cluster, client), virtual_ip(cluster, "web"), timeout_s=8) as requester:
        for _ in range(5):
            for addr in addrs:
                assert "It works" in outside.get(addr, PORT), "a strict policy lets services through"
        before = {host: in_place(cluster, host) for host in cluster.hosts}

        def is_as_before(host: str) -> bool:
            return in_place(cluster, host) == before[host]

        def is_repaired(host: str, since: float) -> bool:
            return repairs(cluster, host) > since and is_as_before(host)

        for flush in FLUSHES:
            since = repairs(cluster, "h2")
            cluster.lab.sh("h2", *(word.format(vni=vni) for word in flush))
            wait_until(partial(is_repaired, "h2", since), REPAIRED_S, f"{flush} is made good, and counted")
        marks = {host: repairs(cluster, host) for host in cluster.hosts}
        for host in cluster.hosts:
            cluster.lab.sh(host, "sh", "-ec", RELOAD)
        for host in cluster.hosts:
            wait_until(partial(is_repaired, host, marks[host]), RELOADED_S, f"{host} is as before its reload")
        wait_led(cluster, outside)
        # Each host gets tasks on a network that is new to it, and publishes ports for them.
        cluster.lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", "reloaded")
        lent = ("--mode", "global", "--network", "reloaded", "--publish", "mode=host,target=80,published=8092")
        cluster.lab.sh("h1", "pyswarm", "service", "create", "-d", "--name", "lent", *lent, *SERVER)
        cluster.wait_running("lent", len(cluster.hosts))
        wait_led(cluster, outside, 8092)
        cluster.lab.sh("h1", "pyswarm", "service", "rm", "lent")
        for host in cluster.hosts:
            wait_until(partial(is_as_before, host), 20, f"nothing of it is left on {host}")
    assert requester.tally.good > 100, requester.tally
    # Without an entry a packet goes nowhere for a moment, and TCP sends it once more.
    assert not requester.tally.failed, requester.tally
    since = repairs(cluster, "h2")
    enter = ("nsenter", f"--net={inside(cluster, client)}", "--")
    subprocess.run([*enter, "nft", "delete", "table", "ip", "pswarm"], check=True, timeout=10)
    wait_until(partial(is_repaired, "h2", since), REPAIRED_S, "a container's table is made good, and counted")
    assert "It works" in cluster.fetch("h2", client.container, "web")


def etcd_pids(cluster: Cluster) -> set[int]:
    """The members that run."""
    return {pid for host in cluster.managers if (pid := cluster.processes(host).get("etcd"))}


def scale(cluster: Cluster, name: str, replicas: int) -> None:
    cluster.lab.sh("h1", "pyswarm", "service", "scale", "-d", f"{name}={replicas}")


@pytest.mark.long
def test_services_stay_reachable_while_etcd_stops_or_restarts(
    cluster: Cluster, network: str, web: list[RunningTask], outside: Outside
) -> None:
    """Networks work without etcd, and changes take effect once it is back."""
    cluster.wait_etcd()
    client = next(task for task in web if task.node == "h2")
    near = ("--constraint", "node.role==manager")
    options = ("-d", *near, "--network", network, "-p", "8091:80", "--endpoint-mode", "vip", *ONCE_IT_LISTENS)
    cluster.lab.sh("h1", "pyswarm", "service", "create", "--name", "api", "--replicas", "1", *options, *SERVER)
    cluster.wait_running("api", 1)
    wait_led(cluster, outside, 8091)
    with Requester(inside(cluster, client), virtual_ip(cluster, "api")) as requester:
        # Stopped: changes are made, and wait.
        before = etcd_pids(cluster)
        assert len(before) == len(cluster.managers)
        for pid in before:
            os.kill(pid, signal.SIGSTOP)
        try:
            scale(cluster, "api", 3)
            cluster.wait_running("api", 3)
            late = (*near, "--network", network, "--name", "late")
            cluster.lab.sh("h1", "pyswarm", "service", "create", "-d", *late, *SERVER)
            cluster.wait_running("late", 1)
            assert cluster.fetch("h2", client.container, "late") == "", "nobody has heard of it"
            assert "It works" in cluster.fetch("h2", client.container, "api")
        finally:
            for pid in before:
                os.kill(pid, signal.SIGCONT)
        wait_until(lambda: cluster.fetch("h2", client.container, "late"), 20, "the late service is found")
        # Restarted while a host is away. Its history is compacted meanwhile, so that the host mostly cannot go on
        # from there.
        cluster.lab.cut("h4")
        for host in cluster.managers:
            cluster.lab.kill(host, "etcd")
        wait_until(lambda: len(etcd_pids(cluster) - before) == len(before), 20, "etcd runs again")
        # Two changes, each written to etcd before the next, as a host that missed only one could still continue.
        for replicas in (4, 5):
            scale(cluster, "api", replicas)
            addrs = {task.addr for task in cluster.wait_running("api", replicas)}
            cluster.wait_etcd()
            wait_until(lambda a=addrs: a <= led_to(cluster, "h1"), 20, "h1 leads to the new task")  # type: ignore[misc]
        (status,) = json.loads(cluster.etcdctl("endpoint", "status", "-w", "json"))
        cluster.etcdctl("compact", str(status["Status"]["header"]["revision"]))
        cluster.lab.heal("h4")
        wait_until(lambda: addrs <= led_to(cluster, "h4"), 20, "h4 leads to all of them")
    assert not requester.tally.failed, requester.tally
    assert requester.tally.good > 100
    wait_led(cluster, outside, 8091)


def led_to(cluster: Cluster, host: str) -> set[str]:
    """Returns the addresses to which a host forwards published ports."""
    listed = cluster.lab.sh(host, "nft", "list", "table", "ip", "pyswarm_mesh", check=False).stdout
    return set(re.findall(r"[0-9]+\.[0-9]+\.[0-9]+\.[0-9]+", listed))


@pytest.fixture
def removed(cluster: Cluster) -> Iterator[None]:
    """h4 may be removed by the test; afterwards it is a node again."""
    yield
    lab = cluster.lab
    lab.heal("h4")
    lab.sh("h4", "pyswarm", "swarm", "leave", "--force", check=False)
    token = lab.sh("h1", "pyswarm", "swarm", "join-token", "-q", "worker").stdout.strip()
    lab.sh("h4", "pyswarm", "swarm", "join", "--token", token, f"{lab.ip('h1')}:2377")
    cluster.wait_ready()


@pytest.mark.long
def test_a_returning_host_does_not_answer_for_addresses_that_other_tasks_have_now(
    cluster: Cluster, removed: None
) -> None:
    """h4 is cut off and removed, other tasks get its addresses, and it comes back with all its containers."""
    lab = cluster.lab
    tight = ("--subnet", "10.97.0.0/29", "-d", "overlay", "tight")
    lab.sh("h1", "pyswarm", "network", "create", *tight)

    def create(name: str, replicas: int, constraint: str, *server: str) -> list[RunningTask]:
        options = ("--endpoint-mode", "dnsrr", "--network", "tight", "--stop-grace-period", "120s")
        where = ("--constraint", constraint, "--replicas", str(replicas))
        lab.sh("h1", "pyswarm", "service", "create", "-d", "--name", name, *options, *where, *server)
        return cluster.wait_running(name, replicas)

    old, asker = create("old", 2, "node.hostname==h4", *STUBBORN)

    def old_answers() -> bool:
        return cluster.fetch("h4", asker.container, old.addr).split()[-1:] == [old.container[:12]]

    wait_until(old_answers, 10, "the first holder answers")
    lab.cut("h4")
    lab.sh("h1", "pyswarm", "node", "rm", "--force", "h4")
    lab.sh("h1", "pyswarm", "service", "rm", "old")
    new = {task.addr: task for task in create("new", 5, "node.role==manager", *SERVER)}
    assert {old.addr, asker.addr} <= set(new)
    holder = new[old.addr]
    client = next(task for task in new.values() if task.node != holder.node)

    def answers() -> str:
        found = cluster.fetch(client.node, client.container, old.addr).strip().rpartition(" ")[2]
        assert found in ("", holder.container[:12]), "the former holder answers"
        return found

    wait_until(answers, 10, "the new holder answers")
    assert old_answers(), "behind the cut it goes on"
    lab.heal("h4")
    wait_until(
        lambda: answers() and not overlay_addrs(cluster, old) | overlay_addrs(cluster, asker),
        20,
        "the former holders are cut off",
    )
    assert len(cluster.started_at("h4")) == 2, "they still have their grace period"
    assert answers()
    lab.docker("h4", "kill", old.container, asker.container)


def overlay_addrs(cluster: Cluster, task: RunningTask) -> set[str]:
    """A container's own addresses on the test's network."""
    shown = cluster.lab.docker(task.node, "exec", task.container, "ip", "-o", "-4", "addr", check=False).stdout
    return set(re.findall(r"inet (10\.97\.0\.[0-9]+)", shown))
