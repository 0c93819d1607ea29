"""Hosts are lost and processes die: acknowledged changes stay, and containers keep running."""

import threading
from collections import Counter
from collections.abc import Iterator

import pytest
from support.cluster import Cluster
from support.deadline import Deadline
from support.env import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.main_job]

SERVER = ("busybox:latest", "httpd", "-f", "-p", "80", "-h", "/www")


@pytest.fixture(scope="module")
def network(formed: Cluster) -> str:
    """An overlay network for the tests of this file."""
    formed.lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", "--attachable", "faults")
    return "faults"


#: Such tasks are not replaced while their host's daemon is away: on a busy machine it may take over 15 s to start.
EVERYWHERE = ("--mode", "global")


def create(cluster: Cluster, name: str, network: str, replicas: int, *more: str) -> None:
    """Creates a service of web servers and waits until it runs."""
    options = (
        *more,
        "-d",
        "--name",
        name,
        *(() if more == EVERYWHERE else ("--replicas", str(replicas))),
        "--network",
        network,
        "--stop-grace-period",
        "1s",
    )
    cluster.lab.sh(cluster.ask, "pyswarm", "service", "create", *options, *SERVER)
    cluster.wait_running(name, replicas)


def test_when_the_leader_is_killed_commands_work_again_and_no_acknowledged_write_is_lost(cluster: Cluster) -> None:
    leader = cluster.leader()
    writer = next(h for h in cluster.managers if h != leader)
    acknowledged: list[str] = []
    stop = threading.Event()

    def write() -> None:
        number = 0
        while not stop.wait(0.02):
            number += 1
            name = f"write{number}"
            spec = {
                "Name": name,
                "TaskTemplate": {"ContainerSpec": {"Image": "busybox:latest", "Args": ["true"]}},
                "Mode": {"Replicated": {"Replicas": 0}},
            }
            try:
                status, _ = cluster.request("POST", "/services/create", spec, host=writer)
            except OSError:
                continue
            if status == 201:
                acknowledged.append(name)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        wait_until(lambda: len(acknowledged) >= 10, 30, "ten writes before the kill")
        before = len(acknowledged)
        cluster.lab.kill(leader, "manager", "KILL")
        deadline = Deadline(15)
        # A change that is on its way as the connection breaks may or may not be stored. Reading can be repeated.
        cluster.lab.sh(writer, "pyswarm", "network", "ls")
        cluster.lab.sh(writer, "pyswarm", "network", "create", "-d", "overlay", "afterwards")
        assert not deadline.is_over
        wait_until(lambda: len(acknowledged) >= before + 10, 30, "ten writes after the kill")
    finally:
        stop.set()
        thread.join()
    cluster.ask = writer
    stored = {s["Spec"]["Name"] for s in cluster.get("/services")}
    assert set(acknowledged) <= stored
    cluster.lab.sh(writer, "pyswarm", "network", "rm", "afterwards")


def test_tasks_of_a_worker_that_is_cut_off_move_and_no_address_is_used_twice(
    cluster: Cluster, network: str
) -> None:
    create(cluster, "moving", network, 4)
    assert any(t.node == "h4" for t in cluster.running("moving"))

    def addresses_in_use() -> Counter[str]:
        """The overlay addresses of every running container, read from the engines themselves."""
        found: Counter[str] = Counter()
        for host in cluster.hosts:
            for container in cluster.containers(host).values():
                if container["State"]["Running"]:
                    found[container["NetworkSettings"]["Networks"][network]["IPAddress"]] += 1
        return found

    def duplicates() -> list[str]:
        return [addr for addr, count in addresses_in_use().items() if count > 1]

    cluster.lab.cut("h4")
    wait_until(
        lambda: (assert_none(duplicates()), len([t for t in cluster.running("moving") if t.node != "h4"]) == 4)[1],
        60,
        "four tasks on the other hosts",
    )
    cluster.lab.heal("h4")
    wait_until(lambda: (assert_none(duplicates()), cluster.node_state("h4") == "ready")[1], 60, "h4 is back")
    wait_until(
        lambda: (assert_none(duplicates()), not cluster.started_at("h4"))[1], 60, "the replaced tasks on h4 stop"
    )
    cluster.wait_running("moving", 4)


def assert_none(found: list[str]) -> None:
    """Checks that no address is used by two containers."""
    assert not found, f"addresses used twice: {found}"


