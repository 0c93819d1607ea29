"""A promoted node that does not become a manager."""

import pytest
from msgspec.structs import replace
from support.status_world import NOW, ago, node, status_in, titles, view_of

from pyswarm.common.types import Node
from pyswarm.manager.monitoring.status.promotions import pending_promotions


def problems_of(promoted: Node, *, first_seen_s: float) -> list[str]:
    view = view_of(promoted)
    pending = pending_promotions(view, pending_promotions(view, {}, ago(first_seen_s)), NOW)
    return list(titles(status_in(view, promotions=pending)))


@pytest.mark.parametrize(
    ("age_s", "role_error", "problems"), [(5, "", 0), (60, "", 1), (5, "port 2377", 1), (60, "port 2377", 1)]
)
def test_it_is_named_once_it_says_why_or_takes_too_long(age_s: float, role_error: str, problems: int) -> None:
    promoted = replace(node("h2", is_manager=True, role_error=role_error), manager_status=None, updated_at=NOW)
    assert problems_of(promoted, first_seen_s=age_s) == ["Node h2 does not work as a manager"] * problems


def test_a_manager_that_has_joined_is_no_problem() -> None:
    assert not problems_of(node("h2", is_manager=True), first_seen_s=60)


def test_the_time_for_which_it_was_down_does_not_count() -> None:
    down = replace(node("h2", is_manager=True, is_down=True), manager_status=None)
    assert not pending_promotions(view_of(down), {down.id: ago(60)}, NOW)
