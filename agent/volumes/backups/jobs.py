"""The jobs that a node does for backups: it makes, verifies, sends, restores and deletes them."""

import asyncio
import sys
from asyncio.subprocess import PIPE
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from msgspec.structs import replace

from pyswarm.agent.engine.pauses import PauseTooShort
from pyswarm.agent.volumes.backups import copies
from pyswarm.agent.volumes.backups.destination import Destination
from pyswarm.agent.volumes.backups.incremental.copy import (
    CopyOptions,
    IncrementalCopy,
    ListMismatch,
    TooManyChanges,
)
from pyswarm.agent.volumes.backups.repository import Progress, VolumeRepository
from pyswarm.agent.volumes.backups.sources import BackupSources, Frozen
from pyswarm.agent.volumes.backups.together import Errors, noting
from pyswarm.agent.volumes.jobs import Job, Jobs
from pyswarm.agent.volumes.local.deletion_plan import Why
from pyswarm.agent.volumes.local.directories import flush, used_bytes
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.stores import Repositories
from pyswarm.common.backupstores.requests import Send
from pyswarm.common.causes import ErrorCause
from pyswarm.common.docker.labels import RESTORE_LABEL
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, PyswarmError, Unavailable, causes_of
from pyswarm.common.runtime.asyncio_tasks import both, until_first_ends
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.system import strict_path
from pyswarm.common.system.programs import PIECE_BYTES, require_program, started
from pyswarm.common.text import excerpt
from pyswarm.common.types.backup import (
    BackupOrder,
    BackupResult,
    BackupSetOrder,
    BackupSetResult,
    PruneOrder,
    ReadOrder,
    RestoreOrder,
    Survey,
)
from pyswarm.common.types.backup_store import RepositoryGrant
from pyswarm.common.types.operation import StreamEnd
from pyswarm.common.volumes.archive import ArchivedVolume, Checksum, header
from pyswarm.common.volumes.names import is_path
from pyswarm.proto import jobs as actions
from pyswarm.proto.streams import ByteStream, connect_peer

T = TypeVar("T")
#: Writes the files of a new volume into its directory.
_Fill = Callable[[Path], Coroutine[Any, Any, None]]

_TAR = ("tar", "--create", "--format=posix", "--numeric-owner", "--xattrs", "--xattrs-include=*")


class _Captured(NamedTuple):
    """The point-in-time copies of a job's volumes, and where each volume's backup goes, by its name."""

    frozen: Frozen
    destinations: dict[str, Destination]


