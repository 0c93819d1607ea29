"""Tracks the volumes that one task has for the ``VOLUME`` lines of its image: all of them in a Compose project,
and otherwise those of a known database, together with that database's other anonymous volumes.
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
from pyswarm.agent.volumes.local.writes import was_written
from pyswarm.common.docker.databases import (
    anonymous_database_paths,
    database_mounts,
    require_database_in_place,
    task_keeps_database,
)
from pyswarm.common.docker.image_content import declared_variables, declared_volumes
from pyswarm.common.docker.image_volumes import (
    added_volumes,
    clean_path,
    is_made_for,
    keeps_image_volumes,
    mounted_paths,
    with_declared,
    without_volumes,
)
from pyswarm.common.errors import VolumeInUse
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import Task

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
        self._keeps_database = task_keeps_database(task)
        #: The names of the volumes that count as having data, by their path in the container.
        self.written = written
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
        nothing.

        The task is unchanged if it is not part of a Compose project, a label declares these volumes a cache, or
        the image is missing. Raises FailedPrecondition if a new image would leave the data of a project or of a
        known database behind, and the user has not chosen that.
        """
        has_database = bool(added_volumes(task.spec)) or any(database_mounts(task.spec.container_spec))
        if not (self._keeps_all or (self._keeps_database and has_database)):
            return task
        image = image or await self._engine.image_store.find(task.spec.container_spec.image)
        if image is None:
            return task
        if self._keeps_all:
            return with_declared(task, declared_volumes(image.content))
        require_database_in_place(task, declared_volumes(image.content), declared_variables(image.content))
        return task

    async def scan(self, container: ContainerInfo | None) -> None:
        """Checks the volumes that a started container has for the ``VOLUME`` lines of its image, and adds those
        with data to ``written``, which maps paths in the container to volume names. A volume that the managers
        have added to the task's spec counts as having data. With None, it uses the container as it was last seen,
        whose volumes may outlast it.
        """
        container = self._container = container or self._container
        if container is None or not container.started:
            return
        began_s, kept = self._clock.monotonic(), added_volumes(self._task.spec)
        for mount in self._unwritten():
            if kept.get(mount.target) == mount.volume or await asyncio.to_thread(_is_written, container, mount):
                self.written = {**self.written, mount.target: mount.volume}
        self._interval_s = max(SCAN_INTERVAL_S, (self._clock.monotonic() - began_s) / _MAX_LOAD)

    def needs_watch(self, task: Task) -> bool:
        """Returns whether the task's volumes for the ``VOLUME`` lines of its image must still be watched: a volume
        has no data yet, or the managers have not yet added a volume that has data to the task's spec. ``task`` is
        the task as they last sent it.
        """
        return bool(self._unwritten()) or not self.written.items() <= added_volumes(task.spec).items()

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
        image and have no data to keep. Its anonymous volumes go too, unless the managers have recorded them, but
        one that has a database goes into the trash. ``task`` is the task as the managers last sent it.
        """
        container = None
        with suppress(NoSuchContainer):
            container = await self._engine.inspect(task.container_name)
        if self._keeps_all:
            await self.scan(container)
        if self._keeps_all and self.written:
            await self._engine.remove(task.container_name)
        else:
            await self._remove_with_anonymous(task, container, volumes)
        if self._keeps_all:
            for mount in self._unwritten():
                if is_made_for(self._task, mount.target, mount.volume):
                    with suppress(VolumeInUse):
                        await volumes.remove_scratch(mount.volume)

    async def _remove_with_anonymous(
        self, task: Task, container: ContainerInfo | None, volumes: TaskVolumes
    ) -> None:
        """Removes the task's container together with those anonymous volumes that the managers have not added to
        the task's spec. A volume into which the container has written a database goes into the trash.
        """
        mounts = container.mounts if container is not None else ()
        databases = []
        if container is not None and container.started:
            found = anonymous_databases(task, mounts)
            databases = [mount for mount in found if await asyncio.to_thread(_is_written, container, mount)]
        # To the engine, a recorded volume is still an anonymous volume of the container that first had it.
        has_data = bool(databases or added_volumes(task.spec))
        await self._engine.remove(task.container_name, with_volumes=not has_data)
        if has_data:
            for mount in anonymous_mounts(task, mounts):
                await volumes.remove_anonymous(mount.volume, is_database=mount in databases)

    def _unwritten(self) -> list[ContainerMount]:
        """Returns the container's mounts of the volumes that the swarm keeps once they have data, and in which no
        data has been found yet.
        """
        if not (self._keeps_all or self._keeps_database) or self._container is None:
            return []
        mounts = [mount for mount in self._container.mounts if mount.volume]
        if mounts and not self._keeps_all:
            container = without_volumes(self._task.spec).container_spec
            paths = anonymous_database_paths(container, (mount.target for mount in mounts))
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
    inner = (mount.target for mount in container.mounts if mount.target.startswith(f"{volume.target}/"))
    mount_points = {posixpath.relpath(target, volume.target) for target in inner}
    return was_written(volume.source, container.created_s, container.started_s, mount_points)
