"""Which task of a slot the dashboard shows as the old one, and which as the new one."""

from typing import Any

from pyswarm.cli.dashboard.rolling_update import progress

STARTED_AT = "2026-01-01T00:00:10Z"


def task(task_id: str, second: int, state: str, desired: str, error: str = "", **fields: Any) -> Any:
    at = f"2026-01-01T00:00:{second:02}Z"
    status = {"State": state, "Timestamp": at, "Err": error}
    common = {"ID": task_id, "CreatedAt": at, "DesiredState": desired, "Status": status}
    return {**common, "Slot": 1, "Pyswarm": {"Name": "web.1"}, **fields}


def slots(*tasks: Any) -> list[Any]:
    """Tasks whose IDs begin with ``new`` are up to date."""
    up_to_date = {each["ID"] for each in tasks if each["ID"].startswith("new")}
    return list(progress(list(reversed(tasks)), up_to_date, STARTED_AT)["Slots"])


def pairs(*tasks: Any) -> list[tuple[str | None, str | None]]:
    return [(slot["Old"] and slot["Old"]["ID"], slot["New"] and slot["New"]["ID"]) for slot in slots(*tasks)]


def test_a_slot_has_both_tasks_once_the_update_has_reached_it() -> None:
    assert pairs(
        task("older", 0, "shutdown", "shutdown"),
        task("old1", 1, "running", "shutdown"),
        task("old2", 2, "running", "running", Slot=2),
        task("new1", 11, "ready", "ready"),
    ) == [("old1", "new1"), ("old2", None)]


def test_a_task_of_an_earlier_update_to_the_same_spec_is_not_new() -> None:
    assert pairs(task("new", 0, "shutdown", "shutdown"), task("old", 1, "running", "running")) == [("old", None)]


def test_a_restarted_task_has_the_last_error_until_it_runs() -> None:
    failed = task("new1", 11, "failed", "shutdown", "exit 3")
    assert slots(failed, task("new2", 12, "ready", "ready"))[0]["New"]["Error"] == "exit 3"
    assert slots(failed, task("new2", 12, "running", "running"))[0]["New"]["Error"] == ""


def test_a_rollback_shows_the_failed_task_beside_the_one_that_kept_running() -> None:
    kept = task("new", 1, "running", "running")
    assert pairs(kept, task("old", 9, "rejected", "shutdown", "no image")) == [("old", "new")]
    assert pairs(task("old", 0, "shutdown", "shutdown"), kept) == [(None, "new")]


def test_a_version_is_not_blamed_for_the_crash_of_another() -> None:
    bad = task("bad", 1, "failed", "shutdown", "exit 7", Pyswarm={"Name": "web.1", "SpecVersion": 2})
    good = task("good", 3, "shutdown", "shutdown", Pyswarm={"Name": "web.1", "SpecVersion": 4})
    assert slots(bad, good, task("new", 11, "running", "running"))[0]["Old"]["Error"] == ""
    kept = task("new", 0, "running", "running")
    assert pairs(kept, bad, good | {"Slot": 2}, task("new2", 11, "running", "running", Slot=2))[0] == (None, "new")


def test_removed_slots_and_drained_nodes_are_left_out() -> None:
    assert pairs(
        task("old1", 1, "running", "remove"),
        task("old2", 2, "shutdown", "shutdown", Slot=None, NodeID="drained"),
        task("new", 11, "failed", "shutdown", Slot=None, NodeID="active"),
    ) == [(None, "new")]
