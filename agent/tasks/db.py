"""The agent's database of its tasks and networks, which outlasts a restart. A new task is stored before the agent
acts on it, unless writes are failing.

The database is SQLite with a write-ahead log, and each transaction is flushed. A damaged file is moved aside: the
leader sends all of this node's tasks and networks again, and the agent finds their containers in the engine. On a
full disk the file is only read, and changes are kept in memory until there is space.
"""

import asyncio
import os
import sqlite3
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path

import msgspec

from pyswarm.common.compatibility import old_causes
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.nodes.disk_error import disk_error
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import describe
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.threads import ThreadPool
from pyswarm.common.system import strict_path
from pyswarm.common.types import Network, RegistryAuth, Task, TaskStatus

log = get_logger("agent")

SCHEMA_VERSION = 1
#: The time after which a write that has not returned counts as failing.
WRITE_LIMIT_S = 15.0
_RETRY_S = 1.0
_FULL_BELOW_BYTES = 1024 * 1024
#: Releases 0.3 to 0.9 have stored each encrypted network with this prefix.
_ENCRYPTED = b"encrypted:"
_SCHEMA = """
CREATE TABLE IF NOT EXISTS tasks (
  id TEXT PRIMARY KEY, task BLOB NOT NULL, status BLOB NOT NULL, reported INTEGER NOT NULL
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS networks (id TEXT PRIMARY KEY, network BLOB NOT NULL) WITHOUT ROWID;
"""


class TaskRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The stored record of a task: the task as it was assigned, and its last known status. ``reported`` means that
    the status came from the leader, so that it need not be sent to the leader after a restart of the agent.
    """

    task: Task
    status: TaskStatus
    reported: bool = False


class PutTask(msgspec.Struct, frozen=True):
    """A change to the database that inserts or replaces a task's record."""

    record: TaskRecord


class DropTask(msgspec.Struct, frozen=True):
    """A change to the database that deletes a task's record."""

    task_id: str


class PutNetwork(msgspec.Struct, frozen=True):
    """A change to the database that inserts or replaces a network."""

    network: Network


class DropNetwork(msgspec.Struct, frozen=True):
    """A change to the database that deletes a network."""

    network_id: str


Change = PutTask | DropTask | PutNetwork | DropNetwork


class DatabaseContents(msgspec.Struct, frozen=True):
    """All task records and networks that the database holds."""

    records: tuple[TaskRecord, ...] = ()
    networks: tuple[Network, ...] = ()


class TaskDB:
    """Reads and writes the SQLite file with this node's tasks and networks. Its methods block, and only one thread
    may use it at a time.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._connection: sqlite3.Connection | None = None
        #: Whether the file could only be read. Each ``write`` then tries to open it for writing.
        self.is_read_only = False

    def open(self) -> DatabaseContents:
        """Opens the database, and returns all its tasks and networks. A file that is damaged or has an unknown
        schema version is moved aside and replaced with an empty database.
        """
        try:
            return self._open_or_read()
        except sqlite3.OperationalError as exc:
            raise FailedPrecondition(f"cannot open the task database {self.path}: {exc}") from exc
        except (sqlite3.DatabaseError, msgspec.DecodeError, UnicodeDecodeError) as exc:
            self.close()
            aside = self._move_aside()
            log.error("the task database is corrupt; moving it aside", moved_to=str(aside), reason=str(exc))
            return self._open_or_read()

    def _open_or_read(self) -> DatabaseContents:
        """Opens the database for writing, and returns its contents. If it cannot be written, as on a full disk, it
        is only read.
        """
        try:
            return _contents(self._connect())
        except (sqlite3.OperationalError, OSError):
            self.close()
        contents = self._read_without_writing()
        self.is_read_only = True
        return contents

    def _connect(self) -> sqlite3.Connection:
        self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        connection = sqlite3.connect(self.path, isolation_level=None, check_same_thread=False)
        self._connection = connection
        connection.execute("PRAGMA journal_mode=WAL")
        connection.execute("PRAGMA synchronous=FULL")
        _check(connection)
        connection.executescript(_SCHEMA)
        connection.execute(f"PRAGMA user_version={SCHEMA_VERSION}")
        return connection

    def _read_without_writing(self) -> DatabaseContents:
        """Returns the contents of the database without creating any file, so that it can be read on a full disk.

        Even for reading, SQLite normally creates a log and an index of the log. An exclusive connection needs no
        index file. An immutable connection needs neither file, but would miss the changes in a log that a killed
        agent has left.
        """
        if not strict_path.exists(self.path):
            return DatabaseContents()
        has_log = strict_path.exists(self.path.with_name(f"{self.path.name}-wal"))
        uri = self.path.absolute().as_uri() + ("" if has_log else "?immutable=1")
        with closing(sqlite3.connect(uri, uri=True)) as connection:
            connection.execute("PRAGMA locking_mode=EXCLUSIVE")
            return _contents(connection) if _check(connection) else DatabaseContents()

    def explain(self, error: Exception) -> str:
        """Returns a message that says why a write has failed. It checks for a full disk itself, because SQLite
        then often says no more than "disk I/O error".
        """
        with suppress(OSError):
            disk = os.statvfs(strict_path.nearest_existing(self.path.parent))
            if disk.f_bavail * disk.f_frsize < _FULL_BELOW_BYTES or (disk.f_files and not disk.f_favail):
                return f"the file system of {self.path.parent} is full"
        return f"{self.path}: {error}"

    def _move_aside(self) -> Path:
        number = 1
        while strict_path.exists(aside := self.path.with_name(f"{self.path.name}.damaged-{number}")):
            number += 1
        self.path.rename(aside)
        for suffix in ("-wal", "-shm"):
            self.path.with_name(self.path.name + suffix).unlink(missing_ok=True)
        return aside

    def write(self, changes: Sequence[Change]) -> None:
        """Writes all changes or none; they are on disk when this returns."""
        if self.is_read_only:
            self.close()
            self._connect()
            self.is_read_only = False
        connection = self._connection
        if connection is None:
            raise sqlite3.ProgrammingError("the task database is closed")
        if connection.in_transaction:  # The rollback of the last write has failed.
            connection.execute("ROLLBACK")
        connection.execute("BEGIN IMMEDIATE")
        try:
            for change in changes:
                _apply(connection, change)
            connection.execute("COMMIT")
        except BaseException:
            if connection.in_transaction:  # SQLite rolls back by itself after some errors
                connection.execute("ROLLBACK")
            raise

    def close(self) -> None:
        """Closes the file."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None


