"""Which requests count as changes in the message after Ctrl-C."""

from pyswarm.cli.api.effects import asks_for_change, reports_change

RESTORE = "/pyswarm/projects/shop/restore"


def test_plans_locks_and_comparisons_are_no_changes() -> None:
    assert asks_for_change(RESTORE, [("plan", "0")])
    assert not asks_for_change(RESTORE, [("plan", "1")])
    assert not asks_for_change("/pyswarm/projects/shop/lock", [])
    assert not asks_for_change("/pyswarm/volumes/data/compare", [])


def test_a_request_that_was_refused_or_has_to_wait_is_no_change() -> None:
    waiting = b'{"WaitsFor":"a backup"}'
    assert reports_change(RESTORE, 200, b'{"Operations":["a"]}')
    assert not reports_change(RESTORE, 409, b"{}")
    assert not reports_change(RESTORE, 200, waiting)
    assert reports_change("/pyswarm/volumes/data/move", 200, waiting), "that operation exists already"
