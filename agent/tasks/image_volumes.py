"""Tracks the volumes that one task has for the ``VOLUME`` lines of its image and, outside Compose projects, the
task's other anonymous volumes.
"""

import asyncio
import posixpath
from collections.abc import Callable
from contextlib import suppress

from pyswarm.agent.engine import ContainerInfo, Engine, NoSuchContainer
from pyswarm.agent.engine.api import ContainerMount
from pyswarm.agent.engine.imagestore import LocalImage
from pyswarm.agent.tasks.anonymous_volumes import anonymous_databases, anonymous_mounts
from pyswarm.agent.volumes.local.task_volumes import TaskVolumes
from pyswarm.agent.volumes.local.writes import has_files, was_written
from pyswarm.common.docker.databases import (
    database_mounts,
    require_database_in_place,
)
from pyswarm.common.docker.image_content import declared_variables, declared_volumes
from pyswarm.common.docker.image_volumes import (
    added_volumes,
    clean_path,
    is_made_for,
    keeps_image_volumes,
    mounted_paths,
    with_declared,
    with_volumes,
    without_volumes,
)
from pyswarm.common.docker.unnamed_data import (
    anonymous_paths,
    held_volumes,
    reusable_volumes,
    task_keeps_unnamed_data,
)
from pyswarm.common.errors import VolumeInUse
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import Task
from pyswarm.common.types.volume import ImageMount

#: The shortest interval between checks for data in a volume. If the host is lost between the first write and the
#: next check, the managers never learn of the data.
SCAN_INTERVAL_S = 1.0
#: The share of the time that looking at a volume with many files may take.
_MAX_LOAD = 0.01
#: The interval at which volumes with data are reported again while the managers have not recorded them.
REPORT_AGAIN_S = 30.0