def _check(connection: sqlite3.Connection) -> bool:
    """Checks the database's integrity and schema version, and returns whether it has its tables. Raises
    DatabaseError if it is damaged or its version is unknown.
    """
    (version,) = connection.execute("PRAGMA user_version").fetchone()
    if version not in (0, SCHEMA_VERSION):
        raise sqlite3.DatabaseError(f"schema version {version} is not known")
    (verdict,) = connection.execute("PRAGMA quick_check(1)").fetchone()
    if verdict != "ok":
        raise sqlite3.DatabaseError(verdict)
    return bool(version)


def _contents(connection: sqlite3.Connection) -> DatabaseContents:
    records = tuple(
        TaskRecord(
            task=msgspec.msgpack.decode(task, type=Task),
            status=msgspec.msgpack.decode(status, type=TaskStatus),
            reported=bool(reported),
        )
        for task, status, reported in connection.execute("SELECT task, status, reported FROM tasks")
    )
    networks = tuple(
        msgspec.msgpack.decode(network.removeprefix(_ENCRYPTED), type=Network)
        for (network,) in connection.execute("SELECT network FROM networks")
    )
    return DatabaseContents(records, networks)


def _with_causes(record: TaskRecord) -> TaskRecord:
    task, status = old_causes.of_task(record.task), old_causes.of_status(record.status)
    return msgspec.structs.replace(record, task=task, status=status)


def _without_credentials(task: Task) -> Task:
    """Returns the task without its registry credentials, which the task database must not hold. The leader sends
    them again while the task may still have to pull its image.
    """
    return msgspec.structs.replace(task, pull_auth=RegistryAuth()) if task.pull_auth.value else task


def _apply(connection: sqlite3.Connection, change: Change) -> None:
    match change:
        case PutTask(record):
            connection.execute(
                "INSERT OR REPLACE INTO tasks VALUES (?, ?, ?, ?)",
                (
                    record.task.id,
                    msgspec.msgpack.encode(_without_credentials(record.task)),
                    msgspec.msgpack.encode(record.status),
                    int(record.reported),
                ),
            )
        case DropTask(task_id):
            connection.execute("DELETE FROM tasks WHERE id = ?", (task_id,))
        case PutNetwork(network):
            connection.execute(
                "INSERT OR REPLACE INTO networks VALUES (?, ?)", (network.id, msgspec.msgpack.encode(network))
            )
        case DropNetwork(network_id):
            connection.execute("DELETE FROM networks WHERE id = ?", (network_id,))


