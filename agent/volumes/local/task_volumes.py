"""Makes a task's volumes ready before its container starts, and rewrites the task's mounts so that Docker Engine
bind-mounts pyswarm's fixed-size volumes.
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from msgspec.structs import replace

from pyswarm.agent.engine import Engine
from pyswarm.agent.engine.keeper import is_recreated
from pyswarm.agent.volumes.local.deletion_plan import Part, Why
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.marks import plain_data
from pyswarm.agent.volumes.local.store import VolumeDamaged
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.labels import PROJECT_LABEL, VOLUME_LABEL
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, decode_paths, source_of
from pyswarm.common.docker.volume_drivers import local_options
from pyswarm.common.errors import FailedPrecondition, PyswarmError, VolumeInUse
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Task, VolumeInfo
from pyswarm.common.types.container import Driver, Mount, VolumeOptions
from pyswarm.common.types.volume import ImageMount, TaskVolume
from pyswarm.common.volumes.epochs import epoch_label
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.common.volumes.settings import engine_options

log = get_logger("agent")


class TaskVolumes:
    """Creates, checks and mounts a task's volumes before its container starts. If the managers say that a volume
    of the driver ``local`` has data, and this host has lost the volume, the task is rejected instead of getting an
    empty volume.
    """

    def __init__(self, engine: Engine, host: HostVolumes) -> None:
        self._engine = engine
        self._host = host
        self._store = host.store

    @asynccontextmanager
    async def provided(self, task: Task) -> AsyncIterator[Task]:
        """Makes the task's volumes ready, and yields the task with its mounts rewritten for the engine. The block
        creates the container. The templates in ``task`` must be filled in already.

        After an error that is not retryable, which rejects the task, the volumes that were created here are
        removed again.
        """
        container, wanted = task.spec.container_spec, {volume.name: volume for volume in task.volumes}
        created: list[str] = []
        try:
            mounts = [await self._provide(mount, wanted.get(mount.source), created) for mount in container.mounts]
            yield replace(task, spec=replace(task.spec, container_spec=replace(container, mounts=tuple(mounts))))
        except PyswarmError as exc:
            if not exc.retryable:
                await self._remove(created)
            raise

    async def require_paths(self, task: Task) -> None:
        """Checks the host paths that a task mounts. Raises FailedPrecondition if the task would start without the
        data of a recorded path, for example because its disk is not mounted.

        For a task with recorded paths or of a Compose project, it also raises FailedPrecondition if a symbolic
        link leads a mount out of restored or moved data, and the project has a record of the mounted path or the
        swarm would refuse to back up the link's target.
        """
        for volume in task.volumes:
            if is_path(volume.name):
                await self._host.paths.require_for_task(volume)
        if task.paths or PROJECT_LABEL in task.service_labels:
            recorded = decode_paths(task.service_labels.get(PATHS_LABEL, ""))
            for source in filter(None, map(source_of, task.spec.container_spec.mounts)):
                await self._host.paths.require_no_received_link(source, is_recorded=source in recorded)

    async def mount(self, task: Task) -> None:
        """Checks the host paths that a task mounts, and mounts the task's fixed-size volumes again, as the host
        may have restarted since the task's container was created.
        """
        await self.require_paths(task)
        for volume in task.volumes:
            if self._store.has(volume.name):
                await self._host.mount(volume.name, is_synchronous=volume.is_synchronous)

    async def _provide(self, mount: Mount, wanted: TaskVolume | None, created: list[str]) -> Mount:
        """Makes the volume of one mount ready, and returns the mount as the engine has to get it. The name of a
        volume that it creates is added to ``created``.
        """
        name = mount.source
        driver = mount.volume_options.driver_config if mount.volume_options is not None else None
        if mount.type != "volume" or (driver is not None and driver.name not in ("", "local")):
            return mount
        await self._host.upkeep.recovered()
        if wanted is None and not self._store.has(name) and not self._host.shelter.has(name):
            return mount
        wanted = wanted or TaskVolume(name=name)
        if wanted.epoch:
            options, label = mount.volume_options or VolumeOptions(), epoch_label(wanted.uid, wanted.epoch, name)
            mount = replace(mount, volume_options=replace(options, labels=options.labels | label))
        async with self._store.lock(name):
            existing = next(iter(await self._engine.volumes(name)), None)
            plain = plain_data(existing) if existing is not None else None
            if self._host.shelter.has(name) or (plain is not None and plain.mark().set_aside is not None):
                await self._host.set_aside.secure(name)
                # If the copy is sheltered or loses its pointer meanwhile, these options make the engine add one.
                return _with_options(mount, self._host.shelter.pointer_options(name))
            if not await self._ensure(mount, wanted, existing, created):
                return _with_options(mount, engine_options(local_options(mount)))
        await self._host.mount(name, is_synchronous=wanted.is_synchronous)
        if not self._store.get(name).is_complete:
            raise FailedPrecondition(f"volume {name} on {os.uname().nodename} is a copy that is not ready for use")
        async with self._store.lock(name):
            if self._store.get(name).is_unused:
                await self._store.mark(name, is_unused=False)
        await self._grow(wanted)
        # The options are given with every mount, because the engine would make a plain volume of one that it has
        # forgotten.
        return _with_options(mount, self._host.bind_options(name))

    async def _ensure(
        self, mount: Mount, wanted: TaskVolume, existing: VolumeInfo | None, created: list[str]
    ) -> bool:
        """Returns whether the task's volume is a fixed-size volume, and creates it if it is new and ``wanted`` has
        a size. The name of a created volume is added to ``created``. Raises FailedPrecondition if, for example,
        this host has lost the volume's data, or has both an ordinary Docker volume and a usable fixed-size volume
        of this name.
        """
        name, host = wanted.name, os.uname().nodename
        if existing is not None and not self._host.is_bind(existing):
            if self._store.has(name) and self._store.get(name).is_complete:
                raise FailedPrecondition(
                    f"{host} has both a plain volume {name} and one with a size: remove the plain one with "
                    f"{quoted_command('docker volume rm', name)} on the engine's own socket"
                )
            if wanted.size_bytes and "size" in local_options(mount) and "size" not in existing.options:
                size = option("--size", local_options(mount)["size"])
                update = quoted_command("pyswarm volume update", on_host(host, name), size)
                raise FailedPrecondition(f"volume {name} is on {host} without a size: give it one with {update}")
            lacks_label = wanted.is_labelled and VOLUME_LABEL not in existing.labels
            if lacks_label or (wanted.has_data and is_recreated(existing.labels, existing.mountpoint)):
                raise VolumeDamaged(name, f"it was deleted on {host}, and another one was made in its place")
            return False
        if self._store.has(name):
            return True
        if existing is not None or (wanted.has_data and wanted.size_bytes):
            raise self._host.missing(name)
        if wanted.has_data:
            raise VolumeDamaged(name, f"the engine of {host} no longer has it")
        if not wanted.size_bytes:
            return False
        labels = mount.volume_options.labels if mount.volume_options is not None else {}
        await self._store.create(name, wanted.size_bytes, wanted.file_system, labels)
        created.append(name)
        return True

    async def _grow(self, wanted: TaskVolume) -> None:
        if wanted.size_bytes <= self._store.get(wanted.name).size_bytes:
            return
        try:
            await self._host.grow(wanted.name, wanted.size_bytes)
        except FailedPrecondition as exc:
            # A database is better off with its old size than stopped.
            log.warning("a volume keeps its size", volume=wanted.name, reason=str(exc))

    async def remove_scratch(self, name: str) -> None:
        """Deletes a volume that was made for one task and has no data to keep. Raises VolumeInUse."""
        async with self._store.lock(name):
            await self._host.delete(name, Why.REDUNDANT, Part.ENGINE)

    async def remove_anonymous(self, name: str) -> None:
        """Deletes an anonymous volume of a task whose container is gone."""
        await self._remove_anonymous(name, Why.REDUNDANT)

    async def trash_anonymous(self, name: str, mount: ImageMount | None = None) -> None:
        """Moves an anonymous volume of a task whose container is gone into the trash. Of the volumes with the same
        ``mount``, the trash keeps only the newest and the largest.
        """
        await self._remove_anonymous(name, Why.LEFT_BY_TASK, mount.display_name if mount is not None else "")

    async def _remove_anonymous(self, name: str, why: Why, display_name: str = "") -> None:
        """Removes a volume, which stays if another container has it or the removal fails, as on a full disk."""
        try:
            with suppress(VolumeInUse):
                await self._host.remove(name, force=True, why=why, display_name=display_name)
        except PyswarmError as exc:
            log.warning("the anonymous volume of a removed task stays", volume=name, reason=str(exc))

    async def _remove(self, names: list[str]) -> None:
        for name in names:
            try:
                await self._host.remove(name, why=Why.REDUNDANT)
            except PyswarmError as exc:
                log.warning("the volume of a rejected task stays", volume=name, reason=str(exc))


def _with_options(mount: Mount, options: dict[str, str]) -> Mount:
    driver = Driver(name="local", options=options) if options else None
    return replace(mount, volume_options=replace(mount.volume_options or VolumeOptions(), driver_config=driver))
