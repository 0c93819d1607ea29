"""What the managers decide about backups of volumes."""

from datetime import UTC, datetime, timedelta

import msgspec
import pytest
from msgspec.structs import replace

from pyswarm.common.backups.retention import kept_times, parse_keep
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import (
    ContainerSpec,
    Mount,
    Node,
    NodeState,
    NodeStatus,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    Volume,
    VolumeClaim,
    VolumeSpec,
)
from pyswarm.common.types.backup import Backup, Snapshot, Survey
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.operation import Operation, OperationSpec, OperationState
from pyswarm.common.types.volume import RestoreState, VolumeSettings
from pyswarm.common.volumes.settings import with_options
from pyswarm.manager.consensus.state.entry import Stored, kind_of
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.resources.volume_records import VolumeIndex
from pyswarm.manager.resources.volume_records.settings import check_settings
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping import retention, schedule
from pyswarm.manager.volume_data.backups.keeping.prune import lock_of
from pyswarm.manager.volume_data.backups.scheduling.due import Surveyed, plan_backups

NOW = datetime(2026, 3, 18, 20, tzinfo=UTC)
HOUR = timedelta(hours=1)
SIZED = VolumeSettings(size_bytes=2**30, backup_every_s=6 * 3600, backup_keep="2")
VOLUME = Volume(id="v", uid="u", node_id="n", spec=VolumeSpec(name="data"), settings=SIZED, has_data=True)
REPOSITORY = Repository(node_id="m", volume_id="u")


def _view(*objects: Stored) -> LiveView:
    view = LiveView()
    for obj in (Node(id="m"), Node(id="n"), *objects):
        view.tables[kind_of(obj)].put(obj)
    return view


def _due(view: LiveView, now: datetime) -> list[Volume]:
    surveyed = {volume.id: Surveyed(now, Survey()) for volume in view.volumes.values()}
    return [start.volume for start in plan_backups(view, now, surveyed).starts.values()]


def _backup(hours_ago: int, **fields: object) -> Backup:
    backup = Backup(id=f"b{hours_ago}", snapshot=Snapshot(id="0" * 64), repository=REPOSITORY, is_scheduled=True)
    return replace(backup, started_at=NOW - hours_ago * HOUR, **fields)


def _operation(kind: str, state: OperationState, ago: timedelta = HOUR, locked: str = "v") -> Operation:
    data = msgspec.msgpack.encode(records.RepositoryUser(repository=REPOSITORY))
    spec = OperationSpec(kind=kind, volumes=(locked,))
    return Operation(id=kind, spec=spec, state=state, data=data, created_at=NOW - ago, updated_at=NOW - ago)


def test_retention_keeps_the_last_three_and_the_last_of_each_period_that_has_one() -> None:
    times = [NOW - 6 * HOUR * count for count in range(200)]
    kept = sorted(kept_times(times, "3d,3w"), reverse=True)
    assert [f"{time:%a %d %H}" for time in kept] == [
        "Wed 18 20",
        "Wed 18 14",
        "Wed 18 08",
        "Tue 17 20",
        "Mon 16 20",
        "Sun 15 20",
        "Sun 08 20",
    ]
    assert kept_times(times[100:], "2") == set(times[100:102])


@pytest.mark.parametrize("keep", ["", "7d"])
@pytest.mark.parametrize("first_hour", [0, 5, 14])
def test_damage_on_the_first_day_can_be_undone_after_a_long_weekend(keep: str, first_hour: int) -> None:
    times = [NOW + (first_hour + count) * HOUR for count in range(8 * 24)]
    kept: set[datetime] = set()
    for count, time in enumerate(times):
        kept = kept_times([*kept, time], keep)
        if count == 5 * 24:
            assert kept >= set(times[:24])
    assert len(kept & set(times[:24])) <= 1


