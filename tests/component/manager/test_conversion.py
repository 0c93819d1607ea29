"""A leader converts what earlier releases have stored, and its loops wait only for what they need."""

import asyncio
import subprocess
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.managers import eventually
from support.repository import ROOT
from support.shorthand_client import ShorthandClient
from support.state_objects import add
from support.store import local_store
from support.stored_data import PASSPHRASE
from support.virtual_clock import VirtualClock
from support.whole_manager import whole_manager

from pyswarm.agent.tasks.db import PutTask, TaskDB, TaskJournal, TaskRecord
from pyswarm.common.backups.swarm_file import decode_backup
from pyswarm.common.compatibility import old_causes, previous_release
from pyswarm.common.compatibility.old_causes import of_task
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.security.encrypted_backup import decrypt_backup
from pyswarm.common.types import Cluster, Node, Task, TaskState, TaskStatus, Volume, VolumeSpec
from pyswarm.common.types.copies import SetAside
from pyswarm.common.volumes.legacy_names import mark_in_name
from pyswarm.manager import conversion
from pyswarm.manager.consensus.state import MAX_CHANGES, Store
from pyswarm.manager.conversion import Conversion
from pyswarm.manager.resources.volume_records import volume_id

ARCHIVES = sorted((ROOT / "tests" / "golden").glob("release_*.tar.gz"))
PAUSED = TaskStatus(state=TaskState.RUNNING, message="paused")


def old_copy(name: str) -> Volume:
    return Volume(id=volume_id("n", name), node_id="n", spec=VolumeSpec(name=name), has_data=True)


def cluster_of(store: Store) -> Cluster:
    assert store.view.cluster is not None
    return store.view.cluster


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name)
async def test_the_backup_of_each_release_is_converted_once(archive: Path, tmp_path: Path) -> None:
    await asyncio.to_thread(subprocess.run, ["tar", "-x", "-C", tmp_path, "-f", archive], check=True)
    backup = decode_backup(decrypt_backup((tmp_path / "swarm.backup").read_bytes(), PASSPHRASE, "swarm.backup"))
    clock = VirtualClock()
    store, log = local_store(clock)
    store.restore(backup.state, backup.head.index)
    log.index = backup.head.index
    tasks, key = store.view.tasks.copy(), cluster_of(store).backup_stores.recovery_key

    await Conversion(store, clock).before_loops()
    assert cluster_of(store).has_marked_copies
    assert cluster_of(store).backup_stores.recovery_key.startswith(key or "PYSWARM-RECOVERY-")
    assert all(volume.provenance is not None for volume in store.view.volumes.values())
    assert store.view.format <= previous_release.FORMAT
    assert tasks
    for old in tasks.values():
        new = store.view.tasks.find(old.id)
        assert (new.spec, new.desired_state, new.updated_at) == (old.spec, old.desired_state, old.updated_at)
        assert replace(new.status, causes=old.status.causes) == old.status

    applied = store.view.applied
    await Conversion(store, clock).before_loops()
    assert store.view.applied == applied


async def test_a_swarms_only_manager_converts(tmp_path: Path) -> None:
    async with whole_manager(tmp_path) as manager:
        assert not manager.cluster.has_marked_copies
        client = ShorthandClient(manager.identity, manager.addr)

        async def is_converted() -> bool:
            return (await client.get_cluster()).has_marked_copies

        await eventually(is_converted, "the leader converts")
        await client.close()


async def test_more_tasks_than_fit_one_transaction_get_their_causes() -> None:
    clock = VirtualClock()
    store, _ = local_store(clock)
    tasks = [Task(id=f"t{number}", node_id="n", status=PAUSED) for number in range(MAX_CHANGES + 1)]
    await add(store, Cluster(id="c"), Node(id="n"), *tasks)
    await clock.advance(60)
    await Conversion(store, clock).before_loops()
    assert all(task.status.is_paused and task.updated_at == task.created_at for task in store.view.tasks.values())


async def test_the_loops_do_not_start_before_every_copy_has_its_mark(monkeypatch: pytest.MonkeyPatch) -> None:
    def failing(name: str) -> SetAside | None:
        raise ValueError(name)

    async def slowly(*args: Any, **options: Any) -> object:
        await asyncio.sleep(0.01)
        return await update(*args, **options)

    clock = VirtualClock()
    store, _ = local_store(clock)
    copy, update = old_copy("data-unsent"), store.update
    await add(store, Cluster(id="c"), Node(id="n"))
    await add(store, copy)
    converting = Conversion(store, clock)
    with monkeypatch.context() as patch:
        patch.setattr(conversion, "mark_in_name", failing)
        with pytest.raises(ValueError, match="data-unsent"):
            await converting.before_loops()
    assert not cluster_of(store).has_marked_copies

    monkeypatch.setattr(conversion, "WAIT_S", 0)
    monkeypatch.setattr(store, "update", slowly)
    await converting.before_loops()
    assert store.view.volumes.find(copy.id).set_aside == mark_in_name("data-unsent")
    assert cluster_of(store).has_marked_copies
    assert cluster_of(store).backup_stores.recovery_key


@pytest.mark.usefixtures("failures")
async def test_an_object_whose_causes_fail_holds_up_nothing_and_is_converted_later(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def failing(task: Task) -> Task:
        if task.id == "bad":
            raise ValueError(task.id)
        return of_task(task)

    clock = VirtualClock()
    store, _ = local_store(clock)
    await add(store, Cluster(id="c"), Node(id="n"))
    await add(store, *(Task(id=name, node_id="n", status=PAUSED) for name in ("bad", "good")))
    converting = Conversion(store, clock)
    with monkeypatch.context() as patch:
        patch.setattr(old_causes, "of_task", failing)
        await converting.before_loops()
    assert [store.view.tasks.find(name).status.is_paused for name in ("bad", "good")] == [False, True]

    running = asyncio.create_task(converting.run())
    await clock.advance(60)
    running.cancel()
    assert store.view.tasks.find("bad").status.is_paused


async def test_the_loops_do_not_wait_long_for_the_causes(monkeypatch: pytest.MonkeyPatch) -> None:
    async def stalled(*_args: object, **_options: object) -> None:
        await asyncio.Event().wait()

    clock = VirtualClock()
    store, _ = local_store(clock)
    await add(store, Cluster(id="c"), Node(id="n"))
    converting = Conversion(store, clock)
    await converting.before_loops()
    await add(store, Task(id="t", node_id="n", status=PAUSED))
    with monkeypatch.context() as patch:
        patch.setattr(conversion, "WAIT_S", 0.01)
        patch.setattr(store, "update", stalled)
        await asyncio.wait_for(converting.before_loops(), 5)
    assert not store.view.tasks.find("t").status.is_paused

    running = asyncio.create_task(converting.run())
    await clock.advance(1)
    running.cancel()
    assert store.view.tasks.find("t").status.is_paused


async def test_an_agent_adds_the_causes_when_it_opens_its_task_database(tmp_path: Path) -> None:
    db = TaskDB(tmp_path / "tasks.db")
    db.open()
    db.write([PutTask(TaskRecord(task=Task(id="t", status=PAUSED), status=PAUSED))])
    db.close()
    tasks = TaskGroupOwner("test")
    journal = TaskJournal(db, VirtualClock(), tasks)
    (record,) = (await journal.open()).records
    await tasks.stop()
    await journal.close()
    assert (record.status.is_paused, record.task.status.is_paused) == (True, True)