@pytest.mark.long
def test_killing_daemons_in_turn_disturbs_no_container(cluster: Cluster, network: str) -> None:
    create(cluster, "steady", network, 4, *EVERYWHERE)
    tasks = cluster.running("steady")
    client = next(t for t in tasks if t.node == "h1")
    others = [t for t in tasks if t.node != "h1"]
    before = cluster.starts_of("steady")
    failures: list[str] = []
    done = 0
    stop = threading.Event()

    def keep_requesting() -> None:
        nonlocal done
        while not stop.wait(0.1):
            for server in others:
                if not cluster.fetch("h1", client.container, server.addr, timeout_s=5):
                    failures.append(server.node)
                done += 1

    thread = threading.Thread(target=keep_requesting)
    thread.start()
    try:
        # The leader's host, the client's, and a worker's with a server.
        for host in dict.fromkeys((cluster.leader() or "h1", "h1", "h4")):
            cluster.lab.kill(host, "daemon", "KILL")
            seen = done
            wait_until(lambda seen=seen: done > seen + 3, 30, "requests while the daemon is away")  # type: ignore[misc]
            cluster.lab.start(host, "daemon")
            cluster.ask = "h2" if host == "h1" else "h1"
            wait_until(lambda host=host: ready(cluster, host), 40, f"{host} is a ready node again")  # type: ignore[misc]
    finally:
        stop.set()
        thread.join()
    assert not failures
    cluster.wait_running("steady", 4)
    assert cluster.starts_of("steady") == before, "a container was restarted"


def ready(cluster: Cluster, host: str) -> bool:
    """Whether the node is ready and has a session, False while no manager answers."""
    try:
        return cluster.node_state(host) == "ready" and cluster.has_session(host)
    except (AssertionError, OSError, StopIteration):
        return False


@pytest.mark.long
def test_cluster_and_containers_are_the_same_after_a_restart_of_all_daemons(
    cluster: Cluster, network: str
) -> None:
    """Of the managers one ends in order, and two, a majority, are killed."""
    name = "kept"
    create(cluster, name, network, 4, *EVERYWHERE)
    before = cluster.starts_of(name)
    ids = {t.id for t in cluster.running(name)}
    for host, signal in zip(cluster.hosts, ("TERM", "KILL", "KILL", "TERM"), strict=True):
        cluster.lab.kill(host, "daemon", signal)
    cluster.lab.up(len(cluster.hosts))
    wait_until(lambda: all(ready(cluster, h) for h in cluster.hosts), 60, "all nodes are ready again")
    assert {t.id for t in cluster.wait_running(name, 4)} == ids
    assert cluster.starts_of(name) == before


@pytest.fixture
def short_timeout(cluster: Cluster) -> Iterator[str]:
    """A manager whose daemon considers an engine lost after three seconds."""
    host = "h3"
    restart(cluster, host, "pyswarmd --engine-timeout 3")
    yield host
    cluster.lab.start(host, "engine")
    restart(cluster, host)


def restart(cluster: Cluster, host: str, daemon: str = "") -> None:
    """Restarts a host's daemon, as the command ``daemon`` if given, and waits until the node is ready."""
    cluster.lab.kill(host, "daemon", "TERM")
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("PYSWARM_LAB_DAEMON", daemon)
        cluster.lab.start(host, "daemon")
    wait_until(lambda: ready(cluster, host), 40, f"{host} is a ready node again")


@pytest.mark.long
def test_the_tasks_of_a_host_whose_engine_stays_away_run_elsewhere(
    cluster: Cluster, network: str, short_timeout: str
) -> None:
    create(cluster, "leaving", network, 4)
    create(cluster, "staying", network, 4, "--mount", "type=volume,source=data,target=/data")
    cluster.lab.sh(short_timeout, "docker", "run", "-d", "--name", "own", "--network", network, *SERVER)
    before = cluster.starts_of("staying")
    bound = next(t.addr for t in cluster.running("staying") if t.node == short_timeout)
    there = {t.container for t in cluster.running("leaving") if t.node == short_timeout}
    assert there
    cluster.lab.kill(short_timeout, "engine", "KILL")
    wait_until(lambda: cluster.node_state(short_timeout) == "down", 30, "the node without an engine is down")
    node = next(n for n in cluster.nodes() if n["Description"]["Hostname"] == short_timeout)
    assert "is the engine running?" in node["Status"]["Message"]
    assert node["ManagerStatus"]["Reachability"] == "reachable"
    tasks = cluster.wait_running("leaving", 4)
    assert short_timeout not in {t.node for t in tasks}
    found = {t.addr for t in tasks}
    wait_until(lambda: cluster.lookup(tasks[0], "tasks.leaving") == found, 10, "only the new tasks are found")
    for addr in (bound, "own"):
        assert cluster.fetch(tasks[0].node, tasks[0].container, addr), "what nothing replaces goes on"

    cluster.lab.start(short_timeout, "engine")
    wait_until(lambda: cluster.node_state(short_timeout) == "ready", 30, "it is ready with its engine")
    wait_until(lambda: not there & cluster.started_at(short_timeout).keys(), 30, "the replaced tasks end")
    assert {t.id for t in cluster.wait_running("leaving", 4)} == {t.id for t in tasks}
    assert cluster.starts_of("staying") == before
    cluster.lab.docker(short_timeout, "rm", "-f", "own")
