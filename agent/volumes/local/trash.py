"""Keeps the data of deleted volumes for some time, and gives its disk space back when that is needed. The rules:

1. An entry is a directory with a record and the data. It lies in ``trash`` below a *home*, which is our directory
   on the data's file system. Whoever renames the directory out of ``trash`` has the entry.
2. An entry's age is the time for which the agent has run since the deletion. So no change of the host's clock
   makes an entry expire.
3. Entries go early when their disk is short of space or inodes, and when a write needs room.
   ``common/nodes/early_deletion.py`` chooses them, and the trash remembers such losses for a day.
4. A disk that is merely short costs no entry younger than ``GRACE_S``. Until the disk is nearly full, older
   entries wait as long, so that the leader can delete redundant backups instead.
5. Only the entries that would go count as free space.
6. Of the volumes that the tasks of one replica have left at one path, only the newest and the largest stay.

Any thread may call the methods that are not coroutines.
"""

import asyncio
import os
import shutil
import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.agent.volumes.local.directories import used_bytes, used_inodes
from pyswarm.agent.volumes.local.marks import VolumeData
from pyswarm.agent.volumes.local.space import kept_free_by_trash_inodes
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.ids import new_id
from pyswarm.common.nodes.ballast import with_room
from pyswarm.common.nodes.disk_space import is_nearly_full
from pyswarm.common.nodes.early_deletion import enough_for, expendable, noticeable_bytes, noticeable_inodes
from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import Containment
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import make_directory_durably, rename_durably, write_durably
from pyswarm.common.system.mount_table import containing_mount, read_mounts
from pyswarm.common.system.programs import run_blocking
from pyswarm.common.text import abridged
from pyswarm.common.types import timestamp
from pyswarm.common.types.copies import DEFAULT_TRASH_S, TrashEntry, Undeletion
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.node import MAX_TRASH_LOSSES, TrashLoss
from pyswarm.common.volumes.floor import kept_free_by_trash_bytes
from pyswarm.common.volumes.settings import MAX_TRASH_S

log = get_logger("volumes")

#: How often the entries' age and their disks are checked.
CHECK_INTERVAL_S = 2.0
#: How often the running time is saved. After a restart, entries are younger by at most this time.
SAVE_INTERVAL_S = 600.0
#: The time that a user has to undo a removal on a disk that is short of room.
GRACE_S = 600
_LOSSES_KEPT_S = 24 * 3600
#: The folders of a home, in the order in which a deleted volume passes through them.
FOLDERS = ("transit", "trash", "discarded")


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """Describes data that is in the trash or in transit."""

    entry: TrashEntry
    is_sized: bool = False
    #: The driver options of a plain volume, such as the engine's quota.
    options: dict[str, str] = {}
    #: The inodes that the entry takes; 0 until it is measured.
    inodes: int = 0
    #: The trash's running time at the deletion.
    running_s: float = 0.0
    #: In transit: the directory from which the data was taken, if the engine still had to remove that volume.
    origin: str = ""
    #: In transit: the volume that the data becomes. None for the trash.
    destination: Undeletion | None = None
    #: Whether the data is a copy that is being set aside, and so must never reach the trash.
    is_set_aside: bool = False
    #: Whether the data is an anonymous volume that went with its task, and that no user has removed.
    is_left_by_task: bool = False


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
        content = msgspec.json.encode(record) + b"\n"
        with_room(self.home, lambda: write_durably(self.directory / "record.json", content))
        return Parcel(self.directory, record)

    def moved(self, folder: str) -> "Parcel":
        """Renames the parcel into another folder of its home, and returns it at its new place."""
        target = self.home / folder / self.directory.name
        _move(self.directory, target, self.home)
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
    losses: tuple[TrashLoss, ...] = ()


def _read_settings(file: Path) -> _Settings:
    """Returns the saved settings. If the file cannot be read, they have the longest retention that a swarm can
    have, so that no entry expires early before the leader has named the retention again.
    """
    try:
        return msgspec.json.decode(file.read_bytes(), type=_Settings)
    except FileNotFoundError:
        return _Settings()
    except (OSError, *UNREADABLE_DATA) as exc:
        log.warning("the settings of the trash cannot be read", file=str(file), reason=str(exc))
        return _Settings(retention_s=MAX_TRASH_S)


