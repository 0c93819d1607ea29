"""Keeps this host's volumes with a size. Each is a file system in a file whose space is reserved.

A volume is made in the directory ``tmp`` and renamed when it is whole, and goes back there to be deleted.
So whenever a daemon is killed, the volume exists with all its parts or not at all.
"""

import asyncio
import os
import shutil
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from weakref import WeakValueDictionary

import msgspec
from msgspec.structs import replace

from pyswarm.agent.volumes.local import loop
from pyswarm.agent.volumes.local.file_systems import FILE_SYSTEMS, VolumePaths, uncommitted_bytes
from pyswarm.agent.volumes.local.marks import VolumeData
from pyswarm.agent.volumes.local.replicas import DrbdRecord, NotPrimary, Replicas, drbd_record
from pyswarm.agent.volumes.local.space import floor_bytes_of
from pyswarm.agent.volumes.local.trash import Trash
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound, VolumeInUse
from pyswarm.common.ids import new_id
from pyswarm.common.nodes.ballast import fill_ballast
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import rename_durably, write_durably
from pyswarm.common.system.programs import ProgramFailed, require_program, run_program
from pyswarm.common.text import excerpt
from pyswarm.common.types import timestamp
from pyswarm.common.values.sizes import human_bytes
from pyswarm.common.volumes.names import on_host
from pyswarm.common.volumes.settings import BTRFS, VOLUME_NAME, check_size

log = get_logger("agent")


class VolumeDamaged(FailedPrecondition):
    """A volume's files are missing or cannot be mounted."""

    def __init__(self, name: str, reason: str) -> None:
        super().__init__(
            f"volume {name} cannot be used: {reason}; repair it, continue from a standby or a backup "
            "('pyswarm status' names the newest), or give up its data with "
            f"{quoted_command('pyswarm volume rm', on_host(os.uname().nodename, name))}"
        )


class SizedVolume(msgspec.Struct, frozen=True, kw_only=True):
    """The description of a volume with a fixed size (a file system in an image file), as it is stored in the
    volume's ``volume.json``.
    """

    name: str
    size_bytes: int
    file_system: str
    created_at: datetime
    labels: dict[str, str] = {}
    #: False for a copy that is being filled or kept in reserve. No task mounts it.
    is_complete: bool = True
    #: True for a promoted copy that no task has mounted yet, and so has nothing that its sender lacks.
    is_unused: bool = False


