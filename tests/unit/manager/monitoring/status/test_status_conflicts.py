"""A host that was refused because another one is the same node."""

from typing import Any, cast

from support.status_world import node, status_of

from pyswarm.manager.tasks.dispatcher.conflicts import REPORT_LASTS_S, Conflicts


class SetClock:
    now_s = 0.0

    def monotonic(self) -> float:
        return self.now_s


def test_a_refused_host_is_named_for_as_long_as_it_reports() -> None:
    clock, original = SetClock(), node("h2")
    conflicts = Conflicts(cast(Any, None), cast(Any, clock))
    for node_id in (original.id, original.id, "removed"):
        conflicts.report(node_id, "192.0.2.9", "copy")
    (problem,) = status_of(original, refused_hosts=conflicts.refused()).problems
    assert problem.title == "Another host claims to be node h2"
    assert "It has refused copy at 192.0.2.9, which presented the same identity" in problem.cause
    clock.now_s += REPORT_LASTS_S
    assert not conflicts.refused()
