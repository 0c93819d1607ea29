"""Stores this host's saved logs, and deletes them when they expire or their disk is short of space.

Each log is a file with its task's ID as the name. The file has one line of JSON, which is the ``SavedLog``, and
then the log's frames with their times and details.
"""

import asyncio
import os
import shutil
import threading
from collections.abc import Callable, Iterable
from pathlib import Path

import msgspec

from pyswarm.agent.logs.saved.eviction import evicted, room_bytes
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.docker.log_frames import HEADER_BYTES
from pyswarm.common.nodes.disk_space import lacks_inodes
from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import make_directory_durably, write_durably
from pyswarm.common.types.saved_logs import SavedLog
from pyswarm.common.volumes.floor import kept_free_by_trash_bytes

log = get_logger("agent")

MAX_TOTAL_BYTES = 200 * 1024 * 1024
#: How often the logs' age and their disk are checked.
CHECK_INTERVAL_S = 5.0


class SavedLogs:
    """The saved logs of this host, in ``directory``. ``floor_bytes`` returns how many bytes must stay free on the
    disk of a directory.

    The methods that block are called in threads, and raise OSError.
    """

    def __init__(self, directory: Path, clock: Clock, floor_bytes: Callable[[Path], int]) -> None:
        self._directory = directory
        self._clock = clock
        self._floor_bytes = floor_bytes
        #: None until a leader has named the swarm's setting. No log expires before that.
        self._retention_s: int | None = None
        #: By task ID. Each change replaces the dictionary, so that readers need no lock.
        self._logs: dict[str, SavedLog] = {}
        self._is_loaded = False
        self._changing = threading.Lock()
        self._changed = asyncio.Event()

    def set_retention(self, retention_s: int) -> None:
        """Sets for how long logs are kept, which also applies to the present logs. 0 deletes them all."""
        self._retention_s = retention_s
        self._changed.set()

    @property
    def is_off(self) -> bool:
        """Whether the swarm keeps no logs."""
        return self._retention_s == 0

    def get(self, task_id: str) -> SavedLog | None:
        """Returns the record of a task's saved log. Until the directory has been read, it returns None."""
        return self._logs.get(task_id)

    async def all(self) -> dict[str, SavedLog]:
        """Returns the records of all saved logs by task ID. Raises OSError if the directory cannot be read."""
        if not self._is_loaded:
            await asyncio.to_thread(self._clean_up)
        return self._logs

    async def add(self, saved: SavedLog, frames: bytes) -> None:
        """Saves a log in place of any earlier log of its task, unless there is no room for it. Raises OSError."""
        await asyncio.to_thread(self._add, saved, frames)
        self._changed.set()

    def _add(self, saved: SavedLog, frames: bytes) -> None:
        with self._changing:
            self._load()
            if saved not in self._make_room(saved):
                make_directory_durably(self._directory)
                write_durably(self._directory / saved.task_id, msgspec.json.encode(saved) + b"\n" + frames)
                self._logs = self._logs | {saved.task_id: saved}

    def read(self, saved: SavedLog, offset: int, limit_bytes: int) -> bytes:
        """Returns the whole frames of a log from ``offset`` on that begin within ``limit_bytes``. It blocks."""
        with open(self._directory / saved.task_id, "rb") as file:
            file.seek(offset - saved.size_bytes, os.SEEK_END)
            parts, size = [], 0
            while size < limit_bytes and (header := file.read(HEADER_BYTES)):
                parts.append(header + file.read(min(int.from_bytes(header[4:], "big"), saved.size_bytes)))
                size += len(parts[-1])
            return b"".join(parts)

    async def run(self) -> None:
        """Deletes the logs that have expired or whose disk is short of space, until it is cancelled."""
        while True:
            self._changed.clear()
            await asyncio.to_thread(self._clean_up)
            await wait_at_most(self._changed, self._clock, CHECK_INTERVAL_S if self._logs else None)

    def _clean_up(self) -> None:
        with self._changing:
            self._load()
            if self._retention_s is not None:
                oldest_s = self._clock.now() - self._retention_s
                self._delete([saved for saved in self._logs.values() if self.is_off or saved.saved_s <= oldest_s])
            if self._logs:
                self._make_room(None)

    def _load(self) -> None:
        if self._is_loaded:
            return
        logs = {}
        for path in strict_path.children(self._directory):
            if (saved := _record_in(path)) is not None:
                logs[saved.task_id] = saved
            else:
                path.unlink()
        self._logs, self._is_loaded = logs, True

    def _make_room(self, new: SavedLog | None) -> list[SavedLog]:
        """Deletes logs until the rest and ``new`` fit. Returns the logs that it has given up, which may include
        ``new``.
        """
        logs = list((self._logs if new is None else self._logs | {new.task_id: new}).values())
        used_bytes = sum(map(room_bytes, logs))
        lacking_bytes = self._lacking_bytes() + (0 if new is None else new.size_bytes)
        given_up = evicted(logs, max(used_bytes - MAX_TOTAL_BYTES, lacking_bytes), new)
        if lacking_bytes > 0 and self._logs and given_up:
            log.warning("giving up saved logs, as their disk is short of space", logs=len(given_up))
        self._delete(given_up)
        return given_up

    def _lacking_bytes(self) -> int:
        """Returns how many bytes the logs have to give back to their disk, or a negative number if it has room."""
        directory = strict_path.nearest_existing(self._directory)
        disk, counts = shutil.disk_usage(directory), os.statvfs(directory)
        if lacks_inodes(counts.f_favail, counts.f_files):
            return disk.total
        # The trash waits before it gives way at this level, and everything else gives way at a lower level.
        return kept_free_by_trash_bytes(disk.total, self._floor_bytes(directory)) - disk.free

    def _delete(self, logs: Iterable[SavedLog]) -> None:
        if task_ids := {saved.task_id for saved in logs}:
            for task_id in task_ids:
                (self._directory / task_id).unlink(missing_ok=True)
            self._logs = {task_id: saved for task_id, saved in self._logs.items() if task_id not in task_ids}


def _record_in(path: Path) -> SavedLog | None:
    """Returns the record in a file, or None if the file is no whole saved log, as after a crash in its writing."""
    with open(path, "rb") as file:
        line = file.readline()
    try:
        saved = msgspec.json.decode(line, type=SavedLog)
    except UNREADABLE_DATA:
        return None
    return saved if path.name == saved.task_id and path.stat().st_size == len(line) + saved.size_bytes else None
