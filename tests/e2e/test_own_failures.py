"""The status and a notification name what fails in pyswarm itself, with the last error, and a metric reports it.

The three failures are caused together, because each takes a minute or two to be announced.
"""

from collections.abc import Iterator
from typing import Any

import pytest
from injection.injector import InjectedSwarm, injected_hosts
from injection.protocol import InjectedBug
from prometheus_client.parser import text_string_to_metric_families
from support.env import wait_until
from support.raft_damage import damage_log
from support.webhook_receiver import notifications_of

from pyswarm.common.runtime.process_end import KILLED
from pyswarm.daemon.failures import MIN_CRASHES

pytestmark = [pytest.mark.e2e, pytest.mark.long]

BUG = InjectedBug("pyswarm.common.runtime.shared_failures:read_failing_parts")
#: The host of each kind of failure, the beginning of its title, and a part of its error.
FAILURES = {
    "part": (
        "h2",
        "The part daemon.child-failures of the daemon on h2 keeps failing",
        "PlantedBug in pyswarm.daemon.failures",
    ),
    "stopped": ("h3", "The manager on h3 has stopped", "is corrupt at offset"),
    "crashes": ("h4", "The daemon on h4 keeps crashing", KILLED),
}


@pytest.fixture(scope="module")
def swarm() -> Iterator[InjectedSwarm]:
    with injected_hosts("own", hosts=4, managers=3) as made:
        made.form()
        made.wait_etcd()
        yield made


@pytest.fixture(scope="module")
def notifications(swarm: InjectedSwarm) -> Iterator[list[Any]]:
    with notifications_of(swarm) as received:
        yield received


def status_of(swarm: InjectedSwarm) -> str:
    return " ".join(swarm.lab.sh("h1", "pyswarm", "status", check=False).stdout.split())


def failures_in_metrics(swarm: InjectedSwarm, host: str) -> dict[str, str]:
    """Returns the error of each kind of failure in the host's metrics. Without a token, that is a digest."""
    (family,) = (f for f in text_string_to_metric_families(swarm.metrics(host)) if f.name == "pyswarm_failure")
    return {sample.labels["kind"]: sample.labels["error"] for sample in family.samples}


def test_a_requested_restart_is_no_crash(swarm: InjectedSwarm) -> None:
    for _ in range(MIN_CRASHES):
        swarm.lab.kill("h2", "daemon", "TERM")
        swarm.lab.start("h2", "daemon")
    wait_until(lambda: "The swarm is healthy. " in status_of(swarm), 60, "the status has no problem", 1.0)
    assert failures_in_metrics(swarm, "h2") == {}


def test_a_failing_part_a_stopped_manager_and_crashes_are_told(
    swarm: InjectedSwarm, notifications: list[Any]
) -> None:
    lab = swarm.lab

    def is_told(title: str, error: str) -> bool:
        return any(sent["Title"].startswith(title) and error in sent["Title"] for sent in notifications)

    with lab.causing_incidents("h2", "h3", "h4"), swarm.planted(BUG, "h2"):
        lab.kill("h3", "daemon", "TERM")
        damage_log(lab, "h3")
        lab.start("h3", "daemon")
        for _ in range(MIN_CRASHES):
            lab.verb("kill", "h4", "daemon")  # Lab.kill would have the host forget the crashes.
            lab.start("h4", "daemon")
        for kind, (host, title, error) in FAILURES.items():
            wait_until(lambda t=title, e=error: is_told(t, e), 240, f"a notification says: {title}", 1.0)
            assert error in status_of(swarm).partition(f"{title}: ")[2].partition(" Since: ")[0]
            assert failures_in_metrics(swarm, host)[kind].startswith("hidden-")

        lab.off("h4")
        lab.up(4)
        assert failures_in_metrics(swarm, "h4") == {}, "a reboot forgets the crashes"

    def only_the_manager_is_left() -> bool:
        status = status_of(swarm)
        return [kind for kind, (_, title, _) in FAILURES.items() if title in status] == ["stopped"]

    wait_until(only_the_manager_is_left, 120, "the failures that have ended are gone from the status", 2.0)
    assert failures_in_metrics(swarm, "h2") == {}