class BackupJobs:
    """Runs this node's jobs that make, verify, download, restore and prune backups. ``identity`` returns the
    node's current TLS identity.
    """

    def __init__(
        self,
        volumes: HostVolumes,
        sources: BackupSources,
        repositories: Repositories,
        identity: Callable[[], TLSIdentity],
    ) -> None:
        self._volumes = volumes
        self._sources = sources
        self._floor = sources.floor
        self._repositories = repositories
        self._identity = identity

    def register(self, jobs: Jobs) -> None:
        """Registers with ``jobs`` the handlers for backups, such as those that make, verify, download, restore and
        prune them.
        """
        jobs.register(actions.CREATE_BACKUP, self._create)
        jobs.register(actions.CREATE_BACKUP_SET, self._create_set)
        jobs.register(actions.CAPTURE_VOLUMES, self._capture)
        jobs.register(actions.SURVEY_VOLUMES, self._survey)
        jobs.register(actions.DOWNLOAD_BACKUP, self._download)
        jobs.register(actions.RESTORE_BACKUP, self._restore)
        jobs.register(actions.DISCARD_RESTORE, self._discard)
        jobs.register(actions.PRUNE_BACKUPS, self._prune)

    async def _with_restic(
        self,
        grant: RepositoryGrant,
        work: Callable[[VolumeRepository], Coroutine[Any, Any, T]],
        wrap: Callable[[Send], Send] = lambda send: send,
    ) -> T:
        """Opens the restic repository to which ``grant`` gives access, runs ``work`` on it, and returns the
        result.
        """
        program = require_program("restic")
        async with self._sources.scratch() as scratch, self._repositories.open(grant, wrap) as repository:
            return await repository.guard(work(VolumeRepository(program, repository.env, scratch)))

    async def _create(self, job: Job[BackupOrder]) -> BackupResult:
        order = job.request
        errors: Errors = {}
        alone = BackupSetOrder(
            grants={order.volume: order.grant},
            max_pause_s=order.max_pause_s,
            mount_points={order.volume: order.mount_point},
            inner_disks={order.volume: order.inner_disks},
            max_sizes_bytes={order.volume: order.max_size_bytes},
            large_data=(order.volume,) if order.is_large_data else (),
        )
        made, _ = await self._back_up(job, alone, errors)
        if (error := errors.get(order.volume)) is not None:
            if not isinstance(error, PauseTooShort):
                raise error
            made[order.volume] = BackupResult(error=str(error), noted_causes=causes_of(error))
        return made[order.volume]

    async def _create_set(self, job: Job[BackupSetOrder]) -> BackupSetResult:
        errors: Errors = {}
        made, unchanged = await self._back_up(job, job.request, errors)
        failed = {}
        for name, error in errors.items():
            if isinstance(error, PauseTooShort):
                made[name] = BackupResult(error=str(error), noted_causes=causes_of(error))
            elif isinstance(error, PyswarmError) and error.retryable and len(errors) == len(job.request.grants):
                raise error
            else:
                failed[name] = str(error)
        return BackupSetResult(
            made=made,
            unchanged=tuple(unchanged),
            errors=failed,
            outgrown=_outgrown(errors),
            noted_causes=_causes(errors),
        )

    async def _back_up(
        self, job: Job[Any], order: BackupSetOrder, errors: Errors
    ) -> tuple[dict[str, BackupResult], set[str]]:
        """Backs up the volumes in ``order`` so that all backups show the same moment. Returns the new backups by
        the volume's name, and the names of the volumes that have not changed since their last backup and so need
        none. The error of a single volume is added to ``errors``. Some errors that concern all volumes are raised
        instead, for example if a container cannot be paused.
        """
        made, unchanged = await self._back_up_once(job, order, errors)
        if not order.is_captured and any(isinstance(error, ListMismatch) for error in errors.values()):
            # Without its file list, a volume is read in full. The others must show the same moment.
            errors.clear()
            made, unchanged = await self._back_up_once(job, order, errors)
        return made, unchanged

    async def _back_up_once(
        self, job: Job[Any], order: BackupSetOrder, errors: Errors
    ) -> tuple[dict[str, BackupResult], set[str]]:
        made = {}
        async with job.held:
            captured = job.held.value if order.is_captured else await self._freeze(job, order)
            job.held.value = None
            if not isinstance(captured, _Captured):
                # The volumes may have changed since, as a deployment goes on once they are captured.
                raise FailedPrecondition("the backup was interrupted, and its copy of the data is gone")
            frozen, destinations = captured
            errors |= frozen.errors
            for name, copy in sorted(frozen.made.items()):
                with noting(errors, name):
                    made[name] = await destinations[name].run(
                        partial(_back_up_copy, name, copy, destinations[name], frozen.pause_s, job.progress)
                    )
        # Saving comes last, so that an interruption hardly ever falls between it and the result.
        for name, result in made.items():
            with noting(errors, name):
                if result.snapshot is not None:
                    await destinations[name].save(result.snapshot.id, job.operation_id)
        saved = {
            name: replace(made[name], earlier=tuple(destinations[name].earlier))
            for name in made
            if name not in errors
        }
        return saved, frozen.unchanged

    async def _capture(self, job: Job[BackupSetOrder]) -> BackupSetResult:
        """Makes point-in-time copies of the requested volumes on this host, and keeps them in ``job.held``, so
        that the next step of the backup can write them to the restic repositories. Returns the names of the
        volumes that have not changed since their last backup, and the error of each volume that has failed.
        """
        await job.held.aclose()
        job.held.value = captured = await self._freeze(job, job.request, prefers_copy=True)
        frozen = captured.frozen
        errors = {name: str(error) for name, error in frozen.errors.items()}
        return BackupSetResult(
            unchanged=tuple(frozen.unchanged),
            errors=errors,
            outgrown=_outgrown(frozen.errors),
            noted_causes=_causes(frozen.errors),
        )

    async def _freeze(self, job: Job[Any], order: BackupSetOrder, *, prefers_copy: bool = False) -> _Captured:
        """Creates the missing restic repositories of the volumes in ``order``, and then makes and returns
        point-in-time copies of these volumes on this host. Volumes that fail, and usually those that are unchanged
        since their last backup, get no copy. The copies exist until the exit stack ``job.held`` is closed.
        """
        errors: Errors = {}
        options = {}
        done: dict[str, int] = {}
        totals: dict[str, int] = {}

        def report(name: str, done_bytes: int, total_bytes: int) -> None:
            """Reports the sum over all volumes, as several are copied at once."""
            done[name], totals[name] = done_bytes, total_bytes
            job.progress(sum(done.values()), sum(totals.values()))

        # The repositories come first, so that no task is paused for a store that is unreachable.
        for name, grant in order.grants.items():
            destination = Destination(
                grant.repository, partial(self._with_restic, grant), self._sources.lists_directory
            )
            with noting(errors, name):
                await destination.open(name)
                options[name] = CopyOptions(
                    destination,
                    partial(report, name),
                    order.max_sizes_bytes.get(name, 0),
                    prefers_copy,
                    name in order.large_data,
                )
        frozen = await job.held.enter_async_context(self._sources.frozen(options, order))
        destinations = {name: option.destination for name, option in options.items()}
        return _Captured(frozen._replace(errors=errors | frozen.errors), destinations)

    async def _survey(self, job: Job[list[str]]) -> dict[str, Survey]:
        return await self._sources.surveys(job.request)

    async def _prune(self, job: Job[PruneOrder]) -> None:
        order = job.request
        await self._with_restic(order.grant, lambda restic: restic.forget(order.snapshot_ids))

    async def _read_into(self, directory: Path, job: Job[Any], order: ReadOrder) -> None:
        snapshot, progress = order.backup.snapshot, _progress_of(job, order)
        trash_bytes = self._volumes.trash.held_bytes(directory)
        await self._with_restic(
            order.grant, lambda restic: restic.restore(snapshot, directory, progress, trash_bytes=trash_bytes)
        )

    async def _download(self, job: Job[ReadOrder]) -> None:
        """Sends a backup to the user's client as a tar archive. restic's own archives lack hard links and holes,
        so the backup is restored into a temporary directory and packed by tar.
        """
        order = job.request
        settings = order.backup.spec.settings
        archived = ArchivedVolume(settings.size_bytes, settings.file_system if settings.size_bytes else "")

        async def read(restic: VolumeRepository, directory: Path) -> None:
            require_room = partial(self._floor.require, directory, "the download")
            snapshot, progress = order.backup.snapshot, _progress_of(job, order)
            trash_bytes = self._volumes.trash.held_bytes(directory)
            await restic.restore(
                snapshot, directory, progress, path=order.path, require_room=require_room, trash_bytes=trash_bytes
            )

        async def send(stream: ByteStream) -> None:
            async def write(data: bytes) -> None:
                await stream.write(data)
                job.progress(stream.sent_bytes, order.backup.snapshot.size_bytes)

            async with self._sources.scratch() as directory:
                fill = partial(self._with_restic, order.grant, partial(read, directory=directory))
                await self._floor.guard(directory, "the download", fill)
                await pack(directory, archived, write, order.path)

        async with self._stream(order.stream) as stream:
            await until_first_ends(send(stream), stream.failed())

    async def _restore(self, job: Job[RestoreOrder]) -> None:
        order = job.request
        if order.backup is not None:
            await self._create_volume(job, order, partial(self._read_into, job=job, order=order.backup))
            return
        async with self._stream(order.archive) as stream:

            async def pieces() -> AsyncIterator[bytes]:
                async for data in stream:
                    job.progress(stream.received_bytes)
                    yield data

            await self._create_volume(job, order, partial(unpack, pieces()))

    async def _create_volume(self, job: Job[Any], order: RestoreOrder, fill: _Fill) -> None:
        if is_path(order.volume):
            await self._fill_path(order, job.operation_id, fill)
            return
        await self._remove_restored(order.volume, job.operation_id)
        labels = {**order.labels, RESTORE_LABEL: job.operation_id}
        directory = await self._volumes.create(
            order.volume, order.settings, labels, is_incoming=bool(order.replaces)
        )
        if order.settings.size_bytes:
            await fill(directory)
            await self._volumes.store.set_complete(order.volume)
        else:
            await self._floor.guard(directory, f"volume {order.volume}", lambda: fill(directory))
            await flush(directory)

    async def _fill_path(self, order: RestoreOrder, operation_id: str, fill: _Fill) -> None:
        """Restores data to a directory or file of the host: ``fill`` writes the data into a hidden staging
        directory, from which it is then moved to the path. If the data is to replace the path's present data
        (``volume restore --replace``), it stays in the staging directory, and a later step exchanges the two.
        """
        paths, path = self._volumes.paths, order.replaces or order.volume
        replaces = path != order.volume
        if not paths.is_filled_by(path, operation_id):
            await paths.begin(path, order.labels, replaces=replaces)
            with paths.staged(path) as directory:
                await self._floor.guard(directory, path, lambda: fill(directory))
                await flush(directory)
        if not replaces:
            await paths.install(path, order.labels, operation_id)

    async def _discard(self, job: Job[str]) -> None:
        if is_path(job.request):
            await self._volumes.paths.discard(job.request)
        else:
            await self._remove_restored(job.request, job.operation_id)

    async def _remove_restored(self, name: str, operation_id: str) -> None:
        """Removes the volume of this name, but only if its label says that the restore with the ID
        ``operation_id`` has created it.
        """
        store = self._volumes.store
        found = [store.get(name)] if store.has(name) else await self._volumes.all(name)
        if any(volume.labels.get(RESTORE_LABEL) == operation_id for volume in found):
            await self._volumes.remove(name, force=True, why=Why.REDUNDANT)

    @asynccontextmanager
    async def _stream(self, end: StreamEnd | None) -> AsyncIterator[ByteStream]:
        """Opens the byte stream to a user's client. The stream cannot be resumed, so its loss raises
        FailedPrecondition, which is not retried.
        """
        if end is None:
            raise InvalidArgument("the order names no stream")
        try:
            async with connect_peer(self._identity(), end) as stream:
                yield stream
        except Unavailable as exc:
            raise FailedPrecondition(str(exc)) from exc


