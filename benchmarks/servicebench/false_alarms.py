"""Counts the tasks that are replaced although their hosts are up: when a daemon is paused, and when the leader's
host is lost."""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from storebench.figures import log
from support.cluster import Cluster
from support.docker_swarm import DockerSwarm

from servicebench.operations import create_service, must, poll, remove_service, spec_of
from servicebench.systems import cluster_of
from servicebench.table import SampleTable
from servicebench.turn import Turn

NAME = "steady"
PAUSE_S = 8.0
CUTS = 3
POLL_S = 2.0
#: Longer than either system waits for a silent node.
WATCHED_S = 45.0


def bench_paused(turn: Turn) -> None:
    """Pauses the process that sends a worker's heartbeats, and counts the tasks that the system replaced."""
    cluster = turn.cluster
    host, process = cluster.hosts[-1], "daemon" if turn.is_pyswarm else "engine"
    create_service(cluster, NAME, 3 * len(cluster.hosts))
    before = _wanted(cluster)
    cluster.lab.kill(host, process, "STOP")
    time.sleep(PAUSE_S)
    cluster.lab.kill(host, process, "CONT")
    time.sleep(PAUSE_S)
    replaced = len(before.keys() - _wanted(cluster).keys())
    turn.count(f"Tasks replaced when a worker's daemon is paused for {PAUSE_S:g} s", replaced)
    remove_service(cluster, NAME)


def bench_leader_lost(systems: Sequence[str], hosts: int) -> SampleTable:
    """Cuts off the leader's host several times, and counts the tasks on other hosts that each system replaced."""
    measured = SampleTable()
    what = f"Tasks replaced on other hosts when the leader of {hosts} hosts is cut off"
    for system in systems:
        with cluster_of(system, hosts) as cluster:
            # Docker Swarm's routing mesh needs IPVS, which not every machine's kernel has.
            if not isinstance(cluster, DockerSwarm):
                _publish_everywhere(cluster)
            must(cluster, "POST", "/services/create", spec_of(NAME, 2 * hosts))
            for _ in range(CUTS):
                measured.count(what, system, _cut_leader(cluster, system))
    return measured


def _publish_everywhere(cluster: Cluster) -> None:
    """Runs a global service with a published port, so that every host has work to do when another host is lost."""
    ports = {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}
    must(cluster, "POST", "/services/create", spec_of("front", 0, Mode={"Global": {}}, EndpointSpec=ports))
    _wait(lambda: len(cluster.running("front")) == len(cluster.hosts), "a task of front runs on each host")


def _wait(is_done: Callable[[], bool], what: str) -> None:
    """Polls until ``is_done`` returns True. So many hosts overload the machine, so it polls rarely, and retries if
    a manager does not answer.
    """

    def ask() -> bool:
        with suppress(AssertionError, OSError):
            return is_done()
        return False

    poll(ask, what, POLL_S)
    log(what)


def _cut_leader(cluster: Cluster, name: str) -> int:
    _wait(lambda: _is_whole(cluster), "all hosts are ready, and all tasks run")
    leader = cluster.leader()
    cluster.ask = next(host for host in cluster.managers if host != leader)
    elsewhere = {task_id for task_id, host in _wanted(cluster).items() if host != leader}
    cluster.lab.cut(leader)
    time.sleep(WATCHED_S)
    cluster.lab.heal(leader)
    _wait(lambda: _is_whole(cluster), f"{leader} is back, and all tasks run")
    replaced = len(elsewhere - _wanted(cluster).keys())
    log(f"leader lost, {name}: {replaced} of {len(elsewhere)} tasks on other hosts replaced")
    return replaced


def _is_whole(cluster: Cluster) -> bool:
    are_ready = all(node["Status"]["State"] == "ready" for node in cluster.nodes())
    return are_ready and len(cluster.running(NAME)) == 2 * len(cluster.hosts) and bool(cluster.leader())


def _wanted(cluster: Cluster) -> dict[str, str]:
    """Returns the host of each task that should run, by task ID."""
    return {task.id: task.node for task in cluster.tasks(NAME, desired_state="running")}
