"""Carries out the steps of a task's life: prepares, starts, stops and removes its container."""

import asyncio
import signal
from collections.abc import Awaitable

import msgspec

from pyswarm.agent.engine import (
    ContainerInfo,
    EngineError,
    EngineUnavailable,
    LocalImage,
    NoSuchContainer,
    NoSuchNetwork,
)
from pyswarm.agent.tasks import transitions
from pyswarm.agent.tasks.context import NodeContext
from pyswarm.agent.tasks.creation import create_container
from pyswarm.agent.tasks.driver import TaskDriver
from pyswarm.agent.tasks.image_volumes import ImageVolumes
from pyswarm.agent.tasks.observer import ContainerObserver
from pyswarm.agent.tasks.sidecars import NetworkState
from pyswarm.agent.tasks.step_timer import StepTimer
from pyswarm.agent.tasks.traits import traits_of
from pyswarm.agent.tasks.transitions import UNHEALTHY, StepKind, TaskStep
from pyswarm.agent.tasks.watches.disk_limit import EVICTION_GRACE_S, DiskLimit
from pyswarm.common.causes import ErrorCause
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Task, TaskState, TaskStatus

log = get_logger("agent")

#: How often a task's container is created again before its start. One ``system prune`` can take the container, and
#: a moment later the network of the next container.
MAX_RECREATIONS = 3