async def _back_up_copy(
    name: str,
    copy: copies.Copy,
    destination: Destination,
    pause_s: float,
    progress: Progress,
    restic: VolumeRepository,
) -> BackupResult:
    """Makes a restic snapshot of the point-in-time copy of a volume."""
    if isinstance(copy, IncrementalCopy):
        snapshot, (count, altered) = await both(copy.back_up(restic, progress), restic.altered_in(copy.target))
        read_bytes, duration_s = copy.read_bytes, copy.duration_s
    else:
        is_parent = not isinstance(copy, copies.SnapshotCopy) or await copy.mark_recent_files()
        devices, disk_bytes = await copies.devices_in(copy.target), await used_bytes(copy.target)
        began_s = asyncio.get_running_loop().time()
        snapshot = await restic.backup(
            copy.target,
            name,
            devices,
            progress,
            disk_bytes,
            reads_all=bool(destination.reread_notes),
            is_parent=is_parent,
        )
        snapshot = replace(snapshot, skipped_devices=len(devices), disk_bytes=disk_bytes)
        # restic does not say how much it has read, but it is at least what it has added.
        read_bytes, duration_s = snapshot.added_bytes, asyncio.get_running_loop().time() - began_s
        count, altered = await restic.altered_in(copy.target)
    return BackupResult(
        snapshot=snapshot,
        pause_s=pause_s,
        altered=altered,
        altered_count=count,
        read_bytes=read_bytes,
        duration_s=duration_s,
    )


