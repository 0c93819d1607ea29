"""When a service counts as up, for a strict client and for the leader."""

import pytest

from pyswarm.common.services import readiness
from pyswarm.common.services.readiness import Readiness, ServiceSlots, ServingTask, readiness_of

INCOMPLETE, VERIFYING, UP = Readiness.INCOMPLETE, Readiness.VERIFYING, Readiness.UP
FIRST, SECOND = ServingTask(1, 5.0), ServingTask(2, 5.0)
STABLE = ServiceSlots(wanted=2, serving=[FIRST, SECOND], completed=set(), is_updating=False)


@pytest.mark.parametrize(
    ("slots", "strict", "lenient"),
    [
        (STABLE, UP, UP),
        (STABLE._replace(wanted=0, serving=[]), UP, UP),
        (STABLE._replace(serving=[FIRST], completed={2}), UP, UP),
        (STABLE._replace(serving=[FIRST, FIRST]), INCOMPLETE, INCOMPLETE),
        (STABLE._replace(serving=[FIRST, ServingTask(2, 4.9)]), VERIFYING, VERIFYING),
        (STABLE._replace(is_updating=True), VERIFYING, VERIFYING),
        (STABLE._replace(has_outdated_tasks=True), INCOMPLETE, UP),
        (STABLE._replace(wanted=1), INCOMPLETE, UP),
        (STABLE._replace(serving=[FIRST, ServingTask(2, 0.0)], completed={2}), VERIFYING, UP),
    ],
)
def test_only_a_strict_caller_waits_for_tasks_beyond_the_wanted_ones(
    slots: ServiceSlots, strict: Readiness, lenient: Readiness
) -> None:
    assert readiness_of(slots, 5.0, strict=True) is strict
    assert readiness_of(slots, 5.0, strict=False) is lenient


def test_a_global_service_without_tasks_still_wants_one() -> None:
    assert readiness.wanted_global_slots(set(), set()) == 1
    assert readiness.wanted_global_slots({"h1", "h2"}, {"h2", "h3"}) == 3


def test_the_leader_waits_longer_than_a_client() -> None:
    assert readiness.LEADER_STABLE_S > readiness.CLIENT_STABLE_S
    assert readiness.LEADER_STABLE_AFTER_FAILURE_S > readiness.CLIENT_STABLE_AFTER_FAILURE_S