class Trash:
    """The trash of this host. Its settings are kept in ``directory``, which is also its first home.
    ``floor_bytes`` returns how many bytes must stay free on the disk of a directory.
    """

    def __init__(self, directory: Path, clock: Clock, floor_bytes: Callable[[Path], int]) -> None:
        self._file = directory / "trash.json"
        self._clock = clock
        self._floor_bytes = floor_bytes
        self._saved = _read_settings(self._file)
        self.retention_s = self._saved.retention_s
        self._offset_s = self._saved.running_s - clock.monotonic()
        self._losses = self._saved.losses
        #: The running time since which each directory's disk has been short of space.
        self._short_since_s: dict[Path, float] = {}
        self._parcels: dict[str, Parcel] = {}
        #: The entries that are being deleted. They count as free space until they are gone.
        self._discarded: dict[str, Parcel] = {}
        self._leftovers: list[Path] = []
        self._changing = threading.Lock()
        self._saving = threading.Lock()
        #: Held while entries are deleted, so that nobody deletes more for room that is on its way.
        self._emptying = threading.RLock()
        self._measuring = asyncio.Lock()
        self._changed = asyncio.Event()
        self._is_first_home_read = False
        # An error of this disk must not keep the daemon from starting. `check` tries again, and reports it.
        with suppress(OSError):
            self._read_first_home()

    def _read_first_home(self) -> None:
        if not self._is_first_home_read:
            self.open(self._file.parent)
            self._is_first_home_read = True

    def open(self, home: Path) -> None:
        """Reads the entries below a home, and forgets those that are no longer there."""
        with self._changing:
            directories = set(strict_path.children(home / "trash"))
            self._parcels = {
                entry_id: parcel
                for entry_id, parcel in self._parcels.items()
                if parcel.home != home or parcel.directory in directories
            }
            new = sorted(directories - {parcel.directory for parcel in self._parcels.values()})
            found = [parcel for parcel in map(read_parcel, new) if parcel is not None]
            self._parcels |= {parcel.record.entry.id: parcel for parcel in found}
            self._leftovers += [
                path for path in strict_path.children(home / "discarded") if path not in self._leftovers
            ]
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
        try:
            with self._saving:
                settings = _Settings(
                    retention_s=self.retention_s, running_s=self._running_s(), losses=self._losses
                )
                make_directory_durably(self._file.parent)
                write_durably(self._file, msgspec.json.encode(settings) + b"\n")
                self._saved = settings
        except OSError as exc:
            log.warning("the settings of the trash cannot be saved", reason=str(exc))

    def _running_s(self) -> float:
        return self._clock.monotonic() + self._offset_s

    def _age_s(self, parcel: Parcel) -> float:
        return max(self._running_s() - parcel.record.running_s, 0.0)

    def _left_s(self, parcel: Parcel) -> float:
        return self.retention_s - self._age_s(parcel)

    # --- entries ---

    def would_keep_s(self, data: VolumeData, home: Path) -> int:
        """Returns for how long the trash would keep the data, or 0 if it cannot be renamed into ``home``."""
        return self.retention_s if data.can_be_renamed_into(home) else 0

    def entries(self) -> list[TrashEntry]:
        """Returns the entries, the oldest first. Each expires when it would go if its disk stayed as it is."""
        self._read_first_home()
        waits_s: dict[str, float] = {}
        short = [path for path in self._directories() if max(self._lacking_bytes(path), _lacking_inodes(path)) > 0]
        for directory in short:
            waits_s |= self._waits_s(directory)
        found = []
        for parcel in self._oldest_first():
            if (left_s := self._left_s(parcel)) > 0:
                entry = parcel.record.entry
                expires_at = timestamp(self._clock.now() + min(left_s, waits_s.get(entry.id, left_s)))
                grace_s = min(GRACE_S, self.retention_s) if parcel.directory.parent in short else 0
                found.append(replace(entry, expires_at=expires_at, grace_s=grace_s))
        return found

    def losses(self) -> tuple[TrashLoss, ...]:
        """Returns the early deletions of the last day, the oldest first."""
        now_s = self._clock.now()
        return tuple(loss for loss in self._losses if abs(now_s - loss.at.timestamp()) < _LOSSES_KEPT_S)

    def warning_at_leave(self) -> str:
        """Returns what the user has to know when this host leaves its swarm, or an empty string."""
        return warning_of_kept_volumes(self._directories())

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

    def parcel(self, entry_id: str) -> Parcel | None:
        """Returns the parcel of an entry, which stays in the trash. Returns None if the entry is missing."""
        return self._parcels.get(entry_id)

    def take(self, entry_id: str, folder: str) -> Parcel | None:
        """Renames an entry out of the trash, into another folder of its home. Returns None if it is missing."""
        with self._changing:
            if (parcel := self._parcels.get(entry_id)) is None:
                return None
            taken = parcel.moved(folder) if strict_path.exists(parcel.directory) else None
            del self._parcels[entry_id]
            return taken

    def purge(self, entry_ids: Iterable[str]) -> list[TrashEntry]:
        """Deletes entries with their data, and returns them. It ignores unknown IDs, and blocks until the data is
        gone.
        """
        gone: list[TrashEntry] = []
        self._purge(entry_ids, gone)
        return gone

    def _purge(self, entry_ids: Iterable[str], gone: list[TrashEntry]) -> None:
        """Does what ``purge`` does. ``gone`` gets each entry that has left the trash, also if an error follows."""
        with self._emptying:
            for entry_id in entry_ids:
                if (parcel := self.take(entry_id, "discarded")) is None:
                    continue
                gone.append(parcel.record.entry)
                self._discarded[entry_id] = parcel
                try:
                    _delete_tree(parcel.directory)
                except BaseException:
                    self._leftovers.append(parcel.directory)
                    raise
                finally:
                    del self._discarded[entry_id]
                log.info("deleted a volume from the trash", volume=parcel.record.entry.name, id=entry_id)

    def _oldest_first(self) -> list[Parcel]:
        with self._changing:
            return sorted(self._parcels.values(), key=lambda parcel: parcel.record.running_s)

    # --- room ---

    def held_bytes(self, directory: Path) -> int:
        """Returns how many bytes the trash would give up for a write on the disk that has ``directory``."""
        leaving = _on_disk_of(directory, list(self._discarded.copy().values()))
        return sum(parcel.record.entry.disk_bytes for parcel in (*self._expendable(directory), *leaving))

    def yielding_bytes(self, directory: Path) -> int:
        """Returns the bytes that the trash gives up at once if containers fill the disk of ``directory``."""
        old = (parcel for parcel in self._expendable(directory) if self._age_s(parcel) >= GRACE_S)
        return sum(parcel.record.entry.disk_bytes for parcel in old)

    def margin_bytes(self, directory: Path) -> int | None:
        """Returns ``VolumeSpace.trash_margin_bytes`` for the disk that has ``directory``."""
        return -self._lacking_bytes(directory) if self._expendable(directory) else None

    def _in_order_of_deletion(self, directory: Path) -> list[Parcel]:
        """Returns the entries on the disk of ``directory`` in the order in which they give way."""
        # A task that keeps restarting leaves hundreds of entries, which must not push out what a user has removed.
        parcels = _on_disk_of(directory, self._oldest_first())
        return sorted(parcels, key=lambda parcel: not parcel.record.is_left_by_task)

    def _expendable(self, directory: Path) -> list[Parcel]:
        if not (parcels := self._in_order_of_deletion(directory)):
            return []
        entry_ids = expendable(_sizes_bytes(parcels), _noticeable_bytes(directory))
        return [parcel for parcel in parcels if parcel.record.entry.id in entry_ids]

    def make_room(self, directory: Path, needed_bytes: int) -> None:
        """Deletes entries until ``needed_bytes`` can be written into ``directory`` without passing the floor. If
        ``held_bytes`` would not suffice, it deletes nothing. It blocks until the data is gone.
        """
        if self._is_in_the_way(directory, needed_bytes):
            with self._emptying:
                lacking_bytes = needed_bytes + self._floor_bytes(directory) - _free_bytes(directory)
                if lacking_bytes <= self.held_bytes(directory):
                    sizes = _sizes_bytes(self._in_order_of_deletion(directory))
                    self._delete_early(enough_for(lacking_bytes, sizes, _noticeable_bytes(directory)))

    async def give_way(self, directory: Path, needed_bytes: int) -> None:
        """Does what ``make_room`` does, without blocking, and after measuring the new entries."""
        if self._is_in_the_way(directory, needed_bytes):
            await self.measure()
            await asyncio.to_thread(self.make_room, directory, needed_bytes)

    def _is_in_the_way(self, directory: Path, needed_bytes: int) -> bool:
        if not self._parcels and not self._discarded:
            return False
        return needed_bytes + self._floor_bytes(directory) > _free_bytes(directory)

    def _waits_s(self, directory: Path) -> dict[str, float]:
        """Returns the IDs of the entries that have to go because the disk of ``directory`` is short of room, each
        with the time that it still stays.
        """
        parcels = self._in_order_of_deletion(directory)
        inodes = {parcel.record.entry.id: parcel.record.inodes for parcel in parcels}
        path = strict_path.nearest_existing(directory)
        for_bytes = enough_for(self._lacking_bytes(path), _sizes_bytes(parcels), _noticeable_bytes(path))
        for_inodes = enough_for(_lacking_inodes(path), inodes, noticeable_inodes(os.statvfs(path).f_files))
        disk, now_s = shutil.disk_usage(path), self._running_s()
        is_urgent = for_inodes or disk.free < self._floor_bytes(path) or is_nearly_full(disk.free, disk.total)
        short_s = GRACE_S if is_urgent else now_s - self._short_since_s.get(directory, now_s)
        return {
            parcel.record.entry.id: max(GRACE_S - min(self._age_s(parcel), short_s), 0.0)
            for parcel in parcels
            if parcel.record.entry.id in for_bytes or parcel.record.entry.id in for_inodes
        }

    def _delete_early(self, entry_ids: Iterable[str]) -> None:
        gone: list[TrashEntry] = []
        try:
            self._purge(entry_ids, gone)
        finally:
            if gone:
                self._record_loss(gone)

    def _record_loss(self, gone: list[TrashEntry]) -> None:
        loss = TrashLoss(
            entry_id=gone[0].id,
            names=abridged([entry.name for entry in gone], 5),
            disk_bytes=sum(entry.disk_bytes for entry in gone),
            at=timestamp(self._clock.now()),
        )
        self._losses = (*self.losses(), loss)[-MAX_TRASH_LOSSES:]
        self._save()

    def _lacking_bytes(self, home: Path) -> int:
        disk = shutil.disk_usage(strict_path.nearest_existing(home))
        return kept_free_by_trash_bytes(disk.total, self._floor_bytes(home)) - disk.free

    # --- upkeep ---

    async def run(self) -> None:
        """Measures new entries, and deletes those that have expired or whose disk is short of space, until it is
        cancelled.
        """
        while True:
            self._changed.clear()
            await self.check()
            has_work = self._parcels or self._leftovers
            await wait_at_most(self._changed, self._clock, CHECK_INTERVAL_S if has_work else None)

    async def check(self) -> None:
        """Does the work of ``run`` once."""
        self._read_first_home()
        if self._parcels or self._leftovers:
            await self.measure()
            await asyncio.to_thread(self._clean_up)
            if self._running_s() > self._saved.running_s + SAVE_INTERVAL_S:
                self._save()

    async def measure(self) -> None:
        """Measures the disk space and the inodes of the entries that are new."""
        async with self._measuring:
            for parcel in self._oldest_first():
                if not parcel.record.inodes:
                    with Containment("agent.trash-sizes", FailedObject("volume", parcel.record.entry.name)):
                        await self._measure(parcel)

    async def _measure(self, parcel: Parcel) -> None:
        entry = parcel.record.entry
        entry = replace(entry, disk_bytes=entry.disk_bytes or max(await used_bytes(parcel.directory), 1))
        inodes = max(await used_inodes(parcel.directory), 1)
        with self._changing:
            if entry.id in self._parcels:
                measured = self._parcels[entry.id] = parcel._replace(
                    record=replace(parcel.record, entry=entry, inodes=inodes)
                )
                with suppress(OSError):  # it is measured again after a restart
                    measured.written(measured.record)

    def _clean_up(self) -> None:
        with self._emptying:
            for leftover in list(self._leftovers):
                with Containment("agent.trash-leftovers", FailedObject("volume", str(leftover))):
                    _delete_tree(leftover)
                    self._leftovers.remove(leftover)
            superseded = _superseded_ids(self._oldest_first())
            for parcel in self._oldest_first():
                if self._left_s(parcel) <= 0 or parcel.record.entry.id in superseded:
                    with Containment("agent.trash-expiry", FailedObject("volume", parcel.record.entry.name)):
                        self.purge([parcel.record.entry.id])
            for directory in self._directories():
                self._delete_early([key for key, wait_s in self._waits_s(directory).items() if not wait_s])
            self._short_since_s = {
                directory: self._short_since_s.get(directory, self._running_s())
                for directory in self._directories()
                if self._lacking_bytes(directory) > 0
            }