class VolumeStore:
    """Creates, mounts, grows and removes this host's volumes with a fixed size, each a file system in an image
    file below ``directory``.

    ``floor_bytes`` is the space that must stay free on the disk, or None for the default. Of the methods, only
    ``rename`` takes a volume's ``lock`` itself; for other changes, that is up to the caller.
    """

    def __init__(self, directory: Path, clock: Clock, floor_bytes: int | None = None) -> None:
        self.directory = directory.absolute()
        self.clock = clock
        self._floor_bytes = floor_bytes
        self._locks = WeakValueDictionary[str, asyncio.Lock]()
        self._reserving = asyncio.Lock()
        self._recovering = asyncio.Lock()
        self._is_recovered = False
        self.replicas = Replicas()
        self.trash = Trash(self.directory, clock, self.floor_bytes)

    @property
    def backups_dir(self) -> Path:
        """The directory for the backups that are stored on this node's disk."""
        return self.directory / "backups"

    def lock(self, name: str) -> asyncio.Lock:
        """Returns the lock that guards changes of the volume. A task that is about to start waits for the lock, so
        it must not be held while data is transferred, for example to another host.
        """
        return self._locks.setdefault(name, asyncio.Lock())

    def paths(self, name: str) -> VolumePaths:
        """Returns the paths of the volume's files, whether or not they exist. Raises InvalidArgument for a name
        that no volume can have.
        """
        if not VOLUME_NAME.fullmatch(name):
            raise InvalidArgument(f'invalid volume name "{excerpt(name)}"')
        return VolumePaths(self.directory / "volumes" / name)

    def data(self, name: str) -> VolumeData:
        """Returns the volume's directory with its mark, whether or not it exists."""
        return VolumeData(name, self.paths(name).directory, is_sized=True)

    # --- reading ---

    def names(self) -> list[str]:
        """Returns the sorted names of all fixed-size volumes on this host, including those that are damaged or not
        ready for tasks.
        """
        try:
            return sorted(filter(VOLUME_NAME.fullmatch, os.listdir(self.directory / "volumes")))
        except FileNotFoundError:
            return []

    def has(self, name: str) -> bool:
        """Returns whether this host has the directory of a fixed-size volume with this name, even if the volume is
        damaged or not ready for tasks.
        """
        return VOLUME_NAME.fullmatch(name) is not None and strict_path.exists(self.paths(name).directory)

    def get(self, name: str) -> SizedVolume:
        """Returns the volume's description, such as its size and file system, from its ``volume.json``. Raises
        NotFound if there is no such volume, and VolumeDamaged if the file cannot be read or is invalid.
        """
        if not self.has(name):
            raise NotFound(f"get {excerpt(name)}: no such volume")
        path = self.paths(name).record
        try:
            volume = msgspec.json.decode(path.read_bytes(), type=SizedVolume)
        except OSError as exc:
            raise VolumeDamaged(name, f"{path}: {exc.strerror}") from exc
        except (msgspec.DecodeError, UnicodeError) as exc:
            raise VolumeDamaged(name, f"{path} is corrupt ({exc})") from exc
        if volume.file_system not in FILE_SYSTEMS:
            raise VolumeDamaged(name, f"{path} names an unknown file system")
        return replace(volume, name=name)

    def is_incomplete(self, name: str) -> bool:
        """Returns whether the volume is known to be a copy that is being filled or kept in reserve."""
        try:
            return not self.get(name).is_complete
        except (NotFound, VolumeDamaged):
            return False

    def is_replicated(self, name: str) -> bool:
        """Returns whether DRBD replicates the volume, as the file ``drbd.json`` beside its disk image says. If
        that file cannot be read, it returns True, so that nothing else opens the disk image.
        """
        try:
            return self.has(name) and drbd_record(self.paths(name)) is not None
        except OSError:
            return True

    def used_bytes(self, volume: SizedVolume) -> int | None:
        """Returns how many bytes of the volume's size are not free. Returns None if the volume is not mounted or
        cannot be read, or if DRBD has it and it is not writable.
        """
        paths = self.paths(volume.name)
        # A frozen file system could keep the caller waiting.
        is_frozen = self.is_replicated(volume.name) and not self.replicas.is_writable(volume.name)
        try:
            if is_frozen or not strict_path.is_mount(paths.mount_point):
                return None
        except OSError:
            return None  # One failed file system must not hide the other volumes.
        pending = uncommitted_bytes(paths.image) if volume.file_system == BTRFS else 0
        free = shutil.disk_usage(paths.mount_point).free - pending
        return volume.size_bytes - min(max(free, 0), volume.size_bytes)

    def free_bytes(self) -> int:
        """Returns the disk space that volumes and backups may still take: what is free or what the trash would
        give up, beyond the minimum that must stay free.
        """
        free_bytes, floor_bytes = self.free_and_floor_bytes(self.directory)
        return max(free_bytes - floor_bytes, 0)

    def floor_bytes(self, directory: Path) -> int:
        """Returns how many bytes must stay free on the disk that has ``directory``. That need not be the disk with
        the volumes' image files.
        """
        disk, own_disk = (
            shutil.disk_usage(strict_path.nearest_existing(path)) for path in (directory, self.directory)
        )
        return floor_bytes_of(disk.total, own_disk.total, self._floor_bytes)

    def free_and_floor_bytes(self, directory: Path) -> tuple[int, int]:
        """Returns the bytes that are free or that the trash would give up on the disk that has ``directory``, and
        how many bytes must stay free there.
        """
        free_bytes = shutil.disk_usage(strict_path.nearest_existing(directory)).free + self.trash.held_bytes(
            directory
        )
        return free_bytes, self.floor_bytes(directory)

    # --- changing ---

    async def create(
        self,
        name: str,
        size_bytes: int,
        file_system: str = BTRFS,
        labels: Mapping[str, str] | None = None,
        *,
        is_complete: bool = True,
    ) -> VolumePaths:
        """Creates and mounts an empty fixed-size volume, and returns its paths. With ``is_complete`` false, the
        volume is marked so that no task mounts it yet.

        Raises AlreadyExists if the name is taken, InvalidArgument for an invalid name or too small a size, and
        FailedPrecondition if the volume cannot be made, for example because the disk lacks the space or the host
        lacks mkfs.
        """
        check_size(size_bytes, file_system)
        require_program(FILE_SYSTEMS[file_system].make[0])
        volume = self._new(name, size_bytes, file_system, labels, is_complete=is_complete)
        return await self._make(volume, lambda new: self._format(new, volume))

    async def create_standby(
        self, record: DrbdRecord, size_bytes: int, file_system: str, labels: Mapping[str, str]
    ) -> None:
        """Creates a volume whose disk image has no file system yet, for DRBD to fill from another host. The volume
        is marked so that no task mounts it, and ``record`` is written to its ``drbd.json``.

        Raises AlreadyExists if the name is taken, and FailedPrecondition if, for example, the disk lacks the
        space.
        """
        volume = self._new(record.name, size_bytes, file_system, labels, is_complete=False)
        await self._make(
            volume, lambda new: asyncio.to_thread(write_durably, new.drbd_record, msgspec.json.encode(record))
        )

    def _new(
        self, name: str, size_bytes: int, file_system: str, labels: Mapping[str, str] | None, *, is_complete: bool
    ) -> SizedVolume:
        return SizedVolume(
            name=name,
            size_bytes=size_bytes,
            file_system=file_system,
            created_at=timestamp(self.clock.now()),
            labels=dict(labels or {}),
            is_complete=is_complete,
        )

    async def _make(self, volume: SizedVolume, fill: Callable[[VolumePaths], Awaitable[None]]) -> VolumePaths:
        """Builds a volume in a temporary directory, where ``fill`` gives it its content, and then renames it into
        place. After an error, the temporary directory is deleted.
        """
        name, paths = volume.name, self.paths(volume.name)
        await self.recovered()
        if self.has(name):
            raise AlreadyExists(f"volume {name} exists on {os.uname().nodename}")
        with as_failed_precondition(f"volume {name} cannot be created"):
            new = VolumePaths(self._temporary())
            try:
                new.mount_point.mkdir(parents=True)
                # Nobody can make a directory of this name without the mount, not even 'docker run -v'.
                new.live.symlink_to("/proc/volume-is-not-mounted")
                await self.reserve(name, new.image, volume.size_bytes)
                await fill(new)
                await asyncio.to_thread(_write_record, new, volume)
                rename_durably(new.directory, paths.directory)
            except BaseException:
                await _delete(new)
                raise
        return paths

    async def _format(self, paths: VolumePaths, volume: SizedVolume) -> None:
        kind = FILE_SYSTEMS[volume.file_system]
        await run_program(*kind.make, paths.image)
        await loop.mount(paths.image, paths.mount_point, volume.file_system, kind.mount_options)
        if volume.file_system == BTRFS:
            await run_program("btrfs", "subvolume", "create", paths.live)
            paths.snapshots.mkdir()
        else:
            paths.live.mkdir()
        paths.live.chmod(0o755)
        await run_program("sync", "--file-system", paths.live)

    async def mount(self, name: str) -> VolumePaths:
        """Mounts the volume unless it is mounted, and returns its paths. A volume that DRBD replicates is not
        mounted here: it is only checked for being writable on this host, and NotPrimary is raised if it is not.
        Raises NotFound for a missing volume, and VolumeDamaged if its files are damaged or cannot be mounted.
        """
        volume, paths = self.get(name), self.paths(name)
        if self.is_replicated(name):
            if not self.replicas.is_writable(name):
                raise NotPrimary(name)
            return paths
        try:
            length = paths.image.stat().st_size
            if length < volume.size_bytes:
                raise VolumeDamaged(name, f"{paths.image} is cut off at {human_bytes(length)}")
            if not strict_path.is_mount(paths.mount_point):
                paths.mount_point.mkdir(exist_ok=True)
                options = FILE_SYSTEMS[volume.file_system].mount_options
                await loop.mount(paths.image, paths.mount_point, volume.file_system, options)
            if length > volume.size_bytes:
                # A daemon ended while it grew the volume.
                await self._expand(replace(volume, size_bytes=length))
        except OSError as exc:
            raise VolumeDamaged(name, f"{exc.filename or paths.image}: {exc.strerror}") from exc
        except ProgramFailed as exc:
            raise VolumeDamaged(name, f"{paths.image} cannot be mounted ({exc})") from exc
        if volume.is_complete and not strict_path.is_dir(paths.live):
            raise VolumeDamaged(name, f"{paths.live} is missing")
        return paths

    async def grow(self, name: str, size_bytes: int) -> None:
        """Grows the volume to at least ``size_bytes``, even while it is in use. For a volume that DRBD has, it
        only checks the free space: that volume grows on both hosts when the managers have stored the size.
        """
        paths = await self.mount(name)
        volume = self.get(name)
        if self.is_replicated(name):
            await self.trash.measure()
            self._require_space(name, paths.image, size_bytes)
        elif size_bytes > volume.size_bytes:
            require_program(FILE_SYSTEMS[volume.file_system].grow[0])
            with as_failed_precondition(f"volume {name} cannot grow"):
                await self.reserve(name, paths.image, size_bytes)
                await self._expand(replace(volume, size_bytes=size_bytes))

    async def _expand(self, volume: SizedVolume) -> None:
        """Grows the mounted file system to fill its image file, and writes ``volume``, which has the new size, to
        the volume's ``volume.json``.
        """
        paths = self.paths(volume.name)
        await loop.refresh_size(paths.image)
        await run_program(*FILE_SYSTEMS[volume.file_system].grow, paths.mount_point)
        await asyncio.to_thread(_write_record, paths, volume)

    async def reserve(self, name: str, image: Path, size_bytes: int, *, may_use_floor: bool = False) -> None:
        """Allocates disk space, so that ``image``, a file of the volume, has at least ``size_bytes``. Raises
        FailedPrecondition if that would leave less than the minimum of free space, unless ``may_use_floor`` is
        set.
        """
        async with self._reserving:
            await self.trash.give_way(self.directory, _lacking_bytes(image, size_bytes))
            if may_use_floor:
                lacking_bytes = _lacking_bytes(image, size_bytes)
            else:
                lacking_bytes = self._require_space(name, image, size_bytes)
            if lacking_bytes > 0:
                await asyncio.to_thread(_allocate, image, size_bytes)
                await asyncio.to_thread(fill_ballast, self.directory)

    def _require_space(self, name: str, image: Path, size_bytes: int) -> int:
        """Returns by how many bytes ``image`` has to grow to reach ``size_bytes``. Raises FailedPrecondition if
        that would leave less than the minimum of free space.
        """
        needed = _lacking_bytes(image, size_bytes)
        if needed > (free := self.free_bytes()):
            floor_bytes = self.floor_bytes(self.directory)
            raise FailedPrecondition(
                f"volume {name} needs {human_bytes(needed)} on {os.uname().nodename}, which has "
                f"{human_bytes(free)} free beyond the {human_bytes(floor_bytes)} of volume-min-free: "
                "choose a smaller size, or free some space there"
            )
        return needed

    async def set_complete(self, name: str, is_complete: bool = True) -> None:
        """Marks the volume as complete, so that tasks may mount it, after flushing its data to the disk. With
        ``is_complete`` false, it marks the volume as incomplete instead.
        """
        volume, paths = self.get(name), self.paths(name)
        with as_failed_precondition(f"volume {name} cannot be changed"):
            if is_complete:
                await run_program("sync", "--file-system", (await self.mount(name)).live)
            await asyncio.to_thread(_write_record, paths, replace(volume, is_complete=is_complete))

    async def mark(self, name: str, **fields: int) -> None:
        """Changes the given fields, such as ``is_complete`` or ``size_bytes``, in the volume's ``volume.json``."""
        with as_failed_precondition(f"volume {name} cannot be changed"):
            await asyncio.to_thread(_write_record, self.paths(name), replace(self.get(name), **fields))

    async def rename(self, name: str, new_name: str, *, is_released: bool = False) -> None:
        """Renames a fixed-size volume, which no container may be using. A mounted volume stays mounted. Raises
        AlreadyExists if ``new_name`` is taken. Raises VolumeInUse for a volume that DRBD replicates, unless
        ``is_released`` says that its DRBD resource is down.
        """
        if name == new_name:
            return
        async with self.lock(name), self.lock(new_name):
            if not is_released:
                self._require_ordinary(name)
            if self.has(new_name):
                raise AlreadyExists(f"volume {new_name} exists on {os.uname().nodename}")
            with as_failed_precondition(f"volume {name} cannot be renamed"):
                rename_durably(self.paths(name).directory, self.paths(new_name).directory)

    def _require_ordinary(self, name: str) -> None:
        """Raises VolumeInUse if DRBD replicates the volume's disk image."""
        if self.is_replicated(name):
            raise VolumeInUse(f"volume {name} on {os.uname().nodename} is a copy that DRBD keeps up to date")

    async def detach(self, name: str, *, is_released: bool = False) -> None:
        """Unmounts the volume, so that its directory can leave the store. Raises VolumeInUse if it cannot be
        unmounted, and also if DRBD has it, unless ``is_released`` says that its resource is down.
        """
        if not is_released:
            self._require_ordinary(name)
        paths = self.paths(name)
        try:
            await loop.unmount(paths.image, paths.mount_point)
        except ProgramFailed as exc:
            raise VolumeInUse(f"remove {name}: volume is in use ({exc})") from exc

    async def remove(self, name: str, *, is_released: bool = False) -> None:
        """Deletes the volume with its data, if it exists. It raises as ``detach`` does. Only ``Deletions`` calls
        it.
        """
        if not self.has(name):
            return
        await self.recovered()
        await self.detach(name, is_released=is_released)
        with as_failed_precondition(f"volume {name} cannot be removed"):
            gone = VolumePaths(self._temporary())
            rename_durably(self.paths(name).directory, gone.directory)
            await _delete(gone)

    async def recovered(self) -> None:
        """Deletes the unfinished volumes that a killed daemon has left while it was creating or removing them.
        Only the first call has an effect.
        """
        async with self._recovering:
            if self._is_recovered:
                return
            for directory in strict_path.children(self.directory / "tmp"):
                try:
                    await _delete(VolumePaths(directory))
                except (OSError, FailedPrecondition) as exc:
                    log.warning("an unfinished volume stays", directory=str(directory), reason=str(exc))
            self._is_recovered = True

    def _temporary(self) -> Path:
        """Returns an unused path in the directory ``tmp``, where volumes are built and deleted. Creates ``tmp``
        and ``volumes`` below ``self.directory`` if they are missing.
        """
        # Only root may enter: the volumes hold files of any owner and mode.
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name in ("tmp", "volumes"):
            (self.directory / name).mkdir(mode=0o700, exist_ok=True)
        return self.directory / "tmp" / new_id()


