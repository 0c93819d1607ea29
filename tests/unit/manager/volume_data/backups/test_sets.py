"""Which volumes are backed up together, and how their sets expire."""

from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec
import pytest
from msgspec.structs import replace

from pyswarm.common.backupstores.keys import new_recovery_key
from pyswarm.common.backupstores.record_files import decode_record, encode_record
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
from pyswarm.common.types.backup import Backup, Snapshot, Survey
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.cluster import ClusterExtras
from pyswarm.common.types.node import VolumeSpace
from pyswarm.common.types.volume import ExceededPause, Obstacle, Replacement, VolumeSettings
from pyswarm.manager.consensus.state.entry import Stored, decode_object, kind_of
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.resources.volume_records.groups import Groups
from pyswarm.manager.volume_data.backups.keeping.eviction import evicted_backups
from pyswarm.manager.volume_data.backups.keeping.retention import expired_backups
from pyswarm.manager.volume_data.backups.scheduling.due import BackupPlan, SetStart, Surveyed, plan_backups
from pyswarm.manager.volume_data.backups.scheduling.metrics import backup_metrics

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "backup_set_v5.hex"
NOW, HOUR, GB = datetime(2026, 3, 18, 20, tzinfo=UTC), timedelta(hours=1), 10**9
CLUSTER = Cluster(id="c", spec=ClusterSpec(pyswarm=ClusterExtras(volume_backup_every_s=3600)))
SLOW = ExceededPause(pause_s=5, size_bytes=GB)


def node(name: str, free_bytes: int = 100 * GB) -> Node:
    description = NodeDescription(hostname=name, volume_space=VolumeSpace(free_bytes=free_bytes))
    return Node(id=name, description=description, status=NodeStatus(state=NodeState.READY))


def volume(name: str, service: str = "db", **settings: Any) -> Volume:
    spec, claims = VolumeSpec(name=name), (VolumeClaim(service_name=service, slot=1),)
    made = Volume(id=name, uid=name, node_id="h1", spec=spec, claims=claims, has_data=True)
    return replace(made, settings=VolumeSettings(**settings))


def backup(name: str, hours: float, holder: str = "h2", **together: int) -> Backup:
    """Made so many hours ago, in a set with the backups of those ages."""
    return Backup(
        f"{name}{hours}",
        Snapshot(id="0" * 64),
        repository=Repository(node_id=holder, volume_id=name),
        started_at=NOW - hours * HOUR,
        is_scheduled=True,
        is_default=True,
        fingerprint="same",
        backup_set={uid: NOW - age * HOUR for uid, age in ({name: hours} | together).items() if together},
    )


def both(hours: int) -> list[Backup]:
    return [backup("data", hours, wal=hours), backup("wal", hours, "h3", data=hours)]


def view_of(*objects: Stored) -> LiveView:
    view = LiveView()
    for obj in (CLUSTER, node("h1"), node("h2"), node("h3"), volume("data"), volume("wal"), *objects):
        view.tables[kind_of(obj)].put(obj)
    return view


def plan(*objects: Stored, same: tuple[str, ...] = ()) -> BackupPlan:
    view = view_of(*objects)
    surveys = {
        each.id: Surveyed(NOW, Survey(size_bytes=GB, fingerprint="same" if each.id in same else "other"))
        for each in view.volumes.values()
    }
    return plan_backups(view, NOW, surveys)


def begun(found: BackupPlan) -> tuple[str, float] | None:
    """The members, with those that need no backup in brackets, and the limit of the pause."""
    start = found.starts.get("h1")
    if not isinstance(start, SetStart):
        return None if start is None else (start.volume.id, 0)
    return " ".join(f"({m.volume.id})" if m.unchanged else m.volume.id for m in start.members), start.max_pause_s


def test_the_volumes_of_one_task_are_surveyed_and_backed_up_together() -> None:
    assert [each.id for each in plan_backups(view_of(), NOW, {}).surveys["h1"]] == ["data", "wal"]
    assert begun(plan(volume("other", "web"), backup("other", 0.5))) == ("data wal", 5)
    assert begun(plan(backup("data", 1), backup("wal", 0.5))) == ("data wal", 5)


