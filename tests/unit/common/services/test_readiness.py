"""When a service counts as up."""

import pytest

from pyswarm.common.services import readiness
from pyswarm.common.types.status import ReplicaHealth


@pytest.mark.parametrize(
    ("states", "replicas", "is_filled"),
    [
        ("serving finished", 2, True),
        ("", 0, True),
        ("serving", 2, False),
        ("serving serving", 1, False),
        ("serving stranded", 2, True),
        ("serving unplaced", 2, False),
        ("stranded", 1, False),
        ("serving finished", None, True),
        ("serving outdated", None, False),
        ("", None, False),
    ],
)
def test_all_replicas_but_the_stranded_ones_must_be_filled(
    states: str, replicas: int | None, is_filled: bool
) -> None:
    assert readiness.are_filled([ReplicaHealth(state) for state in states.split()], replicas) is is_filled


def test_the_leader_waits_longer_than_a_client() -> None:
    assert readiness.LEADER_STABLE_S > readiness.CLIENT_STABLE_S
    assert readiness.LEADER_STABLE_AFTER_FAILURE_S > readiness.CLIENT_STABLE_AFTER_FAILURE_S
