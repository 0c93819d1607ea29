"""Keeps the data of deleted volumes for some time, and gives its disk space back when that is needed. The rules:

1. An entry is a directory with a record and the data. It lies in ``trash`` below a *home*, which is our directory
   on the data's file system. Whoever renames the directory out of ``trash`` has the entry.
2. An entry's age is the time for which the agent has run since the deletion. So no change of the host's clock
   makes an entry expire.
3. The oldest entries of a disk go first, when the disk is short of space or inodes and when a write needs room.
4. The entries count as free space.

Any thread may call the methods that are not coroutines.
"""

import asyncio
import os
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.agent.volumes.local.directories import used_bytes
from pyswarm.agent.volumes.local.marks import VolumeData, nearest_existing
from pyswarm.agent.volumes.local.space import kept_free_by_trash_bytes
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.nodes.disk_space import lacks_inodes
from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.durable import make_directory_durably, rename_durably, write_durably
from pyswarm.common.system.mount_table import containing_mount, read_mounts
from pyswarm.common.types import timestamp
from pyswarm.common.types.copies import DEFAULT_TRASH_S, TrashEntry, Undeletion

log = get_logger("volumes")

#: How often the entries' age and their disks are checked.
CHECK_INTERVAL_S = 2.0
#: How often the running time is saved. After a restart, entries are younger by at most this time.
SAVE_INTERVAL_S = 600.0


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """Describes data that is in the trash or in transit."""

    entry: TrashEntry
    is_sized: bool = False
    #: The trash's running time at the deletion.
    running_s: float = 0.0
    #: In transit: the directory from which the data was taken, if the engine still had to remove that volume.
    origin: str = ""
    #: In transit: the volume that the data becomes. None for the trash.
    destination: Undeletion | None = None
    #: Whether the data is a copy that is being set aside, and so must never reach the trash.
    is_set_aside: bool = False


class Parcel(NamedTuple):
    """A directory with a volume's data and its record."""

    directory: Path
    record: Record

    @property
    def home(self) -> Path:
        """Our directory on the file system that has the parcel."""
        return self.directory.parent.parent

    @property
    def data(self) -> Path:
        """The directory that was the volume's data."""
        return self.directory / "data"

    def written(self, record: Record) -> "Parcel":
        """Writes ``record`` durably, and returns the parcel with it."""
        write_durably(self.directory / "record.json", msgspec.json.encode(record) + b"\n")
        return Parcel(self.directory, record)

    def moved(self, folder: str) -> "Parcel":
        """Renames the parcel into another folder of its home, and returns it at its new place."""
        make_directory_durably(self.home / folder)
        target = self.home / folder / self.directory.name
        rename_durably(self.directory, target)
        return Parcel(target, self.record)


def read_parcel(directory: Path) -> Parcel | None:
    """Returns the parcel in a directory, or None if its record cannot be read. Such data is left alone."""
    try:
        return Parcel(directory, msgspec.json.decode((directory / "record.json").read_bytes(), type=Record))
    except (OSError, *UNREADABLE_DATA) as exc:
        log.warning("a volume's data has no usable record, and stays", directory=str(directory), reason=str(exc))
        return None


class _Settings(msgspec.Struct, frozen=True, kw_only=True):
    retention_s: int = DEFAULT_TRASH_S
    running_s: float = 0.0