def test_by_default_a_new_backup_replaces_none_of_the_last_day() -> None:
    times = [NOW - count * HOUR for count in range(24 * 60)]
    kept = kept_times(times, "")
    assert kept > set(times[:24])
    assert (len(kept), min(kept).date().isoformat()) == (31, "2026-03-01")


@pytest.mark.parametrize("text", ["0", "7d,0w", "7d,3d", "7 days", "7d,", "-1", "501", "1.5d"])
def test_invalid_retention_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="such as 7d,4w"):
        parse_keep(text)


@pytest.mark.parametrize("interval", ["1w", "1d12h", "1.5d"])
def test_an_interval_that_the_previous_release_cannot_parse_is_refused(interval: str) -> None:
    with pytest.raises(InvalidArgument, match="backup-every"):
        with_options(VolumeSettings(), {"backup-every": interval})
    assert with_options(VolumeSettings(), {"backup-every": "7d"}).backup_every_s == 7 * 24 * 3600


def test_a_schedule_that_pauses_needs_consent() -> None:
    for present in (VolumeSettings(), VolumeSettings(size_bytes=2**30, file_system="xfs")):
        settings = with_options(present, {"backup-every": "1d"})
        with pytest.raises(InvalidArgument, match="backup-max-pause"):
            check_settings(_view(), "data", settings, present)
        check_settings(_view(), "data", with_options(settings, {"backup-max-pause": "30s"}), present)
    check_settings(_view(), "data", SIZED, SIZED)


def test_a_backup_is_due_after_its_interval_and_one_runs_on_a_node() -> None:
    assert _due(_view(VOLUME, _backup(5)), NOW) == []
    assert _due(_view(VOLUME, _backup(6), _backup(1, is_scheduled=False)), NOW) == [VOLUME]
    other = replace(VOLUME, id="w", uid="never")
    assert _due(_view(VOLUME, other, _backup(7)), NOW) == [other]
    assert _due(_view(VOLUME, other, _operation("backup", OperationState.RUNNING)), NOW) == []


def test_no_backup_is_due_before_the_first_task_has_created_the_volume() -> None:
    assert _due(_view(replace(VOLUME, has_data=False)), NOW) == []


@pytest.mark.parametrize("slot", [1, 0], ids=["replicated", "global"])
def test_the_first_backup_waits_for_healthy_tasks_but_no_longer_than_an_interval(slot: int) -> None:
    claims = tuple(VolumeClaim(service_id=name, slot=slot) for name in ("db", "sidecar"))
    new = replace(VOLUME, created_at=NOW - HOUR, claims=claims)

    def task(name: str, healthy_s: int | None) -> Task:
        status = TaskStatus(state=TaskState.STARTING)
        if healthy_s is not None:
            status = TaskStatus(state=TaskState.RUNNING, running_since=NOW - timedelta(seconds=healthy_s))
        return Task(id=name, service_id=name, slot=slot, node_id="n", status=status)

    def is_due(*tasks: Task, at: datetime = NOW) -> bool:
        return _due(_view(new, *tasks), at) == [new]

    assert [is_due(task("db", healthy_s), task("sidecar", 600)) for healthy_s in (None, 59, 60)] == [
        False,
        False,
        True,
    ]
    assert [is_due(task("db", None), at=NOW + hours * HOUR) for hours in (4, 5)] == [False, True]
    assert [is_due(at=NOW + hours * HOUR) for hours in (4, 5)] == [False, True]


def test_a_backup_that_was_lost_with_its_node_is_made_again() -> None:
    lost = _backup(1, repository=replace(REPOSITORY, node_id="removed"))
    assert _due(_view(VOLUME, lost), NOW) == [VOLUME]


def test_a_failed_backup_is_retried_early_only_if_it_pauses_nothing() -> None:
    failed = _operation("backup", OperationState.FAILED)
    assert _due(_view(VOLUME, failed), NOW) == [VOLUME]
    assert _due(_view(VOLUME, failed), failed.created_at + HOUR / 60) == []
    plain = replace(VOLUME, settings=replace(SIZED, size_bytes=0))
    assert _due(_view(plain, failed), NOW) == []


