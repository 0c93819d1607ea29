"""Does this host's part in moving a volume or a host path to another host. The leader's part is in
``manager.volume_data.operations.move``.

The copy on the target host is kept from the tasks until all of its data has arrived:

- An ordinary Docker volume is copied into a Docker volume of another name, whose directory is renamed in the end.
- The copy of a fixed-size xfs volume is marked as incomplete.
- A path's copy is in a hidden directory.
"""

import asyncio
import hashlib
import os
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path

from pyswarm.agent.engine import Engine, NoSuchContainer
from pyswarm.agent.volumes.jobs import Job, Jobs
from pyswarm.agent.volumes.local.deletion_plan import Part, Why
from pyswarm.agent.volumes.local.directories import flush, used_bytes
from pyswarm.agent.volumes.local.floor import Floor
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.marks import Mark, VolumeData
from pyswarm.agent.volumes.moves import rsync
from pyswarm.agent.volumes.moves.changed import InitialListing
from pyswarm.agent.volumes.paths.files import Files
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import MOVE_LABEL, VOLUME_LABEL
from pyswarm.common.docker.recorded_paths import FILE_LABEL
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, NotFound
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import rename_durably
from pyswarm.common.system.programs import require_program
from pyswarm.common.types import VolumeInfo
from pyswarm.common.types.move import STAGING_PREFIX, MovedVolume, MoveRound
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.common.volumes.settings import BTRFS
from pyswarm.proto import jobs as actions
from pyswarm.proto.jobs import MovedVolumes

#: How many initial listings the source keeps. It is not told of a move that is cancelled, so it keeps the listings
#: of the latest moves.
_MAX_BASELINES = 32


def staging_name(name: str) -> str:
    """Returns the name of the temporary Docker volume that receives the data when the ordinary Docker volume
    ``name`` is moved to this host. It depends only on ``name``, so that a later move finds and removes what an
    interrupted move has left.
    """
    return STAGING_PREFIX + hashlib.sha256(name.encode()).hexdigest()[:12]


