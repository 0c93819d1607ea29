"""The job that carries out a restore drill on this host, and the removal of what a drill has left."""

import asyncio
import os
import shutil
from collections.abc import Callable, Coroutine
from contextlib import suppress
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from pyswarm.agent.drills import room
from pyswarm.agent.drills.containers import (
    allowed_part,
    copy_config,
    engine_name,
    joined,
    require_same_volumes,
    sealed,
)
from pyswarm.agent.drills.copies import Copies
from pyswarm.agent.drills.data import CopiedData, remove_directory
from pyswarm.agent.drills.failure import DrillFailed, failing_as
from pyswarm.agent.drills.images import exact_image
from pyswarm.agent.drills.seal import make_sealed_bridge
from pyswarm.agent.engine import DockerEngine, EngineError
from pyswarm.agent.engine.hostconfig import with_cpus_at_most
from pyswarm.agent.host.usage.kernel import KernelCounters
from pyswarm.agent.images.transfer import SwarmImages
from pyswarm.agent.secrets.files import FOLDER, TaskFiles
from pyswarm.agent.secrets.tmpfs import TmpfsDirectories
from pyswarm.agent.tasks.expand import expanded
from pyswarm.agent.volumes.jobs import Job, Jobs
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.agent.volumes.stores import Repositories
from pyswarm.common.docker.image_content import declared_volumes
from pyswarm.common.errors import causes_of
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, uninterrupted, until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import NodeDescription
from pyswarm.common.types.drill_order import DrillCause, DrillLevel, DrillOrder, DrillReport, DrillService
from pyswarm.proto.jobs import RUN_DRILL

log = get_logger("drills")

_DISK_POLL_S = 0.1
_REMOVAL_RETRY_S = 5.0


class _Drill:
    """The parts of one running drill, and the level that it has reached without a failure."""

    def __init__(self, job: Job[DrillOrder], engine: DockerEngine, clock: Clock, directory: Path) -> None:
        def show_wait(waits_for: str) -> None:
            job.waits_for = waits_for

        order, drill_id = job.request, job.operation_id
        self.level = DrillLevel.NONE
        #: The name of each service's container.
        self.names = {service.name: engine_name(drill_id, f"copy.{service.name}") for service in order.services}
        self.data = CopiedData(drill_id, order.data, directory)
        self.copies = Copies(engine, clock, order, self.names, show_wait)

    def report(self) -> DrillReport:
        return DrillReport(level=self.level, services=tuple(self.copies.reports.values()))