def test_a_full_host_backs_up_one_by_one() -> None:
    assert begun(plan(node("h1", free_bytes=3 * GB // 2))) == ("data", 0)


def test_an_unchanged_member_costs_nothing() -> None:
    assert begun(plan(*both(1), same=("data",))) == ("(data) wal", 5)
    idle = plan(*both(1), same=("data", "wal"))
    assert (idle.starts, idle.updates) == ({}, [replace(each, unchanged_at=NOW) for each in both(1)])


def test_idle_volumes_that_were_backed_up_one_by_one_become_a_set() -> None:
    assert begun(plan(backup("data", 1), backup("wal", 2), same=("data", "wal"))) == ("(data) wal", 5)


@pytest.mark.parametrize(
    "outsider",
    [
        volume("x", backups_off=True),
        volume("x", is_cache=True),
        volume("x", backup_every_s=86400),
        replace(volume("x"), unprotected=Obstacle.BUSY, exceeded_pause=ExceededPause(pause_s=30)),
        replace(volume("x"), unprotected=Obstacle.TOO_LARGE),
        replace(volume("x"), is_missing=True),
    ],
)
def test_what_belongs_to_no_set_holds_up_none(outsider: Volume) -> None:
    assert begun(plan(outsider, *both(1), backup("x", 0.5))) == ("data wal", 5)


def test_members_follow_the_most_frequent_schedule_with_its_pause() -> None:
    daily = volume("wal", backup_every_s=86400, backup_max_pause_s=60)
    assert begun(plan(daily, *both(1))) == ("data wal", 5)
    sized = [volume(name, size_bytes=GB, backup_every_s=600) for name in ("data", "wal")]
    assert begun(plan(*sized, *both(1))) == ("data wal", 5)
    assert begun(plan(sized[0], volume("wal", backup_every_s=86400, backup_max_pause_s=2))) == ("data wal", 2)


def test_a_member_that_needs_a_long_pause_joins_only_when_it_is_due() -> None:
    slow = replace(volume("data"), exceeded_pause=SLOW)
    assert begun(plan(slow, *both(5))) == ("wal", 0)
    assert begun(plan(slow, *both(24), backup("wal", 0.5))) == ("data wal", 30)


def test_a_pause_that_is_allowed_once_a_day_is_not_made_every_hour() -> None:
    daily = volume("wal", backup_every_s=86400, backup_max_pause_s=600)
    assert begun(plan(volume("data", size_bytes=GB), daily, *both(1))) == ("data wal", 5)


def test_no_task_is_paused_beyond_its_limit_for_another_one_of_its_group() -> None:
    files = volume("files", "web", backup_every_s=3600, backup_max_pause_s=600)
    with mock.patch.object(
        Groups, "of_volume", return_value=mock.Mock(volumes=[volume("data"), files, volume("wal")])
    ):
        assert begun(plan(files, *both(1), backup("files", 1))) == ("data files wal", 5)
        slow = replace(files, exceeded_pause=SLOW)
        assert begun(plan(slow, *both(2), backup("files", 1))) == ("data wal", 5)
        assert begun(plan(slow, *both(1), backup("files", 2))) == ("files", 0)


def test_the_restore_of_one_member_is_followed_by_a_set_at_once() -> None:
    restored = Replacement(at=NOW - HOUR / 4, backup_id="data10")
    daily = replace(volume("data", backup_every_s=86400, backup_max_pause_s=5), replacement=restored)
    assert begun(plan(daily, *both(10), backup("wal", 0.5))) == ("data wal", 5)


def test_the_restore_of_one_member_expires_no_backup_of_another() -> None:
    restored = Replacement(at=NOW - 2.5 * HOUR, backup_id="data4")
    volumes = replace(volume("data", backup_keep="2"), replacement=restored), volume("wal", backup_keep="2")
    assert expired_backups(view_of(*volumes, *both(4), *both(3), *both(2))) == []
    later = expired_backups(view_of(*volumes, *both(4), *both(3), *both(2), *both(1)))
    assert {each.id for each in later} == {"data3", "data4", "wal3", "wal4"}


def test_a_more_frequent_schedule_does_not_shorten_a_members_history() -> None:
    view = view_of(volume("data", backup_every_s=86400, backup_max_pause_s=5, backup_keep="3"))
    for hours in reversed(range(100)):
        for each in both(hours):
            view.backups.put(each)
        expired = expired_backups(view)
        view = view_of(*view.volumes.values(), *(b for b in view.backups.values() if b not in expired))
    kept = {each.id for each in view.backups.values() if each.repository.volume_id == "data"}
    assert kept == {"data0", "data1", "data2", "data21", "data45"}


def test_the_age_of_a_backup_of_replaced_data_is_no_metric() -> None:
    adopted = replace(volume("data"), created_at=NOW - 9 * HOUR, replacement=Replacement(at=NOW))
    age, *_ = backup_metrics(view_of(adopted, *both(1)), NOW.timestamp())
    assert {each.labels["volume"]: each.value for each in age.samples} == {"data": 9 * 3600, "wal": 3600}


def test_a_set_expires_together() -> None:
    def expired(*backups: Backup, wal_keeps: str = "2") -> set[str]:
        volumes = volume("data", backup_keep="2"), volume("wal", backup_keep=wal_keeps)
        return {each.id for each in expired_backups(view_of(*volumes, *backups))}

    assert expired(*both(1), *both(2), *both(3)) == {"data3", "wal3"}
    assert expired(*both(1), *both(2), *both(3), wal_keeps="3") == {"data3"}
    alone = [backup("wal", hours) for hours in (1, 2, 3)]
    assert expired(*alone, *both(24), *both(48), *both(72)) == {"wal3", "data72", "wal72"}
    assert expired(*both(3), backup("wal", 2, data=3), backup("wal", 1, data=3)) == {"wal3"}


def test_a_full_host_costs_neither_the_newest_set_nor_members_on_other_hosts() -> None:
    def evicted(*backups: Backup) -> set[str]:
        large = [replace(made, snapshot=replace(made.snapshot, size_bytes=GB, added_bytes=GB)) for made in backups]
        return {each.id for each in evicted_backups(view_of(node("h2", free_bytes=0), *large), NOW)}

    assert evicted(*both(1), *both(2), *both(3)) == {"data3"}
    assert evicted(*both(3), backup("data", 2, wal=3), backup("data", 1, wal=3)) == {"data3"}
    assert evicted(*both(3), backup("data", 1)) == set()


def test_a_set_is_stored_and_recorded() -> None:
    made, key = backup("data", 1, wal=2), new_recovery_key()
    assert decode_object("backup", msgspec.Raw(bytes.fromhex(GOLDEN.read_text()))) == made
    assert decode_record(key, encode_record(key, made)) == made
