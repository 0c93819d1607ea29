"""The agent's task database: durable, and replaceable when it is damaged."""

import asyncio
import os
import signal
import sqlite3
import subprocess
import sys
import textwrap
from contextlib import closing
from pathlib import Path
from unittest import mock

import msgspec
import pytest
from support.agents import a_network, a_task

from pyswarm.agent.tasks.db import (
    Change,
    DropNetwork,
    DropTask,
    PutNetwork,
    PutTask,
    TaskDB,
    TaskJournal,
    TaskRecord,
)
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import NetworkTransport, RegistryAuth, TaskState, TaskStatus


def record(state: TaskState = TaskState.ASSIGNED) -> TaskRecord:
    return TaskRecord(task=a_task("n" * 25), status=TaskStatus(state=state))


def test_tasks_and_networks_are_read_as_they_were_written(tmp_path: Path) -> None:
    db = TaskDB(tmp_path / "agent" / "tasks.db")
    assert db.open().records == ()
    one, two, network, other = record(), record(TaskState.RUNNING), a_network(), a_network("other")
    db.write([PutTask(one), PutTask(two), PutNetwork(network), PutNetwork(other)])
    one = msgspec.structs.replace(one, status=TaskStatus(state=TaskState.FAILED, err="why"), reported=True)
    db.write([PutTask(one), DropTask(two.task.id), DropNetwork(other.id)])
    db.close()
    contents = TaskDB(tmp_path / "agent" / "tasks.db").open()
    assert contents.records == (one,)
    assert contents.networks == (network,)


def test_registry_credentials_are_not_written_to_disk(tmp_path: Path) -> None:
    db = TaskDB(tmp_path / "tasks.db")
    db.open()
    kept = record()
    task = msgspec.structs.replace(kept.task, pull_auth=RegistryAuth(value="c2VjcmV0"))
    db.write([PutTask(msgspec.structs.replace(kept, task=task))])
    db.close()
    assert TaskDB(tmp_path / "tasks.db").open().records == (kept,)
    assert all(b"c2VjcmV0" not in path.read_bytes() for path in tmp_path.iterdir())


def test_a_transaction_that_fails_writes_nothing(tmp_path: Path) -> None:
    db = TaskDB(tmp_path / "tasks.db")
    db.open()
    with pytest.raises(AttributeError):
        db.write([PutTask(record()), PutTask(None)])  # type: ignore[arg-type]
    db.write([PutTask(kept := record())])
    db.close()
    assert TaskDB(tmp_path / "tasks.db").open().records == (kept,)


@pytest.mark.parametrize("damage", ["garbage", "pages", "row", "version"])
def test_a_damaged_file_is_moved_aside(tmp_path: Path, damage: str) -> None:
    path = tmp_path / "tasks.db"
    db = TaskDB(path)
    db.open()
    db.write([PutTask(record()) for _ in range(200)])
    db.close()
    match damage:
        case "garbage":
            path.write_bytes(b"not a database at all" * 1000)
        case "pages":
            content = bytearray(path.read_bytes())
            content[4096:40960] = os.urandom(36864)
            path.write_bytes(content)
        case "row":
            with sqlite3.connect(path) as raw:
                raw.execute("UPDATE tasks SET task = x'c1'")
        case "version":
            with sqlite3.connect(path) as raw:
                raw.execute("PRAGMA user_version=99")
    db = TaskDB(path)
    assert db.open().records == ()
    assert (tmp_path / "tasks.db.damaged-1").exists()
    db.write([PutTask(kept := record())])
    db.close()
    assert TaskDB(path).open().records == (kept,)


def test_a_file_that_cannot_be_opened_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "tasks.db").mkdir()
    with pytest.raises(FailedPrecondition, match="cannot open the task database"):
        TaskDB(tmp_path / "tasks.db").open()
    assert (tmp_path / "tasks.db").is_dir()


_WRITER = textwrap.dedent(
    """
    import sys
    from pathlib import Path
    from support.agents import a_task
    from pyswarm.agent.tasks.db import PutTask, TaskDB, TaskRecord

    db = TaskDB(Path(sys.argv[1]))
    db.open()
    while True:
        tasks = [a_task("n" * 25, slot=slot) for slot in (1, 2, 3)]
        db.write([PutTask(TaskRecord(task=task, status=task.status)) for task in tasks])
        print(*(task.id for task in tasks), flush=True)
    """
)


