"""A promoted node that does not become a manager."""

import pytest
from msgspec.structs import replace
from support.status_world import ago, node, status_of, titles


@pytest.mark.parametrize(
    ("age_s", "role_error", "problems"), [(5, "", 0), (60, "", 1), (5, "port 2377", 1), (60, "port 2377", 1)]
)
def test_it_is_named_once_it_says_why_or_takes_too_long(age_s: float, role_error: str, problems: int) -> None:
    promoted = node("h2", is_manager=True, role_error=role_error)
    status = status_of(replace(promoted, manager_status=None, updated_at=ago(age_s)))
    assert [each.title for each in status.problems] == ["Node h2 does not work as a manager"] * problems


def test_a_manager_that_has_joined_is_no_problem() -> None:
    assert not titles(status_of(replace(node("h2", is_manager=True), updated_at=ago(60))))
