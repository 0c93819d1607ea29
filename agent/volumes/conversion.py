"""The jobs that convert a plain Docker volume into a volume with a size. Each job can be repeated, wherever it was
interrupted.

The copy counts only once it is complete, and the plain volume is removed only after that.
"""

import asyncio
from pathlib import Path
from typing import Any

from pyswarm.agent.engine import Engine, NoSuchContainer
from pyswarm.agent.volumes.jobs import Job, Jobs
from pyswarm.agent.volumes.local.deletion_plan import Part, Why
from pyswarm.agent.volumes.local.directories import flush, used_bytes
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.marks import Mark
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, NotFound, VolumeInUse, causes_of
from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.system.programs import DETACHED, ProgramFailed, require_program, run_program
from pyswarm.common.types import VolumeInfo
from pyswarm.common.types.conversion import VolumeConversion
from pyswarm.common.values.sizes import human_bytes
from pyswarm.proto import jobs as actions

_RSYNC_OPTIONS = ("-aHAXS", "--numeric-ids", "--delete", "--quiet")
_PROGRESS_INTERVAL_S = 0.5


class Conversions:
    """Does this node's part in converting an ordinary Docker volume into a volume with a fixed size, which is a
    file system in an image file. The data is copied into the new volume, which then replaces the old one. The
    constructor registers the handlers of these steps with ``jobs``.
    """

    def __init__(self, engine: Engine, host: HostVolumes, jobs: Jobs) -> None:
        self._engine = engine
        self._host = host
        self._store = host.store
        jobs.register(actions.PREPARE_CONVERSION, self._prepare)
        jobs.register(actions.COPY_CONVERSION, self._copy)
        jobs.register(actions.SWITCH_CONVERSION, self._switch)
        jobs.register(actions.ABORT_CONVERSION, self._abort)

    async def _prepare(self, job: Job[VolumeConversion]) -> None:
        order = job.request
        require_program("rsync")
        plain = await self._require_plain(order.name)
        await self._task_containers(plain)
        total = await used_bytes(Path(plain.mountpoint))
        if total > order.size_bytes:
            raise _too_small(order, total)
        async with self._store.lock(order.name):
            if self._store.has(order.name) and self._store.get(order.name).is_complete:
                raise AlreadyExists(f"this host has a volume {order.name} with a size already")
            await self._host.delete(order.name, Why.REDUNDANT, Part.IMAGE)
            await self._store.create(
                order.name, order.size_bytes, order.file_system, plain.labels, is_complete=False
            )

    async def _copy(self, job: Job[VolumeConversion]) -> None:
        order = job.request
        plain = await self._require_plain(order.name)
        await self._task_containers(plain)
        target, total = await self._host.mount(order.name), await used_bytes(Path(plain.mountpoint))
        rsync = run_program("rsync", *_RSYNC_OPTIONS, f"{plain.mountpoint}/", f"{target}/", confinement=DETACHED)
        try:
            await until_first_ends(rsync, self._show_progress(job, order.name, total))
        except ProgramFailed as exc:
            if ErrorCause.NO_ROOM in causes_of(exc):
                raise _too_small(order, total) from exc
            raise
        # After a power cut the next step is repeated, not this one.
        await flush(target)

    async def _switch(self, job: Job[VolumeConversion]) -> None:
        """Finishes the conversion of an ordinary Docker volume: marks its fixed-size copy as ready for tasks, and
        creates a Docker volume of the same name that bind-mounts the copy. The ordinary volume and the containers
        of tasks that mount it are removed.
        """
        name = job.request.name
        async with self._store.lock(name):
            plain = await self._host.plain(name)
            if plain is not None:
                # The engine keeps a volume as long as it has any container that mounts it.
                for container in await self._task_containers(plain):
                    await self._engine.remove(container)
                self._store.data(name).write_mark(Mark(set_aside=plain.set_aside))
            await self._store.set_complete(name)
            if plain is not None:
                await self._host.delete(name, Why.after_copy(plain), Part.PLAIN)
            await self._engine.create_volume(name, self._host.bind_options(name), self._store.get(name).labels)

    async def _abort(self, job: Job[VolumeConversion]) -> None:
        name = job.request.name
        async with self._store.lock(name):
            # Without the plain volume, the copy is all there is. A complete copy stays, as the engine may have
            # deleted a part of the plain one.
            if await self._host.plain(name) and self._store.has(name) and not self._store.get(name).is_complete:
                await self._host.delete(name, Why.REDUNDANT, Part.IMAGE)

    async def _require_plain(self, name: str) -> VolumeInfo:
        if (plain := await self._host.plain(name)) is None:
            raise NotFound(f"get {name}: no such plain volume")
        return plain

    async def _task_containers(self, plain: VolumeInfo) -> list[str]:
        """Returns the names of the containers that mount the volume. Raises VolumeInUse if any of them is not a
        task's container.
        """
        names = []
        for container_id in plain.used_by:
            try:
                container = await self._engine.inspect(container_id)
            except NoSuchContainer:
                continue
            if not container.task_id:
                raise VolumeInUse(f"container {container.name} uses volume {plain.name}: remove it first")
            names.append(container.name)
        return names

    async def _show_progress(self, job: Job[Any], name: str, total_bytes: int) -> None:
        volume = self._store.get(name)
        empty = self._store.used_bytes(volume) or 0
        while True:
            job.progress(min(max((self._store.used_bytes(volume) or 0) - empty, 0), total_bytes), total_bytes)
            await asyncio.sleep(_PROGRESS_INTERVAL_S)


def _too_small(order: VolumeConversion, used_bytes: int) -> FailedPrecondition:
    return FailedPrecondition(
        f"volume {order.name} holds {human_bytes(used_bytes)}, which does not fit into "
        f"{human_bytes(order.size_bytes)}: choose a larger size"
    )