def _causes(errors: Errors) -> dict[str, tuple[ErrorCause, ...]]:
    return {name: causes_of(error) for name, error in errors.items()}


def _outgrown(errors: Errors) -> tuple[str, ...]:
    return tuple(name for name, error in errors.items() if isinstance(error, TooManyChanges))


def _progress_of(job: Job[Any], order: ReadOrder) -> Callable[[int, int], None]:
    """Returns a callback that takes the bytes read so far and reports them as the progress of ``job``. The total
    is the size of the backup that ``order`` names; the callback ignores its second argument.
    """
    total_bytes = order.backup.snapshot.size_bytes
    return lambda done_bytes, _total_bytes: job.progress(min(done_bytes, total_bytes), total_bytes)


async def pack(
    directory: Path, volume: ArchivedVolume, write: Callable[[bytes], Awaitable[None]], path: str = ""
) -> None:
    """Passes to ``write`` the tar archive of a directory, or of one ``path`` in it, with owners, modes, xattrs,
    hard links and holes. If ``path`` is a single file, its holes are packed as zeros. A checksum follows the
    archive. The directory must not change meanwhile.
    """
    checksum, packed = Checksum(), directory.resolve() / path
    if packed.parent.resolve() != packed.parent:
        raise InvalidArgument(f'"{excerpt(path)}" leads through a symbolic link: give the path of its target')
    # The client passes the content of a single file on as it comes.
    is_directory = not strict_path.is_symlink(packed) and strict_path.is_dir(packed)
    options = ["--no-unquote", *(["--sparse"] if is_directory else [])]
    async with started([*_TAR, *options, "--file=-", f"./{path}" if path else "."], cwd=directory) as tar:
        data = header(volume)
        while data:
            checksum.update(data)
            await write(data)
            data = await tar.stdout.read(PIECE_BYTES)
    await write(checksum.trailer())


async def unpack(archive: AsyncIterable[bytes], directory: Path) -> None:
    """Unpacks an untrusted tar archive into an empty directory. Raises ProgramFailed if that fails, and then
    leaves the files that were unpacked so far.
    """
    argv = [sys.executable, "-I", "-X", "utf8", "-m", "pyswarm.agent.volumes.backups.unpack", str(directory)]
    async with started(argv, stdin=PIPE) as unpacker:
        async for data in archive:
            if not await unpacker.write(data):
                break
