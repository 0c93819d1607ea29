"""What is verified when, and what follows from damage."""

from datetime import datetime, timedelta

import msgspec
import pytest
from support.state_objects import add
from support.store import local_store

from pyswarm.common.backupstores.keys import new_recovery_key
from pyswarm.common.causes import ErrorCause
from pyswarm.common.runtime.clock import SystemClock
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
from pyswarm.common.types.backup import Backup, CheckOrder, Snapshot
from pyswarm.common.types.backup_store import BackupStores, Repository
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.monitoring.status.damage import damage_problems
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.verifying import damage, verify
from pyswarm.manager.volume_data.operations import steps

REPOSITORY = Repository(store="offsite", volume_id="u")


def after(**delta: float) -> datetime:
    return timestamp(SystemClock().now()) + timedelta(**delta)


async def swarm() -> Store:
    """With the backups ``a`` and ``b``, which have a GiB together."""
    store, _ = local_store(SystemClock())
    description = NodeDescription(hostname="h1")
    await add(
        store,
        Cluster(id="c", backup_stores=BackupStores(recovery_key=new_recovery_key())),
        Node(id="h1", description=description, status=NodeStatus(state=NodeState.READY)),
    )
    await add(store, Volume(id=volume_id("h1", "data"), spec=VolumeSpec(name="data"), node_id="h1", uid="u"))
    for name in "ab":
        snapshot = Snapshot(id=name * 64, size_bytes=2**29, added_bytes=2**29)
        await add(store, Backup(id=name, snapshot=snapshot, repository=REPOSITORY, started_at=after()))
    return store


async def finish(store: Store, op: Operation, finding: bytes) -> steps.Order:
    op = store.view.operations.find(op.id)
    step = verify.next_step(store.view, op)
    assert isinstance(step, steps.Run)
    await store.update(lambda tx: tx.update(step.then(tx, [finding])))
    return step.orders[0]


async def begin_due(store: Store, now: datetime) -> Operation:
    due = damage.due_check(store.view, now)
    assert due is not None
    return await store.update(lambda tx: verify.begin_in_background(tx, due, "h1"))


async def check(store: Store, now: datetime, finding: bytes = b"") -> CheckOrder:
    op = await begin_due(store, now)
    assert damage.due_check(store.view, now) is None
    return msgspec.msgpack.decode((await finish(store, op, finding)).body, type=CheckOrder)


def good(store: Store) -> list[str]:
    return [backup.id for backup in records.existing(store.view, records.listed(store.view))]


async def test_one_part_is_read_a_day_until_all_were() -> None:
    store = await swarm()
    assert damage.due_check(store.view, after(minutes=9)) is None
    orders = [await check(store, after(minutes=11))]
    assert damage.due_check(store.view, after(hours=23)) is None
    orders += [await check(store, after(hours=25)) for _ in range(4)]
    assert [(order.part, order.parts) for order in orders] == [(1, 4), (2, 4), (3, 4), (4, 4), (1, 4)]
    assert good(store) == ["a", "b"]
    assert list(damage_problems(store.view)) == []


@pytest.mark.parametrize(("size_gib", "parts"), [(3, 16), (0, 8)], ids=["grown", "emptied"])
async def test_the_parts_cover_what_expired_backups_have_added(size_gib: int, parts: int) -> None:
    store = await swarm()
    snapshot = Snapshot(id="c" * 64, size_bytes=size_gib * 2**30, added_bytes=2**20)
    await add(store, Backup(id="c", snapshot=snapshot, repository=REPOSITORY, started_at=after()))
    assert (await check(store, after(minutes=11))).parts == parts


async def test_damage_ends_a_repository_and_each_backup_in_it_is_read() -> None:
    store = await swarm()
    assert records.writable(store.view, REPOSITORY) == REPOSITORY
    await check(store, after(hours=1), b"repository contains errors")
    assert good(store) == []
    assert records.writable(store.view, REPOSITORY).directory == "u.1"
    assert records.writable(store.view, Repository(node_id="h1", volume_id="u")).directory == "u"

    read = [await check(store, after(), finding) for finding in (b"ciphertext verification failed", b"")]
    assert [order.snapshot and order.snapshot.id[0] for order in read] == ["b", "a"]
    assert good(store) == ["a"]
    assert damage.due_check(store.view, after(days=31)) is None
    (problem,) = damage_problems(store.view)
    assert problem.cause == "Some backups in offsite cannot be relied on: 1 damaged. The newest good backup is a."
    assert problem.commands == ("pyswarm volume backup h1/data", "pyswarm backup rm b")

    await store.update(lambda tx: tx.delete(tx.view.backups.find("b")))
    assert list(damage_problems(store.view)) == []
    assert records.writable(store.view, REPOSITORY).directory == "u.1"


async def test_a_verification_that_was_asked_for_fails_on_damage() -> None:
    store = await swarm()
    op = await store.update(lambda tx: verify.begin(tx, tx.view.backups.find("a"), "h1"))
    await finish(store, op, b"ciphertext\nverification failed")
    assert store.view.operations.find(op.id).error.startswith("the backup is damaged")
    assert [backup.state.value for backup in records.listed(store.view)] == ["damaged", "suspect"]


async def test_a_check_that_fails_marks_nothing_and_is_reported() -> None:
    store = await swarm()
    op = await begin_due(store, after(hours=1))

    def fail(tx: Transaction) -> None:
        tx.update(steps.cleaned_up(steps.aborted(tx.view.operations.find(op.id), "the store refuses the S3 key")))

    await store.update(fail)
    assert good(store) == ["a", "b"]
    assert [problem.cause for problem in damage_problems(store.view)] == ["The store refuses the S3 key."]
    assert damage.due_check(store.view, after(minutes=59)) is None
    await check(store, after(minutes=61))
    assert list(damage_problems(store.view)) == []


@pytest.mark.parametrize(("cause", "doubted"), [(ErrorCause.DAMAGE, "b"), (ErrorCause.NO_ROOM, None)])
async def test_a_backup_that_fails_on_damage_has_the_newest_one_read(
    cause: ErrorCause, doubted: str | None
) -> None:
    store, spec = await swarm(), OperationSpec(kind=records.BACKUP)
    op = Operation(id="op", spec=spec, data=msgspec.msgpack.encode(records.RepositoryUser(repository=REPOSITORY)))
    found = damage.doubted_by(store.view, steps.aborted(op, "h1: restic has failed", [cause]))
    due = damage.due_check(store.view, after(), {found.id} if found else ())
    assert (due and (due.backup.id, due.parts)) == (doubted and (doubted, 0))