def test_a_failed_backup_is_retried_early_if_a_node_was_lost_since_it_began() -> None:
    failed, plain = (
        _operation("backup", OperationState.FAILED),
        replace(VOLUME, settings=replace(SIZED, size_bytes=0)),
    )
    for since, due in ((failed.created_at + HOUR / 60, [plain]), (failed.created_at - HOUR, [])):
        lost = Node(id="m", status=NodeStatus(state=NodeState.DOWN, since=since))
        assert _due(_view(plain, failed, lost), NOW) == due


def test_a_preempted_backup_is_repeated_once_the_other_command_has_had_its_time() -> None:
    cancelled = replace(_operation("backup", OperationState.CANCELLED), updated_at=NOW)
    preempted = replace(cancelled, spec=replace(cancelled.spec, is_preemptible=True))
    assert _due(_view(VOLUME, preempted), NOW + HOUR / 60) == []
    assert _due(_view(VOLUME, preempted), NOW + HOUR / 6) == [VOLUME]
    assert _due(_view(VOLUME, cancelled), NOW + HOUR) == []


def test_only_scheduled_backups_of_a_scheduled_volume_expire() -> None:
    backups = [_backup(1), _backup(2, is_removed=True), _backup(3), _backup(4), _backup(5, is_scheduled=False)]
    assert retention.expired_backups(_view(VOLUME, *backups)) == [_backup(4)]
    assert retention.expired_backups(_view(*backups)) == []
    assert retention.expired_backups(_view(replace(VOLUME, settings=VolumeSettings()), *backups)) == []


def test_pruning_and_other_uses_of_a_repository_exclude_each_other() -> None:
    removed, restore = _backup(1, is_removed=True), _operation("restore", OperationState.RUNNING)
    assert schedule.due_prunings(_view(removed, _backup(2)), NOW) == [[removed]]
    assert schedule.due_prunings(_view(removed, restore), NOW) == []
    pruning = _operation("pruning", OperationState.RUNNING, HOUR / 60, lock_of(removed))
    assert records.wait_for_pruning(_view(pruning, restore), restore) is not None
    failed = replace(pruning, state=OperationState.FAILED)
    assert records.wait_for_pruning(_view(failed, restore), restore) is None
    assert schedule.due_prunings(_view(removed, failed), NOW) == []
    assert schedule.due_prunings(_view(removed, failed), NOW + HOUR) == [[removed]]


def test_tasks_go_to_a_restored_volume_once_it_is_complete() -> None:
    container = ContainerSpec(mounts=(Mount(type="volume", source="data", target="/data"),))
    task = Task(id="t", service_id="s", service_name="db", slot=1, spec=TaskSpec(container_spec=container))
    running, complete = (replace(VOLUME, restore=state) for state in (RestoreState.RUNNING, RestoreState.COMPLETE))
    index = VolumeIndex([running])
    assert index.nodes_for(task) == frozenset()
    assert index.reason(task, lambda _id: None) == "volume data is being restored"
    assert schedule.failed_restores(_view(running, _operation("restore", OperationState.RUNNING))) == []
    assert schedule.failed_restores(_view(running)) == [running]

    index.observe_volume(running, complete)
    assert index.nodes_for(task) == {"n"}
    own = Volume(id="o", node_id="other", spec=VOLUME.spec, claims=(VolumeClaim(service_id="s", slot=1),))
    assert VolumeIndex([complete, own]).nodes_for(task) == {"other"}
    index.observe_volume(complete, None)
    assert index.nodes_for(task) is None


@pytest.mark.parametrize("fields", [{"ID": "--all"}, {"ID": "0" * 64 + "\n"}, {"ID": "0" * 64, "SizeBytes": -1}])
def test_a_node_cannot_report_any_snapshot(fields: dict[str, object]) -> None:
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert(fields, Snapshot)