def test_kill_9_loses_nothing_acknowledged(tmp_path: Path) -> None:
    path = tmp_path / "tasks.db"
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).resolve().parents[3])}
    writer = subprocess.Popen(
        [sys.executable, "-c", _WRITER, str(path)], stdout=subprocess.PIPE, text=True, env=environment
    )
    assert writer.stdout is not None
    acknowledged = [writer.stdout.readline().split() for _ in range(20)]
    os.kill(writer.pid, signal.SIGKILL)
    acknowledged += [
        line.split() for line in writer.stdout.read().splitlines(keepends=True) if line.endswith("\n")
    ]
    writer.wait(10)
    found = {held.task.id for held in TaskDB(path).open().records}
    assert {task_id for batch in acknowledged for task_id in batch} <= found
    assert len(found) % 3 == 0, "a transaction was torn"
    assert not list(tmp_path.glob("*.damaged-*"))


async def test_the_journal_writes_in_order_and_writes_the_rest_when_it_closes(tmp_path: Path) -> None:
    tasks = TaskGroupOwner("test")
    journal = TaskJournal(TaskDB(tmp_path / "tasks.db"), SystemClock(), tasks)
    await journal.open()
    held = record()
    marks = [
        journal.save(PutTask(msgspec.structs.replace(held, status=TaskStatus(state=state))))
        for state in (TaskState.ACCEPTED, TaskState.PREPARING, TaskState.READY)
    ]
    await journal.durable(marks[-1])
    with sqlite3.connect(tmp_path / "tasks.db") as raw:
        (status,) = raw.execute("SELECT status FROM tasks").fetchone()
    assert msgspec.msgpack.decode(status, type=TaskStatus).state is TaskState.READY
    journal.save(PutTask(last := msgspec.structs.replace(held, reported=True)))
    await tasks.stop()
    await journal.close()
    assert TaskDB(tmp_path / "tasks.db").open().records == (last,)


class FullDisk(TaskDB):
    """Fails to write until there is space."""

    full = True

    def write(self, changes: list[Change]) -> None:  # type: ignore[override]
        if self.full:
            raise sqlite3.OperationalError("database or disk is full")
        super().write(changes)


async def test_a_write_to_a_full_disk_waits_until_there_is_space(tmp_path: Path) -> None:
    class ShortTimeout(SystemClock):
        async def sleep(self, delay_s: float) -> None:
            await asyncio.sleep(0.001)

    tasks = TaskGroupOwner("test")
    db = FullDisk(tmp_path / "tasks.db")
    journal = TaskJournal(db, ShortTimeout(), tasks)
    await journal.open()
    waiting = asyncio.ensure_future(journal.durable(journal.save(PutTask(record()))))
    done, _ = await asyncio.wait([waiting], timeout=0.05)
    assert not done
    db.full = False
    await asyncio.wait_for(waiting, 5)
    await tasks.stop()
    await journal.close()


def test_the_prefix_of_an_encrypted_network_of_release_0_9_is_skipped(tmp_path: Path) -> None:
    network = msgspec.structs.replace(a_network(), transport=NetworkTransport.ENCRYPTED)
    with closing(TaskDB(tmp_path / "tasks.db")) as db:
        db.open()
    with closing(sqlite3.connect(tmp_path / "tasks.db")) as connection, connection:
        stored = b"encrypted:" + msgspec.msgpack.encode(network)
        connection.execute("INSERT INTO networks VALUES (?, ?)", (network.id, stored))
    with closing(TaskDB(tmp_path / "tasks.db")) as db:
        assert db.open().networks == (network,)


@pytest.mark.usefixtures("failures")
async def test_no_change_is_lost_to_an_unexpected_error_of_the_journal(tmp_path: Path) -> None:
    tasks, db, stored = TaskGroupOwner("test"), TaskDB(tmp_path / "tasks.db"), record()
    journal = TaskJournal(db, SystemClock(), tasks)
    await journal.open()
    with mock.patch.object(db, "write", side_effect=RuntimeError("can't start new thread")):
        mark = journal.save(PutTask(stored))
        await asyncio.wait_for(journal.durable_or_failing(mark), 5)
        assert "RuntimeError" in journal.error
    await asyncio.wait_for(journal.durable(mark), 5)
    await tasks.stop()
    await journal.close()
    with closing(TaskDB(tmp_path / "tasks.db")) as reopened:
        assert reopened.open().records == (stored,)
