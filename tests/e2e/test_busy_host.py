"""A host that is busy or slow keeps its tasks."""

import os
from collections.abc import Iterator
from contextlib import suppress

import pytest
from support.cluster import Cluster
from support.deadline import Deadline
from support.env import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.long]

BUSY = "h2"
PORT = 8096
CORE = max(os.sched_getaffinity(0))


@pytest.fixture(scope="module")
def pair() -> Iterator[Cluster]:
    """A manager and a worker, with a web server on each that prints its host's name."""
    with Cluster.on_a_new_lab("busy", hosts=2, managers=1) as cluster:
        server = ("sh", "-c", "hostname >/www/index.html; exec httpd -f -p 80 -h /www")
        create(cluster, "web", "--replicas=2", f"--publish={PORT}:80", "--hostname={{.Node.Hostname}}", run=server)
        assert {task.node for task in cluster.wait_running("web", 2)} == set(cluster.hosts)
        wait_until(lambda: answering(cluster) == set(cluster.hosts), 20, "both servers get requests")
        yield cluster


def create(cluster: Cluster, name: str, *options: str, run: tuple[str, ...]) -> None:
    argv = ("pyswarm", "service", "create", "-d", "--no-resolve-image", "--init", f"--name={name}", *options)
    cluster.lab.sh("h1", *argv, "busybox:latest", *run)


def answering(cluster: Cluster) -> set[str]:
    """The hosts whose servers answer some requests to the manager's published port."""
    urls = [f"http://{cluster.lab.ip('h1')}:{PORT}/"] * 12
    return set(cluster.lab.sh("h1", "curl", "-s", "-m", "2", *urls, check=False).stdout.split())


def pin(cluster: Cluster) -> None:
    """Leaves the worker's daemon one processor."""
    for thread in os.listdir(f"/proc/{cluster.processes(BUSY)['pyswarmd']}/task"):
        with suppress(ProcessLookupError):
            os.sched_setaffinity(int(thread), {CORE})


def test_a_paused_daemon_keeps_its_tasks_while_other_replicas_get_their_requests(pair: Cluster) -> None:
    tasks = pair.running("web")
    pair.lab.kill(BUSY, "daemon", "STOP")
    try:
        wait_until(lambda: pair.node_state(BUSY) == "disconnected", 10, "the node is disconnected")
        wait_until(lambda: answering(pair) == {"h1"}, 5, "the other replica gets all requests")
        assert f"Node {BUSY} is disconnected" in pair.lab.sh("h1", "pyswarm", "status", check=False).stdout
    finally:
        pair.lab.kill(BUSY, "daemon", "CONT")
    wait_until(lambda: answering(pair) == set(pair.hosts), 10, "both servers get requests again")
    assert pair.running("web") == tasks


def test_a_host_whose_containers_use_all_of_its_processors_keeps_its_tasks(pair: Cluster) -> None:
    """Also while its daemon is restarted. A lab's daemon has no unit, and so no priority over the containers."""
    spin = ("taskset", "-c", str(CORE), "sh", "-c", "while :; do :; done")
    create(pair, "spin", "--replicas=4", f"--constraint=node.hostname=={BUSY}", run=spin)
    pair.wait_running("spin", 4)
    tasks = pair.running("web")
    pin(pair)
    watched = Deadline(5)
    wait_until(lambda: pair.node_state(BUSY) == "down" or watched.is_over, 60, "some heartbeats")
    pair.lab.kill(BUSY, "daemon", "TERM")
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("PYSWARM_LAB_DAEMON", f"taskset -c {CORE} pyswarmd")
        pair.lab.start(BUSY, "daemon")
    wait_until(lambda: pair.node_state(BUSY) == "ready", 15, "the node is back")
    assert pair.running("web") == tasks