class Mover:
    """Runs this host's jobs in moves of volumes, both as the source and as the target."""

    def __init__(self, engine: Engine, volumes: HostVolumes, clock: Clock) -> None:
        self._engine = engine
        self._volumes = volumes
        self._store = volumes.store
        self._paths = volumes.paths
        self._floor = Floor(volumes.store, clock)
        #: The initial listing of each volume, by name. Without a listing, as after a restart, the last round reads
        #: all files.
        self._baselines: dict[str, InitialListing] = {}

    def register(self, jobs: Jobs) -> None:
        """Registers with ``jobs`` the handlers for the steps of moving a volume to another host, both as the
        source and as the target.
        """
        jobs.register(actions.MEASURE_MOVE, self._measure)
        jobs.register(actions.SEND_MOVE, self._send)
        jobs.register(actions.REMOVE_MOVED, self._remove)
        jobs.register(actions.PREPARE_MOVE, self._prepare)
        jobs.register(actions.RECEIVE_MOVE, self._receive)
        jobs.register(actions.INSTALL_MOVE, self._install)
        jobs.register(actions.DISCARD_MOVE, self._discard)

    # --- the source ---

    async def _measure(self, job: Job[MovedVolumes]) -> MovedVolumes:
        measured = []
        for moved in job.request:
            if is_path(moved.name):
                measured.append(await self._measured_path(moved))
            else:
                measured.append(await self._measured(moved.name))
        return tuple(measured)

    async def _measured_path(self, moved: MovedVolume) -> MovedVolume:
        require_program("rsync")
        files = await self._source_files(moved, tasks_may_run=True)
        self._baselines.pop(moved.name, None)
        if not files.is_file:
            self._keep_baseline(moved.name, await InitialListing.of(files.path))
        size_bytes = await used_bytes(files.path, files.excluded)
        return MovedVolume(name=moved.name, mount_point=moved.mount_point, used_bytes=size_bytes)

    async def _source_files(self, moved: MovedVolume, *, tasks_may_run: bool) -> Files:
        """Returns the files to send for a volume or a host path that is moved to another host.

        Raises an error if the files are in use: by a running task unless ``tasks_may_run`` is set, or by a
        container that is not a task's. For a path, only running containers that can write to it count. A path that
        contains a network file system is refused too.
        """
        if not is_path(moved.name):
            directory = await self._volumes.directory(moved.name)
            await self._require_unused(await self._volume_info(moved.name), tasks_may_run=tasks_may_run)
            return Files(directory)
        files = await self._paths.files(moved.name, moved.mount_point, moved.inner_disks)
        if files.shares:
            raise FailedPrecondition(
                f"{moved.name} contains the network file system {files.shares[0]}: unmount it"
            )
        await self._paths.require_unused(moved.name, tasks_may_run=tasks_may_run, readers_may_run=True)
        return files

    async def _measured(self, name: str) -> MovedVolume:
        """Returns the size, file system and usage of a volume that is about to be moved to another host. Unless
        the volume has btrfs, and so is sent with ``btrfs send``, it also notes the files' inodes and change times,
        by which the last run of rsync finds the changed files.
        """
        directory, info = await self._volumes.directory(name), await self._volume_info(name)
        await self._require_unused(info, tasks_may_run=True)
        usage = info.usage
        if usage is not None and usage.file_system == BTRFS:
            require_program("btrfs")
        else:
            require_program("rsync")
            self._baselines.pop(name, None)
            self._keep_baseline(name, await InitialListing.of(directory))
        return MovedVolume(
            name=name,
            options=info.options,
            size_bytes=usage.size_bytes if usage is not None else 0,
            file_system=usage.file_system if usage is not None else "",
            used_bytes=usage.used_bytes if usage is not None else await used_bytes(directory),
            set_aside=info.set_aside,
        )

    def _keep_baseline(self, name: str, baseline: InitialListing) -> None:
        self._baselines[name] = baseline
        if len(self._baselines) > _MAX_BASELINES:
            del self._baselines[next(iter(self._baselines))]

    async def _volume_info(self, name: str) -> VolumeInfo:
        if found := await self._volumes.all(name):
            return found[0]
        raise NotFound(f"get {name}: no such volume")

    async def _require_unused(self, info: VolumeInfo, *, tasks_may_run: bool) -> None:
        """Raises FailedPrecondition if a container that is not a task's mounts the volume, even a stopped one, or
        if a running task mounts it and ``tasks_may_run`` is false.
        """
        for container_id in info.used_by:
            with suppress(NoSuchContainer):
                container = await self._engine.inspect(container_id)
                if not container.task_id or (container.running and not tasks_may_run):
                    raise FailedPrecondition(
                        f"container {container.name} uses volume {info.name}: remove it first"
                    )

    async def _send(self, job: Job[MoveRound]) -> int:
        """Runs rsync once to send a volume or a host path to the host that it is moving to, and returns the number
        of bytes sent. A move calls this several times, the last time while the tasks are stopped.
        """
        order = job.request
        name = order.volume.name
        # A round that fails loses the listing, because the target may have lost power with a file half written.
        baseline = self._baselines.pop(name, None)
        async with job.stream() as stream:
            files = await self._source_files(order.volume, tasks_may_run=not order.is_last)
            if is_path(name) and files.is_file != (FILE_LABEL in order.volume.labels):
                raise FailedPrecondition(f"{name} has changed between file and directory: try again in a minute")
            job.progress(0, order.volume.used_bytes if order.is_first else 0)
            await rsync.send(stream, files, is_first=order.is_first, is_last=order.is_last, baseline=baseline)
        if baseline is not None and not order.is_last:
            self._keep_baseline(name, baseline)
        return stream.sent_bytes

    async def _remove(self, job: Job[MovedVolumes]) -> None:
        for moved in job.request:
            for info in await self._volumes.all(moved.name):
                await self._require_unused(info, tasks_may_run=False)
                # The engine keeps a volume for as long as the containers of earlier tasks exist.
                for container_id in info.used_by:
                    await self._engine.remove(container_id)
                # The engine refuses to delete files behind a link, but the trash takes the link.
                why = Why.NAMED if strict_path.is_symlink(info.mountpoint) else Why.after_copy(info)
                await self._volumes.remove(moved.name, force=True, why=why)

    # --- the target ---

    async def _prepare(self, job: Job[MovedVolumes]) -> None:
        volumes = job.request
        for moved in volumes:
            if is_path(moved.name):
                await self._paths.require_writable(moved.name)
            elif await self._volumes.all(moved.name):
                raise _name_taken_error(moved.name)
            require_program("btrfs" if moved.file_system == BTRFS else "rsync")
        await self._discard(job)
        needed_bytes = 0
        for moved in volumes:
            if is_path(moved.name):
                needed_bytes += moved.used_bytes
                await self._floor.require(Path(moved.name), "the copy", needed_bytes)
                await self._paths.begin(moved.name, moved.labels)
            elif not moved.size_bytes:
                copy = await self._engine.create_volume(staging_name(moved.name), moved.options, moved.labels)
                VolumeData(copy.name, Path(copy.mountpoint)).write_mark(Mark(is_incoming=True))
                needed_bytes += moved.used_bytes
                await self._floor.require(Path(copy.mountpoint), "the copy", needed_bytes)
            elif moved.file_system != BTRFS:
                async with self._store.lock(moved.name):
                    size_bytes, file_system = moved.size_bytes, moved.file_system
                    await self._store.create(moved.name, size_bytes, file_system, moved.labels, is_complete=False)

    async def _copy_directory(self, moved: MovedVolume) -> Path:
        if not moved.size_bytes:
            if copies := await self._engine.volumes(staging_name(moved.name)):
                return Path(copies[0].mountpoint)
        elif self._store.is_incomplete(moved.name):
            return await self._volumes.mount(moved.name)
        raise NotFound(f"the copy of volume {moved.name} was removed")

    async def _receive(self, job: Job[MoveRound]) -> None:
        order = job.request
        moved = order.volume
        async with job.stream() as stream, AsyncExitStack() as opened:
            if is_path(moved.name):
                directory = opened.enter_context(self._paths.staged(moved.name))
            else:
                directory = await self._copy_directory(moved)
            receive = partial(rsync.receive, stream, directory, is_last=order.is_last)
            if moved.size_bytes:
                await receive()
            else:
                # Nothing but the floor limits what a sender writes into a plain volume.
                await self._floor.guard(directory, "the copy", receive)
            await flush(directory)
        # The path is checked in this job, because a failure now still lets the tasks continue at the source.
        if is_path(moved.name) and order.is_last:
            await self._paths.require_writable(moved.name)

    async def _install(self, job: Job[MovedVolume]) -> None:
        moved = job.request
        if is_path(moved.name):
            await self._paths.install(moved.name, moved.labels, job.operation_id)
            return
        async with self._store.lock(moved.name):
            if moved.size_bytes:
                if any(not self._volumes.is_bind(info) for info in await self._engine.volumes(moved.name)):
                    raise _name_taken_error(moved.name)
                self._store.data(moved.name).write_mark(Mark(set_aside=moved.set_aside))
                await self._store.set_complete(moved.name)
                return
            if moved.set_aside is not None and self._volumes.shelter.has(moved.name):
                return
            directory = await self._copy_directory(moved)
            labels = {**moved.labels, VOLUME_LABEL: "", MOVE_LABEL: job.operation_id}
            volume = await self._engine.create_volume(moved.name, moved.options, labels)
            if volume.labels.get(MOVE_LABEL) != job.operation_id or volume.used_by:
                raise _name_taken_error(moved.name)
            # The directory is gone already if a daemon was killed after this step.
            if strict_path.exists(directory):
                await asyncio.to_thread(rename_durably, directory, Path(volume.mountpoint))
            if moved.set_aside is not None:
                VolumeData(moved.name, Path(volume.mountpoint)).write_mark(Mark(set_aside=moved.set_aside))
                await self._volumes.set_aside.secure(moved.name)

    async def _discard(self, job: Job[MovedVolumes]) -> None:
        for moved in job.request:
            if is_path(moved.name):
                await self._paths.discard(moved.name)
            elif not moved.size_bytes:
                await self._volumes.remove(staging_name(moved.name), force=True, why=Why.REDUNDANT)
            elif self._store.is_incomplete(moved.name):
                async with self._store.lock(moved.name):
                    await self._volumes.delete(moved.name, Why.REDUNDANT, Part.IMAGE)


def _name_taken_error(name: str) -> AlreadyExists:
    """Returns the error for a target that has a volume of this name already."""
    command = quoted_command("pyswarm volume rm", on_host(os.uname().nodename, name))
    return AlreadyExists(f"a volume {name} exists already: choose another node, or run {command}")