@contextmanager
def as_failed_precondition(what: str) -> Iterator[None]:
    """Turns an OSError or ProgramFailed of the block into a FailedPrecondition whose message begins with
    ``what``.
    """
    try:
        yield
    except OSError as exc:
        raise FailedPrecondition(f"{what}: {exc.filename or 'its file'}: {exc.strerror}") from exc
    except ProgramFailed as exc:
        raise FailedPrecondition(f"{what}: {exc}") from exc


def _lacking_bytes(file: Path, size_bytes: int) -> int:
    return size_bytes - (file.stat().st_size if strict_path.exists(file) else 0)


def _allocate(image: Path, size_bytes: int) -> None:
    """Extends a file to ``size_bytes`` with allocated blocks, and creates it if it is missing. In a sparse file,
    the volume's file system would fail when the host's disk is full.
    """
    fd = os.open(image, os.O_RDWR | os.O_CREAT, 0o600)
    before = os.fstat(fd).st_size
    try:
        os.posix_fallocate(fd, before, size_bytes - before)
        os.fsync(fd)
    except OSError:
        with suppress(OSError):
            os.ftruncate(fd, before)
        raise
    finally:
        os.close(fd)


def _write_record(paths: VolumePaths, volume: SizedVolume) -> None:
    write_durably(paths.record, msgspec.json.format(msgspec.json.encode(volume)) + b"\n")


async def _delete(paths: VolumePaths) -> None:
    if strict_path.exists(paths.directory):
        await loop.unmount(paths.image, paths.mount_point)
        await asyncio.to_thread(shutil.rmtree, paths.directory)
