"""The problems of backups and standbys, and which of them replaces a lost node's data."""

import pytest
from msgspec.structs import replace
from support.status_world import DAY_S, ago, node, status_of, titles, volume

from pyswarm.common.types.backup import Backup, Snapshot
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.operation import Operation, OperationSpec, OperationState
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.volume import Replacement, VolumeSettings
from pyswarm.manager.monitoring.status.nodes import NoLeader
from pyswarm.manager.volume_data.backups.records import BACKUP

DAILY = volume("h3", settings=VolumeSettings(backup_every_s=DAY_S))
LOST = node("h3", is_down=True)
OVERDUE = ["The backup of volume data on h3 is overdue"]


def backup(age_s: float, store: str = "s3") -> Backup:
    repository = Repository(store, "" if store else "h3", DAILY.uid)
    return Backup(id="b", snapshot=Snapshot(id="0" * 64), repository=repository, started_at=ago(age_s))


def attempt(state: OperationState, age_s: float) -> Operation:
    spec = OperationSpec(kind=BACKUP, volumes=(DAILY.id,))
    return Operation(f"op{age_s}", created_at=ago(age_s), spec=spec, state=state, error="the store is full")


def with_standby(age_s: float, error: str = "") -> Replication:
    return Replication(standby_node_id="h2", copied_at=ago(age_s), error=error)


def test_a_backup_is_overdue_after_twice_its_interval() -> None:
    assert not status_of(DAILY, backup(2 * DAY_S - 1)).problems
    assert [*titles(status_of(DAILY, backup(2 * DAY_S + 1)))] == OVERDUE


def test_a_first_backup_is_overdue_although_the_volumes_record_keeps_changing() -> None:
    assert [*titles(status_of(DAILY))] == OVERDUE
    assert not status_of(replace(DAILY, created_at=ago(DAY_S))).problems


def test_a_backup_of_replaced_data_does_not_hide_that_one_is_overdue() -> None:
    restored, later = replace(backup(3 * DAY_S), id="restored"), backup(7200)

    def status(ago_s: float, backup_id: str) -> list[str]:
        replaced = replace(DAILY, replacement=Replacement(at=ago(ago_s), backup_id=backup_id))
        return [*titles(status_of(replaced, restored, later))]

    assert status(3600, restored.id) == status(3600, "") == OVERDUE
    assert status(3600, later.id) == []
    assert status(5, restored.id) == []


def test_a_backup_that_runs_is_overdue_only_if_it_hangs() -> None:
    assert not status_of(DAILY, attempt(OperationState.RUNNING, 60)).problems
    assert [*titles(status_of(DAILY, attempt(OperationState.RUNNING, 3 * DAY_S)))] == OVERDUE


def test_a_failed_backup_is_a_warning_until_one_succeeds() -> None:
    failure = attempt(OperationState.FAILED, 600)
    status = status_of(DAILY, backup(DAY_S), failure, attempt(OperationState.RUNNING, 5))
    assert status.healthy
    assert [(each.cause, each.commands) for each in status.problems] == [
        ("The store is full.", ("pyswarm volume backup h3/data",))
    ]
    assert not status_of(DAILY, backup(5), failure, attempt(OperationState.COMPLETED, 5)).problems


def test_a_late_standby_has_its_cause() -> None:
    data = volume("h3", settings=VolumeSettings(standby=1))
    assert not status_of(replace(data, replication=with_standby(30, "one round failed"))).problems
    (late,) = status_of(replace(data, replication=with_standby(90, "no space"))).problems
    assert (late.since, "no space" in late.cause) == (ago(90), True)
    (missing,) = status_of(replace(data, replication=Replication(error="no node fits"))).problems
    assert missing.title == "Volume data has no standby"
    assert "no node fits" in missing.cause


def test_late_copies_are_no_further_problem_without_their_node_or_a_leader() -> None:
    data = replace(DAILY, settings=replace(DAILY.settings, standby=1), replication=with_standby(90))
    assert len(status_of(data).problems) == 2
    assert [*titles(status_of(data, LOST))] == ["Node h3 is down"]
    assert [*titles(status_of(data, no_leader=NoLeader("none", None)))] == ["The swarm has no leader"]


@pytest.mark.parametrize("useless", [backup(60, store=""), replace(backup(60), is_removed=True)])
def test_a_backup_that_is_removed_or_on_the_lost_node_is_not_suggested(useless: Backup) -> None:
    (problem,) = status_of(LOST, DAILY, useless).problems
    assert problem.commands == ("pyswarm node rm --force h3",)