class Drills:
    """Carries out this host's drills, one at a time. ``describe`` returns the node's present description."""

    def __init__(
        self,
        engine: DockerEngine,
        store: VolumeStore,
        repositories: Repositories,
        images: SwarmImages,
        clock: Clock,
        describe: Callable[[], NodeDescription],
    ) -> None:
        self._engine = engine
        self._store = store
        self._repositories = repositories
        self._images = images
        self._clock = clock
        self._describe = describe
        #: The directory of the running drill. Only root can enter it, as it may have setuid programs.
        self._directory = Path(os.path.realpath(store.directory)) / "drill"
        self._files = TaskFiles(TmpfsDirectories(self._directory / FOLDER), TaskGroupOwner("drills"))
        self._lock = asyncio.Lock()
        self._may_have_leftovers = asyncio.Event()
        self._may_have_leftovers.set()

    def register(self, jobs: Jobs) -> None:
        """Registers the job of a drill."""
        jobs.register(RUN_DRILL, self._run)

    async def remove_leftovers(self) -> None:
        """Removes what a drill has left before the daemon started, and later what a drill has failed to remove,
        until it is cancelled.
        """
        while True:
            await self._may_have_leftovers.wait()
            try:
                async with self._lock:
                    await self._remove_all()
            except EngineError as exc:
                # The outage of an engine is logged elsewhere.
                log.debug("cannot remove the leftovers of drills yet", reason=str(exc))
                await self._clock.sleep(_REMOVAL_RETRY_S)

    async def _remove_all(self) -> None:
        self._may_have_leftovers.set()
        await self._files.remove_all()
        await self._engine.drills.remove_all()
        await remove_directory(self._directory)
        self._may_have_leftovers.clear()

    async def _run(self, job: Job[DrillOrder]) -> DrillReport:
        drill = _Drill(job, self._engine, self._clock, self._directory)
        job.waits_for = "the removal of an earlier drill's copy"
        async with self._lock:
            try:
                await uninterrupted(self._remove_all())
                self._store.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
                self._directory.mkdir(mode=0o700)
                self._require_disk(self._directory, room.restored_bytes(job.request.data))
                await self._with_disks_watched(self._carry_out(job, drill))
            except DrillFailed as exc:
                report = replace(drill.report(), cause=exc.cause, error=str(exc), noted_causes=causes_of(exc))
                if exc.cause is DrillCause.RESTORE:
                    unrestored = tuple(drill.data.errors)
                    report = replace(report, failed_data=unrestored[0], unrestored=unrestored)
                return report
            finally:
                job.waits_for = "the removal of the copy"
                await uninterrupted(self._remove_all())
                job.waits_for = ""
            return drill.report()

    async def _carry_out(self, job: Job[DrillOrder], drill: _Drill) -> None:
        services = job.request.services
        room.memory_limits(services, KernelCounters().available_bytes())
        job.waits_for = "the test of the copy's isolation"
        with failing_as(DrillCause.NOT_SEALED, "this host cannot isolate the copy"):
            network = await uninterrupted(make_sealed_bridge(self._engine, job.operation_id))
        job.waits_for = ""
        await drill.data.restore(self._repositories, job.progress)
        if drill.data.errors:
            # The other data is still tested, but the failed restore is the drill's cause.
            with suppress(DrillFailed):
                await self._start_copies(job, drill, network)
                await drill.copies.check()
            drill.data.require_restored()
        drill.level = DrillLevel.RESTORED
        if not services:
            return
        await self._start_copies(job, drill, network)
        if drill.copies.failure() is None:
            drill.level = DrillLevel.STARTED
        await drill.copies.check()
        if (failure := drill.copies.failure()) is not None:
            raise failure
        if any(service.check for service in services):
            drill.level = DrillLevel.CHECKED

    async def _start_copies(self, job: Job[DrillOrder], drill: _Drill, network: str) -> None:
        """Starts the copies whose data was restored, and returns when each is healthy or has failed."""
        order = job.request
        # The restore may have taken hours, so the memory is measured again.
        limits = room.memory_limits(order.services, KernelCounters().available_bytes())
        for secret in order.secrets:
            self._files.know(secret)
        for known in order.configs:
            self._files.know(known)
        created = []
        for service in order.services:
            if any(mount.data in drill.data.errors for mount in service.mounts):
                continue
            job.waits_for = f"the image of {service.name}"
            try:
                await self._create_container(drill, service, network, limits[service.name])
            except DrillFailed as exc:
                drill.copies.note_failure(service, exc.cause, str(exc))
            else:
                created.append(service)
        await drill.copies.start(created, limits)

    async def _create_container(
        self, drill: _Drill, service: DrillService, network: str, memory_bytes: int
    ) -> None:
        name, node = drill.names[service.name], self._describe()
        with failing_as(DrillCause.IMAGE):
            image = await exact_image(self._engine, self._images, service.task)
            require_same_volumes(service, declared_volumes(image.content))
        with failing_as(DrillCause.START):
            task = expanded(replace(allowed_part(service.task), id=new_id()), node)
            config = copy_config(
                task,
                image,
                name=name,
                data=[await drill.data.mount_for(mount) for mount in service.mounts],
                files=await uninterrupted(self._files.place(task, node)),
                directory=str(self._directory),
                memory_bytes=memory_bytes,
            )
            config = with_cpus_at_most(config, node.resources.nano_cpus)
            aliases = sorted({service.name, f"tasks.{service.name}", *service.aliases})
            config = sealed(config, network, aliases)
            if service.owner:
                config = joined(config, drill.names[service.owner])
            await uninterrupted(self._engine.drills.create_container(name, config))

    async def _with_disks_watched(self, work: Coroutine[Any, Any, None]) -> None:
        """Runs ``work``. Raises DrillFailed as soon as the disk of the restored data or a disk of the engine is
        nearly full.
        """

        async def watch() -> None:
            while True:
                self._require_disks()
                await self._clock.sleep(_DISK_POLL_S)

        try:
            await until_first_ends(work, watch())
        except DrillFailed:
            # A disk that has filled up since the last look is the cause, and not the backup.
            self._require_disks()
            raise

    def _require_disks(self) -> None:
        self._require_disk(self._directory)
        for directory in self._engine.data_dirs:
            # An engine may keep its files where this process cannot see them.
            with suppress(FileNotFoundError):
                self._require_disk(Path(directory))

    def _require_disk(self, directory: Path, needed_bytes: int = 0) -> None:
        disk, has_trash = shutil.disk_usage(directory), self._store.trash.held_bytes(directory) > 0
        kept_bytes = room.kept_free_bytes(disk.total, self._store.floor_bytes(directory), has_trash=has_trash)
        room.require_disk(needed_bytes, disk.free, kept_bytes)
