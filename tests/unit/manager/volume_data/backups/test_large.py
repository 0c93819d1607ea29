"""Where large data goes, and the swarm's setting for it."""

from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec
import pytest
from msgspec.structs import replace

from pyswarm.common.types import (
    Cluster,
    ClusterSpec,
    Node,
    NodeAvailability,
    NodeDescription,
    NodeRole,
    NodeSpec,
    NodeState,
    NodeStatus,
    Volume,
    VolumeClaim,
    VolumeSpec,
)
from pyswarm.common.types.backup import Backup, Snapshot, Survey
from pyswarm.common.types.backup_store import BackupStore, BackupStores, Repository
from pyswarm.common.types.cluster import ClusterExtras
from pyswarm.common.types.large_data import LargeBackups, PendingLargeData
from pyswarm.common.types.node import VolumeSpace
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.gateway.docker_json.specs import cluster_spec, first_cluster_spec
from pyswarm.gateway.docker_json.views import swarm_spec
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.monitoring.status.volumes import copy_problems
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.volume_data.backups import large, records
from pyswarm.manager.volume_data.backups.making import create
from pyswarm.manager.volume_data.backups.scheduling.due import Surveyed, plan_backups
from pyswarm.manager.volume_data.backups.scheduling.stops import stopped_operations
from pyswarm.manager.volume_data.operations import steps

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "large_backups_v7.hex"
NOW, MINUTE, GB = datetime(2026, 3, 18, 20, tzinfo=UTC), timedelta(minutes=1), 10**9
CLAIM = VolumeClaim(service_id="s", service_name="photos", slot=1)
VOLUME = Volume(id="v", uid="u", node_id="h1", spec=VolumeSpec(name="photos"), claims=(CLAIM,), has_data=True)
PENDING = PendingLargeData(size_bytes=100 * GB)
SURVEYED = {"v": Surveyed(NOW, Survey(size_bytes=100 * GB, fingerprint="changed", busy_bytes=0))}
BACKUP = Backup(
    "b",
    Snapshot(id="0" * 64, size_bytes=100 * GB),
    repository=Repository(node_id="h2", volume_id="u"),
    started_at=NOW - 10 * MINUTE,
    is_scheduled=True,
    is_default=True,
    is_large=True,
)


def cluster(setting: LargeBackups = LargeBackups.ON, *, has_s3: bool = False) -> Cluster:
    extras = ClusterExtras(volume_backup_every_s=3600, large_backups=setting)
    stores = BackupStores(stores=(BackupStore(name="offsite"),) if has_s3 else ())
    return Cluster(id="c", spec=ClusterSpec(pyswarm=extras), backup_stores=stores)


def node(name: str, free_gb: int = 350, **fields: Any) -> Node:
    space = VolumeSpace(free_bytes=free_gb * GB, disk_bytes=1000 * GB)
    description = NodeDescription(hostname=name, volume_space=space)
    return Node(id=name, description=description, **{"status": NodeStatus(state=NodeState.READY), **fields})


def view_of(*objects: entry.Stored) -> LiveView:
    """Later objects replace earlier ones."""
    view = LiveView()
    for obj in (cluster(), node("h1"), node("h2"), VOLUME, *objects):
        view.tables[entry.kind_of(obj)].put(obj)
    return view


@pytest.mark.parametrize(
    ("setting", "backup_to", "store"),
    [
        (LargeBackups.ON, "", ""),
        (LargeBackups.HOSTS, "", ""),
        (LargeBackups.S3, "", "offsite"),
        (LargeBackups.ON, "offsite", "offsite"),
    ],
)
def test_large_data_goes_to_s3_only_with_consent(setting: LargeBackups, backup_to: str, store: str) -> None:
    volume = replace(VOLUME, settings=VolumeSettings(backup_to=backup_to))
    view = view_of(cluster(setting, has_s3=True), volume, BACKUP)
    assert large.destination(view, volume, 100 * GB).repository.store == store
    scheduled = replace(volume, settings=VolumeSettings(backup_every_s=3600))
    assert large.destination(view, scheduled, 100 * GB).repository.store == "offsite"
    # The backup on a host is replaced at once only if it belongs in S3.
    assert bool(plan_backups(view, NOW, {}).surveys) == bool(store)
    commands = [problem.commands[0] for problem in copy_problems(view, NOW) if problem.id.endswith("/s3")]
    asks = setting is LargeBackups.ON and not backup_to
    assert commands == (["pyswarm swarm update --large-backups s3"] if asks else [])


@pytest.mark.parametrize(
    ("setting", "store"), [(LargeBackups.ON, ""), (LargeBackups.S3, "offsite"), (LargeBackups.OFF, "offsite")]
)
def test_a_user_s_backup_goes_where_the_schedule_keeps_large_data(setting: LargeBackups, store: str) -> None:
    volume = replace(VOLUME, id=volume_id("h1", "photos"), pending_large=PENDING)
    view = view_of(cluster(setting, has_s3=True), volume)
    tx = mock.Mock(view=view)
    with mock.patch.object(steps, "begin", lambda _tx, spec, data, step, **_options: (spec, data, step)):
        spec, data, step = create.begin(tx, volume, max_pause_s=5)
    op = Operation(id="o", spec=spec, stage=step, data=msgspec.msgpack.encode(data))
    (chosen,) = records.repositories_of([create.next_step(view, op).then(tx, ())])
    assert chosen.store == store


