"""Measures how long after a worker's cable is pulled its tasks run elsewhere."""

from collections.abc import Iterator
from contextlib import contextmanager

from storebench.figures import log, timed
from support.cluster import Cluster

from servicebench.operations import create_service, poll, remove_service
from servicebench.turn import Turn

REPLICAS = 8
NAME = "moving"


def lose_worker(cluster: Cluster) -> tuple[float, int]:
    """Returns the seconds from the cut until all tasks run on other hosts, and how many had to move.

    Afterwards the host is back and the service is gone.
    """
    lost = cluster.hosts[-1]
    create_service(cluster, NAME, REPLICAS)
    moving = len([t for t in cluster.running(NAME) if t.node == lost])

    def cut() -> None:
        cluster.lab.cut(lost)
        poll(
            lambda: len([t for t in cluster.running(NAME) if t.node != lost]) == REPLICAS, f"all moved from {lost}"
        )

    took_s = timed(cut)
    cluster.lab.heal(lost)
    poll(lambda: cluster.node_state(lost) == "ready", f"{lost} is back")
    remove_service(cluster, NAME)
    return took_s, moving


def bench_lost(turn: Turn) -> None:
    """Measures how soon a lost worker's tasks run elsewhere."""
    _measure(turn, "From losing a host until its tasks run elsewhere")


def bench_firewall(turn: Turn) -> None:
    """Measures how soon a lost worker's tasks run elsewhere, if its firewall drops the leader's probes."""
    with _firewall(turn.cluster):
        _measure(turn, "From losing a worker behind a firewall until its tasks run elsewhere")


def _measure(turn: Turn, what: str) -> None:
    took_s, moving = lose_worker(turn.cluster)
    log(f"{turn.system}: {moving} tasks had to move")
    turn.add(what, took_s, "s")


@contextmanager
def _firewall(cluster: Cluster) -> Iterator[None]:
    """Makes the worker drop connections to the managers' port during the block. The worker is cut off once, so
    that its session with the leader begins behind the firewall.
    """
    host = cluster.hosts[-1]
    chain = "chain input { type filter hook input priority 0; tcp dport 2377 drop; }"
    cluster.lab.sh(host, "nft", f"table ip bench {{ {chain}; }}")
    cluster.lab.cut(host)
    poll(lambda: cluster.node_state(host) == "down", f"{host} is down")
    cluster.lab.heal(host)
    poll(lambda: cluster.node_state(host) == "ready", f"{host} is back")
    yield
    cluster.lab.sh(host, "nft", "delete table ip bench")
