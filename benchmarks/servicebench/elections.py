"""Measures how long after the loss of the leader the next change is stored."""

import base64
import http.client
import time

from storebench.figures import timed
from support.cluster import Cluster

from pyswarm.common.ids import new_id
from servicebench.operations import poll
from servicebench.turn import Turn

#: The election timeout is random, so elections are measured more often than anything else.
ELECTIONS_PER_ROUND = 3
#: A manager that has just started takes part in elections only after this time.
_STARTED_S = 3.0


def bench_elections(turn: Turn) -> None:
    """Measures the time to pyswarm's next change after the leader is killed, and after its host is lost."""
    if not turn.is_pyswarm:
        return
    for event, is_host_lost in (("killing the leader", False), ("losing the leader's host", True)):
        for _ in range(ELECTIONS_PER_ROUND):
            took_s = _lose_leader(turn.cluster, is_host_lost=is_host_lost)
            turn.add(f"From {event} until the next change is stored", took_s, "s")


def _lose_leader(cluster: Cluster, *, is_host_lost: bool) -> float:
    """Returns the seconds from the loss of the leader until another manager confirms a change. Afterwards the lost
    manager is back.
    """
    poll(lambda: _is_whole(cluster), "all managers are reachable")
    time.sleep(_STARTED_S)
    leader = cluster.leader()
    cluster.ask = next(host for host in cluster.managers if host != leader)
    cluster.nodes()  # This starts the host's gateway, which is not to be measured.
    if is_host_lost:
        cluster.lab.cut(leader)
    else:
        cluster.lab.kill(leader, "manager")
    took_s = timed(lambda: poll(lambda: _stores_a_change(cluster), "a change is stored", every_s=0.01))
    if is_host_lost:
        # A leader that returned alive would count as one that has stalled.
        cluster.lab.kill(leader, "manager")
        cluster.lab.heal(leader)
    return took_s


def _is_whole(cluster: Cluster) -> bool:
    if not cluster.leader():
        return False
    statuses = [node["ManagerStatus"] for node in cluster.nodes() if "ManagerStatus" in node]
    return all(status["Reachability"] == "reachable" for status in statuses)


def _stores_a_change(cluster: Cluster) -> bool:
    config = {"Name": new_id(), "Data": base64.b64encode(b"change").decode()}
    status, _ = cluster.request("POST", "/configs/create", config)
    return status == http.client.CREATED