def hanging_write_error(path: Path) -> str:
    """Returns the error that a node reports while a write to ``path`` takes longer than ``WRITE_LIMIT_S``."""
    return disk_error(f"a write to {path} has hung for over {WRITE_LIMIT_S:g} s")


class TaskJournal:
    """Queues changes to the task database from the event loop, and writes them in order and in batches in its own
    thread. A failed write is retried, and a write that hangs counts as failing until it returns.

    ``error`` says why changes cannot be written at the moment, or is empty. ``on_error`` is called when ``error``
    changes.
    """

    def __init__(
        self, db: TaskDB, clock: Clock, tasks: TaskGroupOwner, on_error: Callable[[], None] = lambda: None
    ) -> None:
        self.error = ""
        self._on_error = on_error
        self._db = db
        self._clock = clock
        self._tasks = tasks
        self._executor = ThreadPool(max_workers=1, thread_name_prefix="agent-db")
        self._queue: list[Change] = []
        self._queued = 0
        self._written = 0
        self._progress = asyncio.Condition()
        self._work = asyncio.Event()

    async def open(self) -> DatabaseContents:
        """Opens the task database, starts the background writer, and returns the tasks and networks that were
        stored before the agent's restart. Texts that an earlier release has stored get their causes.
        """
        contents = await asyncio.get_running_loop().run_in_executor(self._executor, self._db.open)
        self._tasks.keep(self._run, "journal")
        return DatabaseContents(tuple(map(_with_causes, contents.records)), contents.networks)

    def save(self, *changes: Change) -> int:
        """Queues changes to the task database for writing. Returns the number of all changes queued so far, which
        can be passed to ``durable`` to wait until they are on disk.

        Raises for a status that cannot be encoded, which in the queue would hold up the changes of all tasks.
        """
        for change in changes:
            if isinstance(change, PutTask):
                msgspec.msgpack.encode(change.record.status)
        self._queue.extend(changes)
        self._queued += len(changes)
        self._work.set()
        return self._queued

    async def durable(self, mark: int) -> None:
        """Waits until the first ``mark`` changes to the task database are on disk. ``mark`` is a number that
        ``save`` has returned.
        """
        async with self._progress:
            await self._progress.wait_for(lambda: self._written >= mark)

    async def durable_or_failing(self, mark: int) -> None:
        """Waits until the first ``mark`` changes to the task database are on disk, or until writes are failing.
        ``mark`` is a number that ``save`` has returned.
        """
        async with self._progress:
            await self._progress.wait_for(lambda: self._written >= mark or bool(self.error))

    async def _run(self) -> None:
        while True:
            if not self._queue and not self._db.is_read_only:
                self._work.clear()
                await self._work.wait()
                continue
            # The changes leave the queue only once they are written. Writing them twice does no harm.
            batch = list(self._queue)
            try:
                await self._write(batch)
            except (sqlite3.Error, OSError) as exc:
                await self._report(disk_error(self._db.explain(exc)))
                await self._clock.sleep(_RETRY_S)
            except Exception as exc:
                # Assignments must not wait for this write.
                await self._report(disk_error(describe(exc)[0]))
                raise
            else:
                del self._queue[: len(batch)]
                self._written += len(batch)
                await self._report("")

    async def _write(self, batch: Sequence[Change]) -> None:
        """Writes changes to the database, and reports an error while that takes longer than ``WRITE_LIMIT_S``."""
        writing = asyncio.get_running_loop().run_in_executor(self._executor, self._db.write, batch)
        try:
            await asyncio.wait([writing], timeout=WRITE_LIMIT_S)
            if not writing.done():
                await self._report(hanging_write_error(self._db.path))
            await writing
        finally:
            writing.cancel()

    async def _report(self, error: str) -> None:
        """Records the result of a write in ``self.error``, and wakes the callers that wait for writes. An empty
        ``error`` means success.
        """
        if error != self.error:
            self.error = error
            if error:
                log.error("cannot write the task database; trying again", reason=error)
            else:
                log.info("the task database can be written again")
            self._on_error()
        async with self._progress:
            self._progress.notify_all()

    async def close(self) -> None:
        """Makes one attempt to write the queued changes, and closes the database. The background writer must have
        been stopped before.
        """
        loop = asyncio.get_running_loop()
        batch, self._queue = self._queue, []
        try:
            if batch:
                await loop.run_in_executor(self._executor, self._db.write, batch)
        except (sqlite3.Error, OSError) as exc:
            log.error("the last changes to the task database are lost", reason=str(exc))
        await loop.run_in_executor(self._executor, self._db.close)
        self._executor.shutdown(wait=True)
