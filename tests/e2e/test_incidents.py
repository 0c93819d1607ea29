"""The lab notices the exits that no test has declared, and forgets the declared exits."""

import pytest
from support.cluster import Cluster
from support.env import wait_until

from pyswarm.daemon.failures import MIN_CRASHES

pytestmark = pytest.mark.e2e


def test_only_an_undeclared_exit_is_an_incident(cluster: Cluster) -> None:
    lab = cluster.lab
    cluster.get("/info", "h4")  # This starts a gateway that has ended for lack of use.
    for _ in range(MIN_CRASHES):
        lab.kill("h4", "gateway")
        cluster.get("/info", "h4")
    assert 'kind="crashes"' not in cluster.metrics("h4")
    assert lab.take_incidents() == []

    with lab.causing_incidents("h4") as incidents:
        lab.verb("kill", "h4", "gateway")
        cluster.get("/info", "h4")
        lab.verb("kill", "h4", "daemon")
    assert [(incident.host, incident.process) for incident in incidents] == [("h4", "gateway"), ("h4", "daemon")]
    lab.start("h4", "daemon")
    assert lab.take_incidents() == [], "the next daemon reports the same exit"
    wait_until(lambda: cluster.has_session("h4"), 60, "h4 has found the leader")
