"""When live files are compared with a backup, and what follows from a difference."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.state_objects import add
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.backupstores.keys import new_recovery_key
from pyswarm.common.backupstores.record_files import record_name
from pyswarm.common.types import (
    Cluster,
    Node,
    NodeDescription,
    NodeState,
    NodeStatus,
    Volume,
    VolumeSpec,
    timestamp,
)
from pyswarm.common.types.backup import (
    Backup,
    BackupSpec,
    BackupState,
    CompareOrder,
    CompareResult,
    Mismatch,
    Snapshot,
)
from pyswarm.common.types.backup_store import BackupStores, Repository
from pyswarm.common.types.operation import OperationSpec, OperationState
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.monitoring.status.comparisons import comparison_problems
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping import retention
from pyswarm.manager.volume_data.backups.making import create
from pyswarm.manager.volume_data.backups.restoring import restore
from pyswarm.manager.volume_data.backups.scheduling.due import plan_backups
from pyswarm.manager.volume_data.backups.verifying import compare, damage
from pyswarm.manager.volume_data.backups.verifying.verify_loop import VerificationLoop
from pyswarm.manager.volume_data.kinds import KINDS
from pyswarm.manager.volume_data.operations import steps

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "compared_backup_v8.hex"
AT, DAY_S = datetime(2026, 1, 2, tzinfo=UTC), 86400
HELD = Backup(id="b", snapshot=Snapshot(id="a" * 64), mismatch=Mismatch(paths=("db/1",), count=2, found_at=AT))
COMPARED = Volume(id="v", compared_at=AT, compared_parts=3)
FINDING = CompareResult(paths=("db/1",), count=3)


class ComparedSwarm:
    """A swarm with the volume ``data``, which keeps one backup of 512 MiB."""

    def __init__(self) -> None:
        self.clock = VirtualClock()
        self.store, _ = local_store(self.clock)

    @property
    def now(self) -> datetime:
        return timestamp(self.clock.now())

    async def create(self, size_bytes: int = 0) -> "ComparedSwarm":
        description = NodeDescription(hostname="h1")
        settings = VolumeSettings(backup_every_s=3600, backup_keep="1", size_bytes=size_bytes)
        volume = Volume(id=volume_id("h1", "data"), spec=VolumeSpec(name="data"), node_id="h1", uid="u")
        await add(
            self.store,
            Cluster(id="c", backup_stores=BackupStores(recovery_key=new_recovery_key())),
            Node(id="h1", description=description, status=NodeStatus(state=NodeState.READY)),
        )
        await add(self.store, replace(volume, has_data=True, settings=settings))
        await self.back_up("a")
        return self

    async def back_up(self, name: str) -> None:
        backup = Backup(
            id=name,
            snapshot=Snapshot(id=name * 64, size_bytes=2**29),
            spec=BackupSpec(name="data", hostname="h1"),
            repository=Repository(store="offsite", volume_id="u"),
            started_at=self.now,
            is_scheduled=True,
            is_default=True,
            fingerprint="f",
        )
        await add(self.store, backup)
        await self.clock.advance(10 * DAY_S)

    async def finish(self, result: CompareResult | None) -> bytes:
        """Ends the running operation's step with a node's result, and returns the order for that node."""
        (op,) = steps.unfinished(self.store.view)
        step = KINDS[op.spec.kind].next_step(self.store.view, op)
        assert isinstance(step, steps.Run)
        await self.store.update(lambda tx: tx.update(step.then(tx, [msgspec.msgpack.encode(result)])))
        return step.orders[0].body

    async def compare(self, result: CompareResult) -> CompareOrder:
        await self.store.update(compare.begin_due)
        assert damage.due_check(self.store.view, self.now) is None
        return msgspec.msgpack.decode(await self.finish(result), type=CompareOrder)


async def test_each_day_compares_another_part_with_the_newest_backup() -> None:
    swarm, orders = await ComparedSwarm().create(), []
    await swarm.back_up("b")
    for _ in range(3):
        orders.append(await swarm.compare(CompareResult()))
        assert compare.due_comparison(swarm.store.view, swarm.now + timedelta(hours=23)) is None
        await swarm.clock.advance(DAY_S + 1)
    assert [(order.snapshot_id[0], order.part) for order in orders] == [("b", 0), ("b", 1), ("b", 0)]
    assert swarm.store.view.backups.find("b").fingerprint


@pytest.mark.parametrize(
    ("compared_days_ago", "state", "expected"),
    [
        (5, BackupState.GOOD, records.COMPARE),
        (2, BackupState.GOOD, records.VERIFY),
        (5, BackupState.SUSPECT, records.VERIFY),
    ],
)
async def test_the_longest_overdue_goes_first_unless_a_backup_is_suspect(
    compared_days_ago: int, state: BackupState, expected: str
) -> None:
    swarm = await ComparedSwarm().create()
    await swarm.back_up("b")
    store, volume = swarm.store, swarm.store.view.volumes.find(volume_id("h1", "data"))
    checked = replace(store.view.backups.find("a"), state=state, checked_at=swarm.now - timedelta(days=3))
    await store.update(lambda tx: tx.update(checked))
    await store.update(
        lambda tx: tx.update(replace(volume, compared_at=swarm.now - timedelta(days=compared_days_ago)))
    )
    await VerificationLoop(store, swarm.clock, "h1").tick()
    assert [op.spec.kind for op in steps.unfinished(store.view)] == [expected]


async def test_a_comparison_that_fails_lets_a_verification_go_first() -> None:
    swarm = await ComparedSwarm().create()
    store = swarm.store
    checked = replace(store.view.backups.find("a"), checked_at=swarm.now - timedelta(days=3))
    await store.update(lambda tx: tx.update(checked))
    await store.update(compare.begin_due)
    (comparison,) = steps.unfinished(store.view)
    await store.update(lambda tx: tx.update(replace(comparison, state=OperationState.FAILED)))
    await swarm.clock.advance(2 * damage.RETRY_AFTER.total_seconds())
    assert compare.due_comparison(store.view, swarm.now) is not None
    await VerificationLoop(store, swarm.clock, "h1").tick()
    assert [op.spec.kind for op in steps.unfinished(store.view)] == [records.VERIFY]


@pytest.mark.parametrize("size_bytes", [0, 2**30])
async def test_only_a_volume_that_can_be_unmounted_is_locked(size_bytes: int) -> None:
    swarm = await ComparedSwarm().create(size_bytes=size_bytes)
    await swarm.store.update(compare.begin_due)
    steps.require_idle(swarm.store.view, volume_id("h1", "data"))
    assert bool(steps.preemptible_on(swarm.store.view, volume_id("h1", "data"))) == bool(size_bytes)


async def test_a_backup_neither_waits_for_a_comparison_nor_ends_it() -> None:
    swarm = await ComparedSwarm().create(size_bytes=2**30)
    store, volume = swarm.store, swarm.store.view.volumes.find(volume_id("h1", "data"))
    due = plan_backups(store.view, swarm.now, {})
    assert due.starts or due.surveys
    await store.update(compare.begin_due)
    assert plan_backups(store.view, swarm.now, {}) == due
    backup = await store.update(lambda tx: create.begin(tx, volume, max_pause_s=1))
    assert [op.state for op in steps.unfinished(store.view)] == [OperationState.RUNNING] * 2

    await store.update(
        lambda tx: tx.update(
            replace(tx.view.operations.find(backup.id), spec=replace(backup.spec, is_preemptible=True))
        )
    )
    move = OperationSpec(kind="move", name="data", volumes=(volume.id,))
    await store.update(lambda tx: steps.begin(tx, move, move, "copying"))
    assert not steps.preemptible_on(store.view, volume.id)


async def test_a_change_causes_a_backup_but_no_warning() -> None:
    swarm = await ComparedSwarm().create()
    await swarm.compare(CompareResult(has_changed=True))
    assert not swarm.store.view.backups.find("a").fingerprint
    assert not list(comparison_problems(swarm.store.view))


async def test_a_backup_that_differs_is_kept_and_named_until_it_is_removed() -> None:
    swarm = await ComparedSwarm().create()
    store = swarm.store
    await swarm.compare(FINDING)
    assert not store.view.backups.find("a").fingerprint
    for name in "bcde":
        await swarm.back_up(name)
    assert retention.expired_backups(store.view)[0].id == "b"
    (problem,) = comparison_problems(store.view)
    assert problem.title.endswith("backup a")
    assert '"db/1" and at least 2 more' in problem.cause

    newest, node = store.view.backups.find("e"), store.view.nodes.find("h1")
    op = await store.update(lambda tx: restore.begin(tx, newest, VolumeSpec(name="new"), VolumeSettings(), node))
    await swarm.finish(None)
    assert '"db/1" and at least 2 more in data: backup a ' in store.view.operations.find(op.id).warnings[0]

    await store.update(lambda tx: tx.delete(tx.view.volumes.find(volume_id("h1", "data"))))
    assert {backup.id for backup in retention.after_removals(store.view, swarm.now, {"u"})} == set("bcde")
    await store.update(lambda tx: tx.update(records.dropped(tx.view.backups.find("a"))))
    assert not list(comparison_problems(store.view))


async def test_the_next_backup_is_held_if_the_compared_one_has_expired_meanwhile() -> None:
    swarm = await ComparedSwarm().create()
    await swarm.store.update(compare.begin_due)
    await swarm.back_up("b")
    await swarm.store.update(lambda tx: tx.update(records.dropped(tx.view.backups.find("a"))))
    await swarm.finish(FINDING)
    backup = swarm.store.view.backups.find("b")
    assert (backup.is_held, backup.fingerprint) == (True, "")


async def test_a_live_file_that_cannot_be_read_is_reported() -> None:
    swarm = await ComparedSwarm().create()
    await swarm.compare(CompareResult(error="a file cannot be read"))
    await swarm.store.update(lambda tx: tx.update(steps.cleaned_up(steps.unfinished(tx.view)[0])))
    assert [problem.cause for problem in comparison_problems(swarm.store.view)] == ["A file cannot be read."]


def test_a_held_backup_gets_a_new_record_in_its_store() -> None:
    key = new_recovery_key()
    assert record_name(key, HELD) != record_name(key, replace(HELD, mismatch=None))


def test_the_encodings_have_not_changed() -> None:
    backup, volume = (msgspec.Raw(bytes.fromhex(line)) for line in GOLDEN.read_text().split())
    assert (entry.decode_object("backup", backup), entry.decode_object("volume", volume)) == (HELD, COMPARED)