def test_a_running_large_backup_keeps_its_room() -> None:
    other = replace(VOLUME, id="w", uid="w", pending_large=replace(PENDING, node_id="h2"))
    data = msgspec.msgpack.encode(records.RepositoryUser(repository=Repository(volume_id="w")))
    running = Operation(id="o", spec=OperationSpec(kind=records.BACKUP, volumes=("w",), is_large=True), data=data)
    assert large.obstacle(view_of(other), VOLUME, PENDING) is None
    assert large.obstacle(view_of(other, running), VOLUME, PENDING) == (large.Cause.NO_ROOM, "h2", 50 * GB)


def test_later_backups_stay_with_the_host_that_has_the_data() -> None:
    view = view_of(node("h2", free_gb=5), node("h3", spec=NodeSpec(role=NodeRole.MANAGER)), BACKUP)
    assert large.destination(view, VOLUME, 101 * GB) == (BACKUP.repository, GB, 0)


def test_a_drain_of_the_store_makes_no_backup_read_all_files_again() -> None:
    drained = node("h2", spec=NodeSpec(availability=NodeAvailability.DRAIN))
    copy = replace(BACKUP, id="copy", copy_of="b", repository=Repository(node_id="h3", volume_id="u"))
    assert (
        large.destination(view_of(drained, node("h3"), BACKUP, copy), VOLUME, 101 * GB).repository.node_id == "h2"
    )


def test_a_full_store_is_not_blamed_on_the_fifth() -> None:
    view = view_of(node("h2", free_gb=1), BACKUP)
    found = large.obstacle(view, VOLUME, PendingLargeData(size_bytes=103 * GB))
    assert found is not None
    assert large.reason(view, found) == "2GB more must be free on h2 for the backup of its new files"


def backup_to(repository: Repository, *, is_scheduled: bool = True) -> Operation:
    """Returns a running large backup of the volume."""
    data = msgspec.msgpack.encode({"repository": repository, "size_bytes": 100 * GB})
    spec = OperationSpec(kind=records.BACKUP, volumes=("v",), is_large=True, is_preemptible=is_scheduled)
    return Operation(id="o", spec=spec, data=data)


@pytest.mark.parametrize("setting", LargeBackups)
def test_an_upload_ends_with_the_consent(setting: LargeBackups) -> None:
    swarm, bucket = cluster(setting, has_s3=True), Repository(store="offsite", volume_id="u")
    assert any(stopped_operations(view_of(swarm, backup_to(bucket)))) is (setting is not LargeBackups.S3)
    assert not any(stopped_operations(view_of(swarm, backup_to(bucket, is_scheduled=False))))


def test_a_backup_that_only_reads_all_files_again_needs_no_fifth() -> None:
    objects = (node("h2", free_gb=100), backup_to(BACKUP.repository))
    assert any(stopped_operations(view_of(*objects)))
    assert not any(stopped_operations(view_of(*objects, BACKUP)))


@pytest.mark.parametrize(
    ("setting", "free_gb", "is_due"),
    [(LargeBackups.ON, 350, True), (LargeBackups.ON, 250, False), (LargeBackups.OFF, 350, False)],
)
def test_the_rules_hold_for_the_backup_after_a_move(setting: LargeBackups, free_gb: int, is_due: bool) -> None:
    at_home = replace(BACKUP, repository=Repository(node_id="h1", volume_id="u"), is_default=False)
    view = view_of(cluster(setting, has_s3=True), node("h2", free_gb), replace(VOLUME, claims=()), at_home)
    assert bool(plan_backups(view, NOW, {}).surveys) is is_due


@pytest.mark.parametrize(("down_minutes", "begins"), [(1, False), (3, True)])
def test_a_reboot_of_the_store_sends_nothing_elsewhere(down_minutes: int, begins: bool) -> None:
    down = node("h2", status=NodeStatus(state=NodeState.DOWN, since=NOW - down_minutes * MINUTE))
    view = view_of(down, node("h3"), replace(VOLUME, pending_large=replace(PENDING, node_id="h2")))
    assert bool(plan_backups(view, NOW, SURVEYED).starts) is begins


def test_a_new_swarm_has_large_backups_and_no_other_client_changes_that() -> None:
    assert first_cluster_spec({}).pyswarm.large_backups is LargeBackups.ON
    for setting in LargeBackups:
        present = cluster(setting).spec
        assert cluster_spec({}, present) == cluster_spec(swarm_spec(present), present) == present
        assert cluster_spec({"Pyswarm": {"LargeBackups": setting.value}}, cluster().spec) == present


STORED: list[entry.Stored] = [
    *(
        Cluster(id="c", spec=ClusterSpec(pyswarm=ClusterExtras(large_backups=setting, large_data_bytes=5)))
        for setting in LargeBackups
    ),
    Volume(id="v", pending_large=PendingLargeData(size_bytes=3, busy_bytes=2, node_id="n", node_free_bytes=1)),
    Node(id="n", description=NodeDescription(volume_space=VolumeSpace(disk_bytes=2, reserve_bytes=1))),
    Operation(id="o", spec=OperationSpec(is_large=True)),
    replace(BACKUP, bytes_per_s=7),
]


def test_the_encodings_have_not_changed() -> None:
    for stored, line in zip(STORED, GOLDEN.read_text().split(), strict=True):
        assert entry.decode_object(entry.kind_of(stored), msgspec.Raw(bytes.fromhex(line))) == stored