class Trash:
    """The trash of this host. Its settings are kept in ``directory``, which is also its first home.
    ``floor_bytes`` returns how many bytes must stay free on the disk of a directory.
    """

    def __init__(self, directory: Path, clock: Clock, floor_bytes: Callable[[Path], int]) -> None:
        self._file = directory / "trash.json"
        self._clock = clock
        self._floor_bytes = floor_bytes
        self._saved = _Settings()
        with suppress(OSError, *UNREADABLE_DATA):
            self._saved = msgspec.json.decode(self._file.read_bytes(), type=_Settings)
        self.retention_s = self._saved.retention_s
        self._offset_s = self._saved.running_s - clock.monotonic()
        self._parcels: dict[str, Parcel] = {}
        #: The entries that are being deleted. They count as free space until they are gone.
        self._discarded: dict[str, Parcel] = {}
        self._leftovers: list[Path] = []
        self._changing = threading.Lock()
        #: Held while entries are deleted, so that nobody deletes more for room that is on its way.
        self._emptying = threading.RLock()
        self._measuring = asyncio.Lock()
        self._changed = asyncio.Event()
        self.open(directory)

    def open(self, home: Path) -> None:
        """Reads the entries below a home."""
        found = [parcel for parcel in map(read_parcel, home.glob("trash/*")) if parcel is not None]
        with self._changing:
            self._parcels |= {parcel.record.entry.id: parcel for parcel in found}
            self._leftovers += home.glob("discarded/*")
        newest_s = max((parcel.record.running_s for parcel in found), default=0.0)
        self._offset_s = max(self._offset_s, newest_s - self._clock.monotonic())
        self._changed.set()

    # --- the setting ---

    def set_retention(self, retention_s: int) -> None:
        """Sets and saves for how long entries are kept, which also applies to the present entries. 0 turns the
        trash off and empties it. Call it on the event loop.
        """
        self.retention_s = retention_s
        if retention_s != self._saved.retention_s:
            self._save()
        self._changed.set()

    def _save(self) -> None:
        settings = _Settings(retention_s=self.retention_s, running_s=self._running_s())
        try:
            make_directory_durably(self._file.parent)
            write_durably(self._file, msgspec.json.encode(settings) + b"\n")
            self._saved = settings
        except OSError as exc:
            log.warning("the settings of the trash cannot be saved", reason=str(exc))

    def _running_s(self) -> float:
        return self._clock.monotonic() + self._offset_s

    def _left_s(self, parcel: Parcel) -> float:
        return self.retention_s - max(self._running_s() - parcel.record.running_s, 0.0)

    # --- entries ---

    def would_keep_s(self, data: VolumeData, home: Path) -> int:
        """Returns for how long the trash would keep the data. That is 0 if the data cannot be renamed into
        ``home``, or if its disk is so short of space that the entry would go at once.
        """
        if not self.retention_s or not data.can_move_into(home):
            return 0
        lacking_bytes = self._lacking_bytes(home)
        is_short = (lacking_bytes > 0 and lacking_bytes > self.held_bytes(home)) or _is_short_of_inodes(home)
        return 0 if is_short else self.retention_s

    def entries(self) -> list[TrashEntry]:
        """Returns the entries, the oldest first."""
        return [
            replace(parcel.record.entry, expires_at=timestamp(self._clock.now() + left_s))
            for parcel in self._oldest_first()
            if (left_s := self._left_s(parcel)) > 0
        ]

    def warning_at_leave(self) -> str:
        """Returns what the user has to know when this host leaves its swarm, or an empty string."""
        if not (directories := self._directories()):
            return ""
        places = " and ".join(map(str, directories))
        return f"deleted volumes stay in {places} until this host is in a swarm again, or you delete them there"

    def _directories(self) -> list[Path]:
        return sorted({parcel.directory.parent for parcel in self._oldest_first()})

    def add(self, parcel: Parcel) -> None:
        """Renames a parcel into the trash. Call it on the event loop."""
        record = parcel.record
        running_s = record.running_s or self._running_s()
        parcel = parcel.written(replace(record, running_s=running_s, origin="", destination=None))
        with self._changing:
            self._parcels[record.entry.id] = parcel.moved("trash")
        self._changed.set()

    def take(self, entry_id: str, folder: str) -> Parcel | None:
        """Renames an entry out of the trash, into another folder of its home. Returns None if it is missing."""
        with self._changing:
            if (parcel := self._parcels.get(entry_id)) is None:
                return None
            taken = parcel.moved(folder) if parcel.directory.exists() else None
            del self._parcels[entry_id]
            return taken

    def purge(self, entry_ids: Iterable[str]) -> None:
        """Deletes entries with their data, and ignores unknown IDs. It blocks until the data is gone."""
        with self._emptying:
            for entry_id in entry_ids:
                if (parcel := self.take(entry_id, "discarded")) is not None:
                    self._discarded[entry_id] = parcel
                    _delete_tree(parcel.directory)
                    del self._discarded[entry_id]
                    log.info("deleted a volume from the trash", volume=parcel.record.entry.name, id=entry_id)

    def _oldest_first(self) -> list[Parcel]:
        with self._changing:
            return sorted(self._parcels.values(), key=lambda parcel: parcel.record.running_s)

    # --- room ---

    def held_bytes(self, directory: Path) -> int:
        """Returns how many bytes the measured entries take on the disk that has ``directory``."""
        parcels = [*self._oldest_first(), *self._discarded.copy().values()]
        return sum(parcel.record.entry.disk_bytes for parcel in _on_disk_of(directory, parcels))

    def make_room(self, directory: Path, needed_bytes: int) -> None:
        """Deletes the oldest entries until ``needed_bytes`` can be written into ``directory`` without passing the
        floor. If the whole trash would not suffice, it deletes nothing. It blocks until the data is gone.
        """
        if self._is_in_the_way(directory, needed_bytes):
            with self._emptying:
                lacking_bytes = needed_bytes + self._floor_bytes(directory) - _free_bytes(directory)
                if lacking_bytes <= self.held_bytes(directory):
                    self._free(directory, lacking_bytes)

    async def give_way(self, directory: Path, needed_bytes: int) -> None:
        """Does what ``make_room`` does, without blocking, and after measuring the new entries."""
        if self._is_in_the_way(directory, needed_bytes):
            await self.measure()
            await asyncio.to_thread(self.make_room, directory, needed_bytes)

    def _is_in_the_way(self, directory: Path, needed_bytes: int) -> bool:
        if not self._parcels and not self._discarded:
            return False
        return needed_bytes + self._floor_bytes(directory) > _free_bytes(directory)

    def _free(self, directory: Path, lacking_bytes: int) -> None:
        # The entries' sizes count, and not the free space, because some file systems report that with a delay.
        for parcel in _on_disk_of(directory, self._oldest_first()):
            if lacking_bytes <= 0 or not parcel.record.entry.disk_bytes:
                return
            self.purge([parcel.record.entry.id])
            lacking_bytes -= parcel.record.entry.disk_bytes

    def _lacking_bytes(self, home: Path) -> int:
        disk = shutil.disk_usage(nearest_existing(home))
        return kept_free_by_trash_bytes(disk.total, self._floor_bytes(home)) - disk.free

    # --- upkeep ---

    async def run(self) -> None:
        """Measures new entries, and deletes those that have expired or whose disk is short of space, until it is
        cancelled.
        """
        while True:
            self._changed.clear()
            try:
                await self.check()
            except (OSError, PyswarmError) as exc:
                log.warning("the trash cannot be cleaned up", reason=str(exc))
            await wait_at_most(self._changed, self._clock, CHECK_INTERVAL_S if self._parcels else None)

    async def check(self) -> None:
        """Does the work of ``run`` once."""
        if self._parcels or self._leftovers:
            await self.measure()
            await asyncio.to_thread(self._clean_up)
            if self._running_s() > self._saved.running_s + SAVE_INTERVAL_S:
                self._save()

    async def measure(self) -> None:
        """Measures the disk space of the entries that are new."""
        async with self._measuring:
            for parcel in self._oldest_first():
                entry = parcel.record.entry
                if entry.disk_bytes:
                    continue
                entry = replace(entry, disk_bytes=max(await used_bytes(parcel.directory), 1))
                with self._changing:
                    if entry.id in self._parcels:
                        measured = self._parcels[entry.id] = parcel._replace(
                            record=replace(parcel.record, entry=entry)
                        )
                        with suppress(OSError):  # it is measured again after a restart
                            measured.written(measured.record)

    def _clean_up(self) -> None:
        with self._emptying:
            while self._leftovers:
                _delete_tree(self._leftovers.pop())
            self.purge([parcel.record.entry.id for parcel in self._oldest_first() if self._left_s(parcel) <= 0])
            for directory in self._directories():
                self._free(directory, self._lacking_bytes(directory))
                for parcel in _on_disk_of(directory, self._oldest_first()):
                    if not _is_short_of_inodes(directory):
                        break
                    self.purge([parcel.record.entry.id])


