"""A host confirms a state once both its names and its published ports have applied it."""

from pyswarm.overlay.etcd.model import Synced
from pyswarm.overlay.state.applied import AppliedState


def test_a_state_is_confirmed_once_both_names_and_ports_have_applied_it() -> None:
    told: list[tuple[tuple[int, int], bool]] = []
    applied = AppliedState(lambda fence, asked: told.append((fence, asked)))
    first, second, third = Synced((1, 10)), Synced((1, 20), asked=(1, 20)), Synced((1, 30), asked=(1, 20))
    applied.received(first)
    applied.names_applied(first)
    assert told == [], "ports are not led yet"
    applied.ports_applied(first)
    assert told.pop() == ((1, 10), False)
    applied.received(second)
    applied.names_applied(second)
    assert told.pop() == ((1, 10), False), "only names are as of the second"
    applied.received(third)
    applied.ports_applied(third)
    assert told.pop() == ((1, 20), True), "only ports are as of the third"
    applied.names_applied(third)
    assert told.pop() == ((1, 30), False), "what was asked is said once"


def test_a_state_that_was_skipped_is_confirmed_with_a_later_one() -> None:
    told: list[tuple[tuple[int, int], bool]] = []
    applied = AppliedState(lambda fence, asked: told.append((fence, asked)))
    applied.ports_applied(Synced((1, 3), asked=(1, 2)))
    applied.names_applied(Synced((1, 3), asked=(1, 2)))
    assert told == [((1, 3), True)]


def test_a_state_without_a_mark_is_not_confirmed() -> None:
    told: list[object] = []
    applied = AppliedState(lambda fence, asked: told.append((fence, asked)))
    applied.received(None)
    applied.names_applied(None)
    applied.ports_applied(Synced((1, 3)))
    assert told == []
