"""The swarm's default schedule of backups, and what users are told about it."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from msgspec.structs import replace

from pyswarm.common.types import (
    Cluster,
    ClusterSpec,
    Node,
    NodeDescription,
    NodeState,
    NodeStatus,
    Volume,
    VolumeClaim,
    VolumeSpec,
)
from pyswarm.common.types.backup import Backup, BackupResult, BackupState, Snapshot, Survey
from pyswarm.common.types.backup_store import BackupStore, BackupStores, Repository
from pyswarm.common.types.cluster import ClusterExtras
from pyswarm.common.types.large_data import PendingLargeData
from pyswarm.common.types.node import VolumeSpace
from pyswarm.common.types.volume import Obstacle, Replacement, VolumeSettings
from pyswarm.manager.consensus.state.entry import Stored, kind_of
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.monitoring.status.unprotected import unprotected
from pyswarm.manager.monitoring.status.volumes import copy_problems
from pyswarm.manager.volume_data.backups import defaults
from pyswarm.manager.volume_data.backups.keeping import retention
from pyswarm.manager.volume_data.backups.keeping.eviction import evicted_backups
from pyswarm.manager.volume_data.backups.scheduling.due import BackupPlan, Start, Surveyed, plan_backups

NOW, MINUTE, GB = datetime(2026, 3, 18, 20, tzinfo=UTC), timedelta(minutes=1), 10**9
CLUSTER = Cluster(id="c", spec=ClusterSpec(pyswarm=ClusterExtras(volume_backup_every_s=3600)), updated_at=NOW)
CLAIM = VolumeClaim(service_id="s", service_name="db", slot=1)
VOLUME = Volume(id="v", uid="u", node_id="h1", spec=VolumeSpec(name="data"), claims=(CLAIM,), has_data=True)
SAME, CHANGED = Survey(size_bytes=GB, fingerprint="same"), Survey(size_bytes=GB, fingerprint="changed")
SNAPSHOT = Snapshot(id="0" * 64, size_bytes=GB, added_bytes=GB)


def node(name: str, free_bytes: int = 100 * GB, down_minutes: int | None = None) -> Node:
    description = NodeDescription(hostname=name, volume_space=VolumeSpace(free_bytes=free_bytes))
    state = NodeState.READY if down_minutes is None else NodeState.DOWN
    status = NodeStatus(state=state, since=NOW - (down_minutes or 0) * MINUTE)
    return Node(id=name, description=description, status=status)


def backup(minutes_ago: int, holder: str = "h2", **fields: Any) -> Backup:
    repository = Repository(node_id=holder, volume_id="u")
    made = Backup(f"b{minutes_ago}", SNAPSHOT, repository=repository, started_at=NOW - minutes_ago * MINUTE)
    return replace(made, **{"is_scheduled": True, "is_default": True, "fingerprint": "same", **fields})


def view_of(*objects: Stored) -> LiveView:
    """Later objects replace earlier ones."""
    view = LiveView()
    for obj in (CLUSTER, node("h1"), node("h2"), node("h3"), VOLUME, *objects):
        view.tables[kind_of(obj)].put(obj)
    return view


def plan(*objects: Stored, survey: Survey | None = None) -> BackupPlan:
    return plan_backups(view_of(*objects), NOW, {"v": Surveyed(NOW, survey)} if survey else {})


def problems(*objects: Stored) -> list[tuple[str, tuple[str, ...]]]:
    return [(each.title, each.commands) for each in copy_problems(view_of(*objects), NOW)]


def test_a_volume_is_surveyed_and_then_backed_up() -> None:
    assert (plan().surveys, plan().starts) == ({"h1": [VOLUME]}, {})
    assert plan(survey=SAME).starts == {"h1": Start(VOLUME, SAME)}
    assert plan(backup(59)) == BackupPlan(next_at=NOW + MINUTE)
    assert plan(replace(VOLUME, claims=()), backup(60)).surveys


@pytest.mark.parametrize(
    "change",
    [
        Cluster(id="c"),
        node("h1", down_minutes=0),
        replace(VOLUME, claims=()),
        replace(VOLUME, is_missing=True),
        replace(VOLUME, settings=VolumeSettings(backups_off=True)),
        replace(VOLUME, settings=VolumeSettings(is_cache=True)),
        replace(VOLUME, spec=VolumeSpec(name="data", options={"backup-every": "0"})),
    ],
)
def test_what_the_default_leaves_alone(change: Stored) -> None:
    assert plan(change) == BackupPlan()


def test_an_unchanged_volume_is_skipped_and_counts_as_fresh() -> None:
    fresh = backup(600, unchanged_at=NOW)
    assert plan(backup(600), survey=SAME) == BackupPlan(updates=[fresh])
    assert plan(fresh, survey=SAME) == BackupPlan(next_at=NOW + 60 * MINUTE)
    assert (len(problems(backup(600))), problems(fresh)) == (1, [])
    assert plan(backup(600), survey=CHANGED).starts
    assert plan(backup(600, fingerprint=""), survey=Survey()).starts
    assert plan(backup(600), node("h2", down_minutes=0), survey=SAME).starts


def test_idle_volumes_of_a_node_are_surveyed_together() -> None:
    others = [
        replace(VOLUME, id=name, uid=name, claims=(replace(CLAIM, service_id=name),)) for name in ("soon", "later")
    ]
    made = [
        backup(age, repository=Repository(node_id="h2", volume_id=uid))
        for age, uid in ((40, "soon"), (5, "later"))
    ]
    assert plan(*others, *made, backup(60)).surveys == {"h1": [VOLUME, others[0]]}


@pytest.mark.parametrize(
    "settings", [VolumeSettings(), VolumeSettings(backup_every_s=86400)], ids=["default", "own"]
)
@pytest.mark.parametrize(
    ("changes", "is_replaced"),
    [
        ([backup(5)], False),
        ([backup(5, "h1")], True),
        ([backup(5, "h1"), node("h2", down_minutes=9), node("h3", down_minutes=9)], False),
        ([backup(5), node("h2", down_minutes=1)], False),
        ([backup(5), node("h2", down_minutes=2)], True),
        ([backup(5, "removed")], True),
        ([backup(5), replace(CLUSTER, backup_stores=BackupStores(stores=(BackupStore(name="s3"),)))], True),
    ],
)
def test_a_backup_in_the_wrong_place_is_replaced_at_once(
    settings: VolumeSettings, changes: list[Stored], is_replaced: bool
) -> None:
    moved = replace(VOLUME, settings=settings, created_at=NOW)
    assert bool(plan(moved, *changes, survey=SAME).starts) == is_replaced


def test_a_volume_without_a_schedule_does_not_stay_alone_with_its_backups() -> None:
    manual = backup(5, "h1", is_scheduled=False, is_default=False)
    assert plan(Cluster(id="c"), manual) == BackupPlan(surveys={"h1": [VOLUME]})
    assert plan(Cluster(id="c"), manual, survey=SAME).starts == {"h1": Start(VOLUME, size_bytes=GB)}
    assert not plan(Cluster(id="c"), manual, backup(1, is_default=False), survey=SAME).starts


def test_replaced_data_is_backed_up_at_once_and_its_source_is_kept() -> None:
    settings, replacement = VolumeSettings(backup_keep="1"), Replacement(at=NOW - MINUTE, backup_id="b90")
    restored = replace(VOLUME, settings=settings, replacement=replacement)
    assert plan(restored, backup(5), backup(90), survey=CHANGED).starts
    assert retention.expired_backups(view_of(restored, backup(5), backup(90))) == []


def test_pauses_grow_once_and_then_end() -> None:
    def state(volume: Volume) -> tuple[float, int]:
        return defaults.max_pause_s(volume), defaults.interval_s(view_of(), volume, ()) // 3600

    daily = defaults.after_backup(VOLUME, BackupResult(), 3 * GB)
    busy = defaults.after_backup(daily, BackupResult(), 3 * GB)
    assert [state(each) for each in (VOLUME, daily, busy)] == [(5, 1), (30, 24), (0, 24)]
    assert defaults.after_backup(busy, BackupResult(), 3 * GB) == busy
    assert defaults.after_backup(daily, BackupResult(SNAPSHOT, pause_s=4), GB) == daily
    assert defaults.after_backup(daily, BackupResult(SNAPSHOT, pause_s=1), GB) == VOLUME
    assert state(defaults.after_backup(busy, BackupResult(SNAPSHOT), GB)) == (0, 1)
    assert defaults.after_survey(view_of(), busy, Survey(size_bytes=2 * GB), None) == busy
    assert defaults.after_survey(view_of(), busy, Survey(size_bytes=GB), None) == VOLUME

    remedy = ("pyswarm volume update h1/data --size 6G",)
    assert problems(daily, backup(600)) == [("Volume data on h1 is backed up only once a day", remedy)]
    assert problems(busy, backup(600)) == [("Volume data on h1 is unprotected", remedy)]
    converted = replace(busy, settings=VolumeSettings(size_bytes=6 * GB))
    assert (state(converted), problems(converted, backup(5))) == ((0, 1), [])


@pytest.mark.parametrize(
    ("size_bytes", "nodes", "obstacle"),
    [
        (20 * GB + 1, [], Obstacle.TOO_LARGE),
        (2 * GB, [node("h2", GB), node("h3", GB)], Obstacle.NO_ROOM),
        (2 * GB, [node("h1", GB)], Obstacle.NO_ROOM),
    ],
)
def test_no_backup_begins_that_cannot_end(size_bytes: int, nodes: list[Node], obstacle: Obstacle) -> None:
    survey, marked = Survey(size_bytes=size_bytes), replace(VOLUME, unprotected=obstacle)
    if obstacle is Obstacle.TOO_LARGE:
        marked = replace(marked, pending_large=PendingLargeData(size_bytes=size_bytes))
    assert plan(*nodes, survey=survey) == BackupPlan(updates=[marked])
    assert plan(*nodes, marked, survey=survey) == BackupPlan()
    assert [title for title, _ in problems(marked)] == ["Volume data on h1 is unprotected"]
    assert plan(marked, survey=SAME).updates == [VOLUME]
    assert problems(replace(marked, settings=VolumeSettings(backups_off=True))) == []


def test_default_backups_expire_a_week_after_their_volume_is_removed() -> None:
    def changes(view: LiveView, now: datetime, *removed: str) -> list[Backup]:
        return list(retention.after_removals(view, now, removed))

    successor, week = replace(VOLUME, uid="new"), timedelta(days=7)
    view, expiring = view_of(successor, backup(5), backup(6, is_default=False)), backup(5, expires_at=NOW + week)
    assert changes(view, NOW + 2 * week) == []
    assert changes(view, NOW, "u") == [expiring]
    assert plan(successor, expiring, survey=SAME).starts
    assert changes(view_of(successor, expiring), NOW + week - MINUTE) == []
    assert changes(view_of(successor, expiring), NOW + week) == [replace(expiring, is_removed=True)]
    assert changes(view_of(expiring), NOW + week, "u") == [backup(5)]


@pytest.mark.parametrize("other", [node("h2"), node("h2", down_minutes=2)], ids=["up", "down"])
def test_retention_keeps_the_last_backup_on_another_host(other: Node) -> None:
    volume = replace(VOLUME, settings=VolumeSettings(backup_keep="1"))
    view = view_of(volume, other, backup(1, "removed"), backup(2, "h1"), backup(3), backup(4))
    assert retention.expired_backups(view) == [backup(4)]


@pytest.mark.parametrize(
    "older",
    [[backup(3, "h1"), backup(3, id="copy", copy_of="b3")], [backup(3), backup(50_000, "h3")]],
    ids=["with a copy on its own host", "with an old backup on a third host"],
)
def test_retention_keeps_the_newest_backup_of_a_host_that_is_down(older: list[Backup]) -> None:
    volume = replace(VOLUME, settings=VolumeSettings(backup_keep="1"))
    view = view_of(volume, node("h2", down_minutes=2), backup(1, "h1"), backup(2, "h1"), *older)
    assert retention.expired_backups(view) == [backup(2, "h1")]


def test_data_without_a_copy_elsewhere_is_a_notice() -> None:
    def remedies(*objects: Stored) -> list[str]:
        assert problems(*objects) == []
        return [each.remedy for each in unprotected(view_of(*objects), set())]

    assert remedies(backup(5)) == []
    assert remedies() == remedies(backup(5, "h1")) == ["Its first copy is pending."]
    assert remedies(Cluster(id="c")) == ["To back it up: pyswarm swarm update --volume-backup-every 1h"]
    assert remedies(replace(VOLUME, settings=VolumeSettings(backups_off=True))) == [
        "To back it up: pyswarm volume update --backup-every 1d --backup-max-pause 30s h1/data"
    ]
    assert "Add a node" in remedies(backup(5), node("h2", down_minutes=1), node("h3", down_minutes=1))[0]


@pytest.mark.parametrize(
    ("sizes_and_additions", "count"),
    [
        pytest.param([(7, 900), (0, 900)], 0, id="tiny"),
        pytest.param([(9 * GB, 9 * GB), (9 * GB, 900), (9 * GB, 900)], 0, id="shared"),
        pytest.param([(GB, GB), (5 * GB, 4 * GB), (9 * GB, 4 * GB)], 0, id="only-grown"),
        pytest.param([(9 * GB, 9 * GB), (9 * GB, 2 * GB), (9 * GB, 2 * GB)], 1, id="overwritten"),
        pytest.param([(9 * GB, 9 * GB), (9 * GB, 900), (GB, 900)], 2, id="shrunk"),
    ],
)
def test_backups_go_early_only_if_that_frees_space(sizes_and_additions: list[tuple[int, int]], count: int) -> None:
    backups = [
        backup(50 - number, snapshot=replace(SNAPSHOT, size_bytes=size, added_bytes=added))
        for number, (size, added) in enumerate(sizes_and_additions)
    ]
    other, tiny = Repository(node_id="h2", volume_id="other"), replace(SNAPSHOT, size_bytes=7, added_bytes=900)
    bystanders = [backup(minutes, repository=other, snapshot=tiny) for minutes in (80, 90)]
    full = with_space(VolumeSpace(disk_bytes=100 * GB))
    assert evicted_backups(view_of(full, *backups, *bystanders), NOW) == backups[:count]


def with_space(space: VolumeSpace) -> Node:
    return replace(node("h2"), description=replace(node("h2").description, volume_space=space))


@pytest.mark.parametrize(("margin_bytes", "count"), [(None, 0), (GB, 0), (-GB, 1), (-2 * GB, 0)])
def test_only_redundant_backups_go_to_save_the_trash(margin_bytes: int | None, count: int) -> None:
    short = with_space(VolumeSpace(free_bytes=9 * GB, disk_bytes=100 * GB, trash_margin_bytes=margin_bytes))
    view = view_of(short, backup(30), backup(20), backup(20, "h3", id="copy", copy_of="b20"), backup(10))
    assert evicted_backups(view, NOW) == [backup(20)] * count


def test_a_full_host_loses_its_oldest_default_backups_but_no_volume_its_newest() -> None:
    def evicted(*objects: Stored) -> list[str]:
        return [each.id for each in evicted_backups(view_of(*objects), NOW)]

    full, backups = node("h2", free_bytes=0), [backup(minutes) for minutes in (10, 20, 30, 40, 50)]
    assert evicted(*backups) == []
    assert evicted(full, *backups, backup(60, is_default=False), backup(70, "h3")) == ["b50", "b40"]
    assert evicted(full, *backups, backup(50, is_removed=True)) == [], "that may free enough"
    assert evicted(full, backup(10)) == []
    assert evicted(full, backup(10), backup(5, "h3")) == ["b10"]
    assert evicted(full, backup(10), backup(5, "h1")) == [], "h1 has the volume itself"
    assert evicted(full, backup(10), backup(5, "h3"), node("h3", down_minutes=1)) == []
    suspect = [backup(minutes, state=BackupState.SUSPECT) for minutes in (10, 20)]
    assert evicted(full, *suspect) == ["b20"]
    assert evicted(full, suspect[0]) == evicted(full, suspect[0], backup(30)) == []