async def discard(directory: Path, home: Path) -> None:
    """Deletes a directory on the file system of ``home``. After a kill, the next daemon deletes the rest."""
    discarded = home / "discarded" / new_id()
    _move(directory, discarded, home)
    await asyncio.to_thread(_delete_tree, discarded)


def warning_of_kept_volumes(directories: Sequence[Path]) -> str:
    """Returns the warning that a host outside any swarm keeps deleted volumes in these directories, or an empty
    string if there are none.
    """
    if not directories:
        return ""
    places = " and ".join(map(str, directories))
    return f"deleted volumes stay in {places} until this host is in a swarm again, or you delete them there"


def remove_empty_folders(home: Path) -> bool:
    """Removes the folders in which a home keeps parcels, unless any of them has a parcel. Returns whether the
    folders are gone.
    """
    folders = [home / name for name in FOLDERS]
    if any(map(strict_path.children, folders)):
        return False
    for folder in folders:
        with suppress(FileNotFoundError):
            folder.rmdir()
    return True


def _superseded_ids(oldest_first: Iterable[Parcel]) -> set[str]:
    """Returns the IDs of the measured entries that are neither the newest nor the largest of those that one
    replica has left at one path. Among equally large entries the oldest stays, as it may precede a crash loop.
    """
    by_mount: dict[str, list[TrashEntry]] = {}
    for _, record in oldest_first:
        if record.is_left_by_task and record.entry.display_name and record.inodes:
            by_mount.setdefault(record.entry.display_name, []).append(record.entry)
    superseded = set()
    for entries in by_mount.values():
        largest = max(entries, key=lambda entry: entry.disk_bytes)
        superseded |= {entry.id for entry in entries[:-1] if entry is not largest}
    return superseded


def _move(source: Path, target: Path, home: Path) -> None:
    with_room(home, lambda: make_directory_durably(target.parent))
    with_room(home, lambda: rename_durably(source, target))


def _delete_tree(directory: Path) -> None:
    # Unlike shutil.rmtree, rm copes with any depth and enters no other file system.
    done = run_blocking("rm", "-rf", "--one-file-system", "--", str(directory), timeout_s=None)
    if done.returncode:
        reason = done.stderr.partition("\n")[0]
        log.warning("deleted data stays on the disk", directory=str(directory), reason=reason)


def _free_bytes(directory: Path) -> int:
    return shutil.disk_usage(strict_path.nearest_existing(directory)).free


def _noticeable_bytes(directory: Path) -> int:
    return noticeable_bytes(shutil.disk_usage(strict_path.nearest_existing(directory)).total)


def _lacking_inodes(directory: Path) -> int:
    found = os.statvfs(strict_path.nearest_existing(directory))
    return kept_free_by_trash_inodes(found.f_files) - found.f_favail


def _sizes_bytes(parcels: Iterable[Parcel]) -> dict[str, int]:
    return {parcel.record.entry.id: parcel.record.entry.disk_bytes for parcel in parcels}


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