async def discard(directory: Path, home: Path) -> None:
    """Deletes a directory on the file system of ``home``. After a kill, the next daemon deletes the rest."""
    make_directory_durably(home / "discarded")
    discarded = home / "discarded" / new_id()
    rename_durably(directory, discarded)
    await asyncio.to_thread(_delete_tree, discarded)


def _delete_tree(directory: Path) -> None:
    # Unlike shutil.rmtree, rm copes with any depth and enters no other file system.
    done = subprocess.run(["rm", "-rf", "--one-file-system", "--", directory], capture_output=True, check=False)
    if done.returncode:
        reason = done.stderr.decode(errors="replace").partition("\n")[0]
        log.warning("deleted data stays on the disk", directory=str(directory), reason=reason)


def _free_bytes(directory: Path) -> int:
    return shutil.disk_usage(nearest_existing(directory)).free


def _is_short_of_inodes(directory: Path) -> bool:
    """Returns whether a disk has less than twice the inodes at which ``pyswarm status`` warns."""
    found = os.statvfs(nearest_existing(directory))
    return lacks_inodes(found.f_favail // 2, found.f_files)


def _on_disk_of(directory: Path, parcels: list[Parcel]) -> list[Parcel]:
    """Returns the parcels that lie on the file system of ``directory``. Unlike ``stat``, the table of mounts gives
    all subvolumes of a btrfs the same device.
    """
    if not parcels:
        return []
    mounts = read_mounts()
    devices = {
        path: containing_mount(os.path.realpath(path), mounts).device
        for path in {directory, *(parcel.home for parcel in parcels)}
    }
    return [parcel for parcel in parcels if devices[parcel.home] == devices[directory]]