class ContainerSteps:
    """Takes the steps that ``transitions.next_step`` chooses for one task."""

    def __init__(
        self,
        driver: TaskDriver,
        context: NodeContext,
        observer: ContainerObserver,
        image_volumes: ImageVolumes,
        disk: DiskLimit,
        timer: StepTimer,
    ) -> None:
        self._driver = driver
        self._context = context
        self._observer = observer
        self._image_volumes = image_volumes
        self._disk = disk
        self._timer = timer
        #: Whether the agent's own request to start the container is under way.
        self.is_starting = False
        #: Whether the task is prepared again, because a prune has taken the container or one of its networks, or
        #: because the container needs other volumes.
        self.is_pruned = False
        self.is_removed = False
        self._recreations = 0
        #: The container that this process has created and not started yet.
        self._created: ContainerInfo | None = None
        #: The finished search for the image of that container.
        self._provided: asyncio.Future[LocalImage | None] | None = None
        #: The same search, while the container is created again for its volumes. Another pull would prolong the
        #: replica's outage, and could bring another image than the one that was examined.
        self._image_to_keep: asyncio.Future[LocalImage | None] | None = None

    @property
    def _task(self) -> Task:
        return self._driver.task

    @property
    def _status(self) -> TaskStatus:
        return self._driver.record.status

    async def take(self, step: TaskStep) -> None:
        """Carries out a step that changes the container or the task's state."""
        match step.kind:
            case StepKind.MARK:
                mark = self._enter(step.state)
                if step.state is TaskState.STARTING:
                    # The state is stored before the start, so that a restarted agent does not start the container
                    # a second time.
                    await self.unless_ended(self._context.journal.durable(mark), is_unstarted=True)
            case StepKind.PREPARE:
                await self._unless_engine_ends(self._recreate_if_pruned(self._prepare()))
            case StepKind.START:
                await self._unless_engine_ends(self._recreate_if_pruned(self._start()))
            case StepKind.STOP:
                await self._stop()
            case StepKind.EVICT:
                await self._evict()
            case StepKind.REMOVE:
                await self._context.logs.until_read(self._task.id)
                await self._image_volumes.remove_container(self._task, self._context.volumes)
                await self._context.files.remove(self._task)
                self.is_removed = True

    async def unless_ended(self, work: Awaitable[object], *, is_unstarted: bool = False) -> bool:
        """Awaits ``work``, but cancels it if the task is told to end before it has reached STARTING, while it is
        prepared again after a prune, or if the caller knows that its container ``is_unstarted``. Returns whether
        the work has finished.
        """
        working = asyncio.ensure_future(work)
        try:
            while True:
                await self._driver.done_or_changed(working)
                if working.done():
                    working.result()
                    return True
                self._driver.changed.clear()
                unstarted = is_unstarted or self.is_pruned or self._status.state.rank < TaskState.STARTING.rank
                if unstarted and self._driver.must_end:
                    return False
        finally:
            working.cancel()
            await asyncio.gather(working, return_exceptions=True)

    async def _unless_engine_ends(self, work: Awaitable[None]) -> None:
        """Awaits the pull, creation or start for the task. If that fails and the engine no longer answers, it
        raises EngineUnavailable, so that the step is tried again.
        """
        try:
            await work
        except EngineError as exc:
            # An engine that shuts down fails the requests that are under way with ordinary errors.
            if not exc.retryable:
                await self._observer.inspect()
            raise

    async def _recreate_if_pruned(self, work: Awaitable[None]) -> None:
        """Awaits the creation or start of the task's container. If the container or one of its networks turns out
        to be gone, and the container has never run, it has the loop prepare the task again.
        """
        try:
            await work
        except (NoSuchContainer, NoSuchNetwork) as exc:
            # A client that has attached to the container would miss the output of the next one.
            may_be_attached = self._task.spec.pyswarm.await_attach and self._status.state is TaskState.STARTING
            if not self._observer.is_unstarted or may_be_attached or self._recreations == MAX_RECREATIONS:
                raise
            log.info("creating a task's container again", task=self._task.id, reason=str(exc))
            if await self._observer.inspect() is not None:
                await self._context.engine.remove(self._task.container_name, with_volumes=True)
            self._recreations += 1
            self.is_pruned = True

    async def _prepare(self) -> None:
        """Gets the task's image, sets up its networks, secrets, configs and volumes, creates its container, and
        sets the task's state to READY.

        A task that shares another task's network namespace waits for that task before its container is created.
        The method returns early if the task has to end while it waits for its image or for that other task.
        """
        task, context = self._task, self._context
        context.networks.use(task)
        providing = self._image_to_keep or asyncio.ensure_future(context.images.provide(task, self._note))
        self._image_to_keep = None
        with self._timer.paused():
            if not await self.unless_ended(providing):
                return
        if self._network is NetworkState.PENDING:
            self._driver.set_status(transitions.awaiting_network(self._status, task.spec.pyswarm.network_service))
            with self._timer.paused():
                await self.unless_ended(context.shared_networks.until_decided(task))
        if self._network is not NetworkState.UP:
            return
        container = await create_container(context, task, providing.result(), self._image_volumes)
        if task.replaces:
            # The managers choose the order of the update as soon as the task is ready.
            self._observer.traits = traits_of(self._task, await context.engine.inspect(task.container_name))
        # This comes before READY, at which a stop-first update stops the old task.
        await self._observer.report_image_port(task.forbidden_image_ports)
        self._created, self._provided, self.is_pruned = container, providing, False
        self._observer.is_outdated = False
        self._enter(TaskState.READY, container)

    @property
    def _network(self) -> NetworkState:
        return self._context.shared_networks.state_for(self._task)

    def _note(self, remark: str) -> None:
        """Appends a remark to the message of the task's status, in place of an earlier remark."""
        self._driver.set_status(transitions.noted(self._status, remark))

    async def _start(self) -> None:
        """Starts the task's container, unless it was started before, and updates the task's status. If the task
        takes over anonymous volumes, it has the loop prepare the task with these volumes first.
        """
        name, holder = self._task.container_name, self._context.ended_holder(self._task)
        if holder is not None and await self._image_volumes.take_over(holder):
            await self._context.engine.remove(name, with_volumes=True)
            self.is_pruned, self._image_to_keep = True, self._provided
            return
        created, self._created = self._created, None
        container = created or await self._context.engine.inspect(name)
        self._context.networks.introduce(self._task, container)
        # An earlier agent may have started the container, and ended before it could store that.
        if not container.started:
            # The files are gone if the host was restarted after the container was created.
            await self._context.files.place(self._task, self._context.describe())
            await self._context.volumes.mount(self._task)
            await self._context.single_files.provide(self._task)
            await self._context.networks.restrict_ports(self._task)
            await self._context.networks.require_isolation(self._task)
            self.is_starting = True
            try:
                await self._request_start()
                self._context.metrics.container_starts.inc()
                container = await self._context.engine.inspect(name)
                self._observer.shown = container
            except (EngineUnavailable, NoSuchContainer, NoSuchNetwork):
                raise
            except EngineError as exc:
                raise EngineError(f"starting container failed: {exc}", ErrorCause.START_FAILED) from exc
            finally:
                self.is_starting = False
        await self._observer.update_status(container)

    async def _request_start(self) -> None:
        """Has the engine start the container, which from then on may have run, unless the engine has missed the
        container or a network.
        """
        was_unstarted, self._observer.is_unstarted = self._observer.is_unstarted, False
        try:
            await self._context.engine.start(self._task.container_name)
        except (NoSuchContainer, NoSuchNetwork):
            self._observer.is_unstarted = was_unstarted
            raise

    async def _stop(self) -> None:
        """Stops the task's container, after the tasks that share its network namespace (sidecars), and sets the
        final status.
        """
        container = before = await self._observer.inspect()
        if container is not None and container.started and not container.running:
            self._driver.set_status(await self._observer.status_of(container))
            return
        # A task that is out of service has failed, even if the managers told it to end.
        unwanted = self._driver.must_end and not self._status.is_out_of_service
        if container is not None:
            if self._driver.given_up:
                # During its grace period the container must not answer for an address that may belong to another
                # task by now.
                await self._context.engine.cut_off(container.name)
            await self._context.networks.prepare_stop(self._task, container)
            await self._end_sidecars()
            if self._task.stop_grace_ns == 0:
                # Engines send the stop signal first, even without a grace period.
                await self._context.engine.kill(container.name, signal.SIGKILL)
            await self._context.engine.stop(container.name, self._task.stop_grace_s)
            container = await self._observer.inspect()
        await self._image_volumes.scan(container)
        if transitions.has_exited(self._status) and not unwanted:
            # The kernel's word counts if the engine still shows the container as running.
            ended = None if container is None else msgspec.structs.replace(container, running=False)
            self._driver.set_status(await self._observer.status_of(ended))
        elif unwanted or container is None:
            self._driver.set_status(transitions.stopped(self._status, container, self._driver.now()))
        else:
            # Health checks go on during the grace period and then fail because of the stop, so the earlier output
            # is reported.
            complaint = before.complaint if before is not None else ""
            unhealthy_container = msgspec.structs.replace(container, health=UNHEALTHY, complaint=complaint)
            self._driver.set_status(transitions.finished(self._status, unhealthy_container, self._driver.now()))

    async def _evict(self) -> None:
        """Stops a container that exceeds its disk limit, with a short grace period, and fails its task."""
        if (container := await self._observer.inspect()) is not None:
            await self._context.networks.prepare_stop(self._task, container)
            await self._end_sidecars()
            await self._context.engine.stop(container.name, min(EVICTION_GRACE_S, self._task.spec.stop_grace_s))
        await self._image_volumes.scan(container)
        disk = self._disk
        self._driver.set_status(
            transitions.evicted(self._status, disk.exceeded_bytes, disk.limit_bytes, self._driver.now())
        )

    async def _end_sidecars(self) -> None:
        # The sidecars have grace periods and limits of their own.
        with self._timer.paused():
            await self._context.shared_networks.end_sidecars(self._task.id)

    def _enter(self, state: TaskState, container: ContainerInfo | None = None) -> int:
        return self._driver.set_status(transitions.entered(self._status, state, self._driver.now(), container))