class ImageVolumes:
    """Tracks the volumes that one task has for the ``VOLUME`` lines of its image. It finds out which volumes have
    data, so that the managers can keep them, and removes the unwritten volumes with the container.
    """

    def __init__(self, engine: Engine, clock: Clock, task: Task, written: dict[str, str]) -> None:
        self._engine = engine
        self._clock = clock
        self._task = task
        self._keeps_all = keeps_image_volumes(task.service_labels, task.spec.container_spec)
        self._keeps_unnamed_data = task_keeps_unnamed_data(task)
        #: The names of the volumes that count as having data, by their path in the container.
        self.written = written
        #: The volumes of the replica's former task that the next container is to get, by their path.
        self._reused: dict[str, str] = {}
        self._container: ContainerInfo | None = None
        self._interval_s = SCAN_INTERVAL_S

    @property
    def declared_paths(self) -> tuple[str, ...] | None:
        """The ``VOLUME`` paths of the image at which the task's own spec has mounts. None until the container has
        started, and always None outside a Compose project, or if a label declares the image's volumes a cache.
        """
        if not self._keeps_all or self._container is None or not self._container.started:
            return None
        declared = set(map(clean_path, self._container.declared_paths))
        return tuple(sorted(declared & mounted_paths(self._task.spec.container_spec)))

    async def mounted(self, task: Task, image: LocalImage | None) -> Task:
        """Returns the task with a volume mount for each ``VOLUME`` path of its image at which its spec mounts
        nothing. Outside Compose projects, it gets only the volumes that ``take_over`` has chosen.

        A project's task is unchanged if a label declares these volumes a cache, or the image is missing. Raises
        FailedPrecondition if a new image would leave the data of a project or of a known database behind, and the
        user has not chosen that.
        """
        if self._reused:
            return with_volumes(task, {**self._reused, **added_volumes(task.spec)})
        has_database = bool(added_volumes(task.spec)) or any(database_mounts(task.spec.container_spec))
        if not (self._keeps_all or (self._keeps_unnamed_data and has_database)):
            return task
        image = image or await self._engine.image_store.find(task.spec.container_spec.image)
        if image is None:
            return task
        if self._keeps_all:
            return with_declared(task, declared_volumes(image.content))
        require_database_in_place(task, declared_volumes(image.content), declared_variables(image.content))
        return task

    async def take_over(self, holder: Task) -> bool:
        """Chooses the anonymous volumes that the task takes over from ``holder``, the replica's former task, which
        has ended on this host. Call it before the task's container starts, because only the new volumes of that
        container show what the image has in their directories.

        Returns whether the container has to be created again, with the volumes that ``mounted`` then adds.
        """
        container = await self._engine.inspect(self._task.container_name)
        await self.scan(container)
        if self.written or container.started:
            return False
        empty_paths = [
            mount.target
            for mount in self._unwritten()
            if not await asyncio.to_thread(has_files, mount.source, _mount_points(container, mount))
        ]
        is_new_image = True
        with suppress(NoSuchContainer):
            is_new_image = (await self._engine.inspect(holder.container_name)).image_id != container.image_id
        reusable = reusable_volumes(self._task, holder, empty_paths, is_new_image=is_new_image)
        self._reused = {path: name for path, name in reusable.items() if await self._engine.volumes(name)}
        return bool(self._reused)

    async def scan(self, container: ContainerInfo | None) -> None:
        """Checks the volumes that a container has for the ``VOLUME`` lines of its image, and adds those with data
        to ``written``, which maps paths in the container to volume names. With None, it uses the container as it
        was last seen, whose volumes may outlast it.
        """
        container = self._container = container or self._container
        if container is None:
            return
        began_s = self._clock.monotonic()
        for mount in self._unwritten():
            if await self._has_data(container, mount):
                self.written = {**self.written, mount.target: mount.volume}
        self._interval_s = max(SCAN_INTERVAL_S, (self._clock.monotonic() - began_s) / _MAX_LOAD)

    async def _has_data(self, container: ContainerInfo, mount: ContainerMount) -> bool:
        """Returns whether a volume counts as having data: the task has taken it over, or the container has started
        and has either written to it or got it from the managers.
        """
        if added_volumes(self._task.spec).get(mount.target) == mount.volume:
            return container.started
        if self._keeps_unnamed_data and mount.is_named:
            return True
        return container.started and await asyncio.to_thread(_is_written, container, mount)

    def needs_watch(self, task: Task) -> bool:
        """Returns whether the task's volumes for the ``VOLUME`` lines of its image must still be watched: a volume
        has no data yet, or the managers have not yet noted a volume that has data in the task. ``task`` is the
        task as they last sent it.
        """
        noted = {**held_volumes(task), **added_volumes(task.spec)}
        return bool(self._unwritten()) or not self.written.items() <= noted.items()

    async def until_written(self, report: Callable[[], None]) -> None:
        """Polls the task's volumes for the ``VOLUME`` lines of its image, and returns when one more of them has
        data. If some have data already, it calls ``report`` at intervals meanwhile, to have the managers told of
        them again.
        """
        known, reported_s = self.written, self._clock.monotonic()
        while self.written == known:
            await self._clock.sleep(self._interval_s if self._unwritten() else REPORT_AGAIN_S)
            await self.scan(None)
            if known and self._clock.monotonic() >= reported_s + REPORT_AGAIN_S:
                reported_s = self._clock.monotonic()
                report()

    async def remove_container(self, task: Task, volumes: TaskVolumes) -> None:
        """Removes the task's container, and the volumes that were created for it for the ``VOLUME`` lines of its
        image and have no data to keep. Its anonymous volumes go too, unless the managers have recorded them or
        another container has them, but those with data to keep go into the trash. ``task`` is the task as the
        managers last sent it.
        """
        container = None
        with suppress(NoSuchContainer):
            container = await self._engine.inspect(task.container_name)
        await self.scan(container)
        if self._keeps_all and self.written:
            await self._engine.remove(task.container_name)
        else:
            await self._remove_with_anonymous(task, self._container, volumes)
        if self._keeps_all:
            for mount in self._unwritten():
                if is_made_for(self._task, mount.target, mount.volume):
                    with suppress(VolumeInUse):
                        await volumes.remove_scratch(mount.volume)

    async def _remove_with_anonymous(
        self, task: Task, container: ContainerInfo | None, volumes: TaskVolumes
    ) -> None:
        """Removes the task's container together with those anonymous volumes that the managers have not added to
        the task's spec. A volume with a database or with data that the replica has held goes into the trash.
        """
        mounts = container.mounts if container is not None else ()
        databases = []
        if container is not None and container.started:
            found = anonymous_databases(task, mounts)
            databases = [mount for mount in found if await asyncio.to_thread(_is_written, container, mount)]
        held = [mount for mount in anonymous_mounts(task, mounts) if mount.target in self.written]
        # To the engine, a recorded volume is still an anonymous volume of the container that first had it.
        has_data = bool(databases or held or added_volumes(task.spec))
        await self._engine.remove(task.container_name, with_volumes=not has_data)
        for mount in anonymous_mounts(task, mounts) if has_data else ():
            if mount in databases:
                await volumes.trash_anonymous(mount.volume)
            elif mount in held:
                await volumes.trash_anonymous(mount.volume, ImageMount(task.service_name, task.slot, mount.target))
            else:
                await volumes.remove_anonymous(mount.volume)

    def _unwritten(self) -> list[ContainerMount]:
        """Returns the container's mounts of the volumes that the swarm keeps once they have data, and in which no
        data has been found yet.
        """
        if not (self._keeps_all or self._keeps_unnamed_data) or self._container is None:
            return []
        mounts = [mount for mount in self._container.mounts if mount.volume]
        if mounts and not self._keeps_all:
            container = without_volumes(self._task.spec).container_spec
            paths = anonymous_paths(container, (mount.target for mount in mounts))
            mounts = [mount for mount in mounts if mount.target in paths]
        kept = added_volumes(self._task.spec)
        return [
            mount
            for mount in mounts
            if mount.target not in self.written
            and (kept.get(mount.target) == mount.volume or is_made_for(self._task, mount.target, mount.volume))
        ]


def _is_written(container: ContainerInfo, volume: ContainerMount) -> bool:
    """Returns whether the container has written to a volume. The mount points of other mounts inside the volume do
    not count. Blocks.
    """
    return was_written(volume.source, container.created_s, container.started_s, _mount_points(container, volume))


def _mount_points(container: ContainerInfo, volume: ContainerMount) -> set[str]:
    """Returns the container's mount points inside a volume, relative to the volume."""
    inner = (mount.target for mount in container.mounts if mount.target.startswith(f"{volume.target}/"))
    return {posixpath.relpath(target, volume.target) for target in inner}
