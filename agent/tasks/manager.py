"""Runs one task of a service on this node: prepares, starts, watches, stops and removes its container. The module
``transitions`` decides which of these steps comes next.
"""

import asyncio
import signal
from collections.abc import Awaitable, Coroutine
from functools import partial
from typing import Any

import msgspec

from pyswarm.agent.engine import (
    ContainerInfo,
    EngineError,
    EngineUnavailable,
    HealthCheck,
    NoSuchContainer,
    NoSuchNetwork,
)
from pyswarm.agent.tasks import transitions
from pyswarm.agent.tasks.context import NodeContext
from pyswarm.agent.tasks.creation import create_container
from pyswarm.agent.tasks.db import DropTask, TaskRecord
from pyswarm.agent.tasks.disk_limit import EVICTION_GRACE_S, DiskLimit
from pyswarm.agent.tasks.driver import TaskDriver
from pyswarm.agent.tasks.early_checks import EarlyChecks, early_check_of
from pyswarm.agent.tasks.image_volumes import ImageVolumes
from pyswarm.agent.tasks.lost_networks import lost_networks
from pyswarm.agent.tasks.port_readiness import (
    AwaitedPorts,
    PortReadiness,
    describe_closed,
    open_among,
    ports_to_await,
    service_ports,
)
from pyswarm.agent.tasks.sidecars import NetworkState, health_wait_s, network_state
from pyswarm.agent.tasks.traits import traits_of
from pyswarm.agent.tasks.transitions import HEALTHY, STARTING, UNHEALTHY, Situation, StepKind, TaskStep
from pyswarm.common.docker.update_order import has_watched_ports
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.text import escaped
from pyswarm.common.types import Task, TaskState, TaskStatus
from pyswarm.common.types.failures import FailedObject

log = get_logger("agent")

RETRY_FIRST_S = 0.2
RETRY_MAX_S = 10.0
#: How long the managers have to take an unhealthy task out of load balancing and tell it to end, before the agent
#: stops the task by itself.
DEFER_S = 10.0
#: How long the engine has to report the end of a task's process, before the agent reports it without the reason.
EXIT_REPORT_S = 0.5
#: How often a task's container is created again before its start. One ``system prune`` can take the container, and
#: a moment later the network of the next container.
MAX_RECREATIONS = 3
DEFAULT_HTTP_PORT = 80
#: The first and the longest interval at which a running task is examined until it has listened.
_FIRST_LISTEN_POLL_S, _LONGEST_LISTEN_POLL_S = 0.25, 5.0


class TaskManager(TaskDriver):
    """Runs one task of a service on this node: prepares, starts, watches, stops and removes its container.

    Methods such as ``assign`` and ``engine_event`` only record what has happened, and wake the loop in ``run``,
    which acts on it.
    """

    def __init__(self, record: TaskRecord, context: NodeContext, *, allowed: bool) -> None:
        super().__init__(record, context, allowed=allowed)
        self._removed = False
        self._starting = False
        self._has_died = False
        #: Whether it is certain that the container has never run, so that another container can take its place.
        self._is_unstarted = record.status.state.rank < TaskState.STARTING.rank
        self._is_pruned = False
        self._recreations = 0
        self._exit_watch: asyncio.Future[None] | None = None
        self._is_started_by_others = False
        self._awaits_attach = record.task.spec.pyswarm.await_attach
        self._shown: ContainerInfo | None = None  # The container as the engine last showed it.
        # The same container, but set only once the agent has acted on its state.
        self._seen: ContainerInfo | None = None
        #: The container that this process has created and not started yet.
        self._created: ContainerInfo | None = None
        self._must_inspect = not record.status.state.ended
        self._retry = Backoff(RETRY_FIRST_S, RETRY_MAX_S)
        self._logged_error = ""
        self._readiness = PortReadiness(context.clock)
        self._early_checks = EarlyChecks(context.engine, context.clock, record.task)
        self._awaits_health_since_s: float | None = None
        self._starting_since_s: float | None = None
        self._deferred_until_s: float | None = None
        limit_bytes = record.task.spec.pyswarm.disk_limit_bytes
        self._disk = DiskLimit(context.engine, context.clock, record.task.container_name, limit_bytes)
        self.image_volumes = ImageVolumes(context.engine, context.clock, record.task, record.status.image_volumes)
        if self.uses_networks:
            context.networks.use(record.task)
        if not record.status.state.ended:
            context.files.use(record.task)
            context.shared_networks.join(record.task, self._changed)

    @property
    def _network(self) -> NetworkState:
        return self._context.shared_networks.state_for(self.task)

    @property
    def _desired(self) -> TaskState:
        """The task's desired state. It is at least SHUTDOWN if the managers no longer assign the task to this node
        or have marked it as orphaned, or if the task runs in the network namespace of another task that is ending.
        """
        desired = super()._desired
        is_cut_off = self._network is NetworkState.ENDING and desired.rank < TaskState.SHUTDOWN.rank
        return TaskState.SHUTDOWN if is_cut_off else desired

    @property
    def _may_run(self) -> bool:
        """Whether the task is in a state in which its container is supposed to run."""
        return self.state in (TaskState.STARTING, TaskState.RUNNING)

    # --- commands ---

    @property
    def uses_networks(self) -> bool:
        """Whether the task has, or may have, a container on its networks."""
        return TaskState.PREPARING.rank <= self.state.rank and not self.state.ended

    @property
    def running_container(self) -> ContainerInfo | None:
        """The task's container if it ran when it was last inspected and the task has not ended, also before the
        container is healthy; otherwise None.
        """
        return self._shown if self._shown is not None and self._shown.running and not self.state.ended else None

    def lost_networks(self, container: ContainerInfo | None) -> list[str]:
        """Returns the names of the networks from which the running container was disconnected; empty if its task
        has to end anyway.
        """
        if transitions.must_end(self._desired, dropped=self._dropped):
            return []
        return lost_networks(self.task, container, self._context.networks)

    def assign(self, task: Task) -> None:
        """Replaces the task with the managers' newest version of it. The container is inspected again if the ports
        have changed to which the HTTPS proxy sends the requests for the service's domain names, or if such a port
        has yet to be taken from the image.
        """
        has_other_port = (task.domain_port, task.domain_target) != (self.task.domain_port, self.task.domain_target)
        super().assign(task)
        if self._needs_image_port or has_other_port:
            self.request_inspection()
        if self._traits is not None and task.status.traits is None and self.state is TaskState.RUNNING:
            # Managers store a container's traits only once all managers are upgraded, so the traits are reported
            # again.
            self._context.on_status(task.id)

    def request_inspection(self) -> None:
        """Makes the loop in ``run`` inspect the task's container, which may have changed."""
        self._must_inspect = True
        self._changed.set()

    def engine_event(self, action: str) -> None:
        """Handles an event of the engine about the task's container, usually by having the container inspected.

        ``attach`` lets a task start that waits for a client to attach. A ``start`` after the container has died,
        or while the task is neither STARTING nor RUNNING, is recorded, so that the loop kills the container. The
        agent's own start needs no inspection.
        """
        if action == "attach":
            self._awaits_attach = False
            self._changed.set()
            return
        if action == "start":
            self._is_unstarted = False
        if action == "die":
            self._has_died = True
        # After "docker restart", the start may be heard before the task is known to have ended.
        if action == "start" and (self._has_died or not self._may_run):
            self._is_started_by_others = True
        runs = self._shown is not None and self._shown.running
        if action != "start" or self._is_started_by_others or not (self._starting or runs):
            self.request_inspection()

    # --- the loop ---

    async def run(self) -> None:
        """Runs the steps that ``transitions.next_step`` chooses, until the task has ended, its container is
        removed, and the managers have deleted it.
        """
        try:
            await self._run_steps()
        finally:
            self._early_checks.close()
            if self._exit_watch is not None:
                self._exit_watch.cancel()
            # After an exception, the next run begins as after a restart of the agent.
            self._exit_watch, self._must_inspect = None, not self.state.ended

    async def _watch_exit(self) -> None:
        """Has the running task taken out of load balancing when its process ends, unless the engine reports the
        end first. It runs beside the task's loop, which may be waiting for the engine.
        """
        container = self.record.status.container_status
        if container is None or not await self._context.engine.until_exited(container.container_id, container.pid):
            return
        await self._context.clock.sleep(EXIT_REPORT_S)
        if self.task.is_wanted and not self.given_up:
            self._set(transitions.exited(self.record.status, self._now()))
            self.request_inspection()

    async def _run_steps(self) -> None:
        while True:
            self._changed.clear()
            if self._exit_watch is None and self.state is TaskState.RUNNING:
                self._exit_watch = TaskGroupOwner("agent").keep(
                    self._watch_exit, "exit-watch", FailedObject("task", self.task.id)
                )
            situation = self._situation()
            health_wait_left_s = self._health_wait_left_s()
            network = network_state(situation, self._seen, is_wait_over=health_wait_left_s == 0)
            self._context.shared_networks.offer(self.task.id, network)
            if self._is_started_by_others and not self._may_run:
                await self._guarded(None, self._kill())
                continue
            if self._must_inspect and self._may_run:
                self._must_inspect = False
                await self._guarded(None, self._observe())
                continue
            step = transitions.next_step(situation)
            if step.kind is StepKind.FORGET:
                await self._context.shared_networks.forget(self.task.id)
                self._context.journal.save(DropTask(self.task.id))
                self._context.on_forgotten(self.task.id)
                return
            if step.kind is StepKind.WAIT:
                await self._wait(health_wait_left_s)
            elif step.kind is StepKind.DEFER:
                await self._defer()
            else:
                await self._guarded(step, self._act(step))

    def _situation(self) -> Situation:
        """Returns the facts from which ``transitions.next_step`` chooses the task's next step, such as its current
        and desired state, and whether its container runs and is healthy.
        """
        seen, until_s = self._seen, self._deferred_until_s
        return Situation(
            state=self.state,
            desired=self._desired,
            allowed=self._allowed,
            dropped=self._dropped,
            removed=self._removed,
            started=seen is not None and seen.running,
            unhealthy=self.record.status.unhealthy
            or (seen is not None and seen.running and seen.health == UNHEALTHY),
            exited=transitions.has_exited(self.record.status),
            pruned=self._is_pruned,
            overdue=until_s is not None and self._context.clock.monotonic() >= until_s,
            evicted=self._disk.exceeded_bytes > 0 or transitions.was_evicted(self.record.status),
            awaits_attach=self._awaits_attach,
            awaits_network=self._network is not NetworkState.UP,
        )

    def _health_wait_left_s(self) -> float | None:
        """Returns for how much longer the task's sidecars wait for its health, or None if no such time runs."""
        if self._seen is None or (wait_s := health_wait_s(self._seen)) is None:
            return None
        now_s = self._context.clock.monotonic()
        if self._awaits_health_since_s is None:
            self._awaits_health_since_s = now_s
        return max(0.0, self._awaits_health_since_s + wait_s - now_s)

    async def _wait(self, health_wait_left_s: float | None) -> None:
        """Waits until the task's loop is woken, as by a new version of the task or an event of the engine. It also
        returns when the running container begins to listen on the awaited ports, passes an early health check,
        exceeds its disk limit, or first writes to a volume for a ``VOLUME`` line of its image, and when its
        sidecars' wait for its health is over.
        """
        seen, watches = self._seen, []
        if seen is not None and seen.running and not self.state.ended:
            if self._disk.limit_bytes and not self._disk.exceeded_bytes:
                watches.append(asyncio.ensure_future(self._disk.until_exceeded()))
            if ports := self._awaited_ports(seen):
                watches.append(asyncio.ensure_future(self._inspect_once_ready(seen.pid, ports)))
            if self.state is TaskState.RUNNING and self._is_listening_unrecorded:
                watches.append(asyncio.ensure_future(self._report_listening(seen.pid)))
            if check := self._early_check(seen):
                watches.append(asyncio.ensure_future(self._inspect_once_passed(seen, check)))
            if health_wait_left_s:
                watches.append(asyncio.ensure_future(self._context.clock.sleep(health_wait_left_s)))
            if self.image_volumes.needs_watch(self.task):
                report = partial(self._context.on_status, self.task.id)
                watches.append(asyncio.ensure_future(self.image_volumes.until_written(report)))
        if not watches:
            await self._changed.wait()
            return
        try:
            await self._done_or_changed(*watches)
        finally:
            for watch in watches:
                watch.cancel()
        for watch in watches:
            if watch.done() and not watch.cancelled():
                watch.result()  # A watch that keeps failing must not be started again without a pause.
        self._set(self.record.status)

    def _awaited_ports(self, container: ContainerInfo) -> AwaitedPorts | None:
        """Returns the ports on which the container has to listen before its task counts as running. Returns None
        if there are no such ports, the container does not run or is not healthy, or the task is not starting.
        """
        if self.state is not TaskState.STARTING or not container.running or container.health not in ("", HEALTHY):
            return None
        ports = ports_to_await(self.task, self._image_port, has_health_check=bool(container.health))
        return ports if any(ports) else None

    @property
    def _is_listening_unrecorded(self) -> bool:
        """Whether the managers have to know if the task listens, and have not stored that it does."""
        return has_watched_ports(self.task) and not self.task.status.has_listened

    async def _note_listening(self, pid: int) -> None:
        if not self._has_listened:
            self._has_listened = bool(await open_among(pid, service_ports(self.task, self._image_port)))

    async def _report_listening(self, pid: int) -> None:
        """Tells the managers that the task listens, once it does. The report is repeated until the call is
        cancelled, because the managers store it only once all of them are upgraded.
        """
        polls = Backoff(_FIRST_LISTEN_POLL_S, _LONGEST_LISTEN_POLL_S)
        while True:
            await self._context.clock.sleep(polls.next_s())
            await self._note_listening(pid)
            if self._has_listened:
                self._context.on_status(self.task.id)

    async def _inspect_once_ready(self, pid: int, ports: AwaitedPorts) -> None:
        await self._readiness.until_ready(pid, ports)
        self.request_inspection()

    def _early_check(self, container: ContainerInfo) -> HealthCheck | None:
        """Returns the health check that the agent has to run until its first success, or None."""
        if self._shown is not None and self._shown.health == UNHEALTHY:
            return None  # Only the engine's own check can revise the engine's verdict.
        is_awaited = self.state is TaskState.STARTING and container.health == STARTING and not container.paused
        return early_check_of(container, self.task) if is_awaited else None

    async def _inspect_once_passed(self, container: ContainerInfo, check: HealthCheck) -> None:
        await self._early_checks.until_passed(container, check)
        self.request_inspection()

    def _with_early_result(self, container: ContainerInfo) -> ContainerInfo:
        """Returns the container as healthy if it has passed a check, and the engine has no verdict yet."""
        # After a restart of the agent, only the task's state tells that a check has passed.
        has_passed = self._early_checks.has_passed or self.state is TaskState.RUNNING
        if has_passed and container.health == STARTING and not container.paused:
            return msgspec.structs.replace(container, health=HEALTHY)
        return container

    def _with_slow_start(self, container: ContainerInfo) -> ContainerInfo:
        """Returns the container as still starting if it is unhealthy, and its task has time left to start. No
        timer marks the end of that time, because ``Worker.audit`` has every starting task inspected.
        """
        if not (self.task.may_start_slowly and self.state is TaskState.STARTING and container.started):
            return container
        now_s = self._context.clock.monotonic()
        if self._starting_since_s is None:
            self._starting_since_s = now_s
        return transitions.with_slow_start(container, now_s - self._starting_since_s)

    async def _defer(self) -> None:
        """Gives the managers time to end an unhealthy task: waits until the task changes, or ``DEFER_S`` have
        passed since the first call.
        """
        now_s = self._context.clock.monotonic()
        if self._deferred_until_s is None:
            self._deferred_until_s = now_s + DEFER_S
        over = asyncio.ensure_future(self._context.clock.sleep(self._deferred_until_s - now_s))
        try:
            await self._done_or_changed(over)
        finally:
            over.cancel()

    async def _guarded(self, step: TaskStep | None, work: Coroutine[Any, Any, None]) -> None:
        """Awaits ``work``, which carries out ``step`` of the task's life, and handles its errors. ``step`` is None
        if the work is to inspect or kill the container.

        An error that is not retryable fails the task if the step is PREPARE or START. After any other error, the
        method backs off and returns, so that the loop retries.
        """
        try:
            await work
            self._retry.reset()
            self._logged_error = ""
            return
        except PyswarmError as exc:
            if not exc.retryable and step is not None and step.kind in (StepKind.PREPARE, StepKind.START):
                await self._fail(exc)
                return
            # An absent engine is logged once, not for every task.
            reason = self._logged_error if isinstance(exc, EngineUnavailable) else str(exc)
        except Exception as exc:  # noqa: BLE001 - the task fails or waits, and reports why
            FAILURES.report("agent.task", exc, FailedObject("task", self.task.id))
            reason = f"internal error of the agent: {exc!r}"
            if step is not None and step.kind in (StepKind.PREPARE, StepKind.START):
                await self._fail(EngineError(reason))
                return
        if step is None:
            self._must_inspect = True
        if reason != self._logged_error:
            self._logged_error = reason
            log.warning("task waits", task=self.task.id, state=self.state.value, reason=reason)
        await self._unless_ended(self._back_off())

    async def _back_off(self) -> None:
        """Waits for the next delay of the backoff, and then until the engine is available."""
        await self._context.clock.sleep(self._retry.next_s())
        await self._context.wait_engine()

    async def _unless_ended(self, work: Awaitable[object]) -> bool:
        """Awaits ``work``, but cancels it if the task is told to end before it has reached STARTING, or while
        it is prepared again after a prune. Returns whether the work has finished.
        """
        working = asyncio.ensure_future(work)
        try:
            while True:
                await self._done_or_changed(working)
                if working.done():
                    working.result()
                    return True
                self._changed.clear()
                unstarted = self._is_pruned or self.state.rank < TaskState.STARTING.rank
                if unstarted and transitions.must_end(self._desired, dropped=self._dropped):
                    return False
        finally:
            working.cancel()
            await asyncio.gather(working, return_exceptions=True)

    async def _done_or_changed(self, *works: asyncio.Future[Any]) -> None:
        """Waits until one of the futures is done, or the task's loop is woken, as by a new version of the task or
        an event of the engine.
        """
        changed = asyncio.ensure_future(self._changed.wait())
        try:
            await asyncio.wait([*works, changed], return_when=asyncio.FIRST_COMPLETED)
        finally:
            changed.cancel()

    async def _act(self, step: TaskStep) -> None:
        match step.kind:
            case StepKind.MARK:
                mark = self._enter(step.state)
                if step.state is TaskState.STARTING:
                    # The state is stored before the start, so that a restarted agent does not start the container
                    # a second time.
                    await self._context.journal.durable(mark)
            case StepKind.PREPARE:
                await self._recreate_if_pruned(self._prepare())
            case StepKind.START:
                await self._recreate_if_pruned(self._start())
            case StepKind.STOP:
                await self._stop()
            case StepKind.EVICT:
                await self._evict()
            case StepKind.REMOVE:
                await self._context.logs.until_read(self.task.id)
                await self.image_volumes.remove_container(self._context.volumes)
                await self._context.files.remove(self.task)
                self._removed = True

    async def _recreate_if_pruned(self, work: Awaitable[None]) -> None:
        """Awaits the creation or start of the task's container. If the container or one of its networks turns out
        to be gone, and the container has never run, it has the loop prepare the task again.
        """
        try:
            await work
        except (NoSuchContainer, NoSuchNetwork) as exc:
            # A client that has attached to the container would miss the output of the next one.
            may_be_attached = self.task.spec.pyswarm.await_attach and self.state is TaskState.STARTING
            if not self._is_unstarted or may_be_attached or self._recreations == MAX_RECREATIONS:
                raise
            log.info("creating a task's container again", task=self.task.id, reason=str(exc))
            if await self._inspect_container() is not None:
                await self._context.engine.remove(self.task.container_name, with_volumes=True)
            self._recreations += 1
            self._is_pruned = True

    async def _prepare(self) -> None:
        """Gets the task's image, sets up its networks, secrets, configs and volumes, creates its container, and
        sets the task's state to READY.

        A task that shares another task's network namespace waits for that task before its container is created.
        The method returns early if the task has to end while it waits for its image or for that other task.
        """
        task, context = self.task, self._context
        context.networks.use(task)
        providing = asyncio.ensure_future(context.images.provide(task, self._note))
        if not await self._unless_ended(providing):
            return
        if self._network is NetworkState.PENDING:
            self._set(transitions.awaiting_network(self.record.status, task.spec.pyswarm.network_service))
            await self._unless_ended(context.shared_networks.until_decided(task))
        if self._network is not NetworkState.UP:
            return
        container = await create_container(context, task, providing.result(), self.image_volumes)
        if task.replaces:
            # The managers choose the order of the update as soon as the task is ready.
            self._traits = traits_of(self.task, await context.engine.inspect(task.container_name))
        self._created, self._must_inspect, self._is_pruned = container, False, False
        self._enter(TaskState.READY, container)
        await self._report_image_port()

    @property
    def _needs_image_port(self) -> bool:
        """Whether the HTTPS proxy serves the task's service under a domain name for which the user gave no
        container port, and the port has not been taken from the image yet.
        """
        return self.task.domain_port == 0 and not self._image_port

    async def _report_image_port(self) -> None:
        """Tells the managers to which container port the HTTPS proxy is to send requests, if the user gave the
        service a domain name without a port: the image's only exposed TCP port, or else port 80.
        """
        if self._needs_image_port:
            ports = await self._context.engine.image_ports(self.task.container_name)
            self._image_port = ports[0] if len(ports) == 1 else DEFAULT_HTTP_PORT
            self._context.on_status(self.task.id)

    def _report_traits(self, container: ContainerInfo) -> None:
        """Determines the container's traits once: whether it has both an exposed port and a health check, and
        whether it has a volume from its image whose data matters. It reports them if the task is running and the
        managers have other values.
        """
        if self._traits is None:
            self._traits = traits_of(self.task, container)
            # A task that starts is about to be reported anyway.
            if self.state is TaskState.RUNNING and self._traits != self.task.status.traits:
                self._context.on_status(self.task.id)

    def _note(self, remark: str) -> None:
        """Appends a remark to the message of the task's status, in place of an earlier remark."""
        self._set(transitions.noted(self.record.status, remark))

    async def _start(self) -> None:
        """Starts the task's container, unless it was started before, and updates the task's status."""
        name = self.task.container_name
        created, self._created = self._created, None
        container = created or await self._context.engine.inspect(name)
        self._context.networks.introduce(self.task, container)
        # An earlier agent may have started the container, and ended before it could store that.
        if not container.started:
            # The files are gone if the host was restarted after the container was created.
            await self._context.files.place(self.task, self._context.describe())
            await self._context.volumes.mount(self.task)
            await self._context.networks.restrict_ports(self.task)
            self._starting = True
            try:
                await self._request_start()
                self._context.metrics.container_starts.inc()
                container = await self._context.engine.inspect(name)
                self._shown = container
            except (EngineUnavailable, NoSuchContainer, NoSuchNetwork):
                raise
            except EngineError as exc:
                raise EngineError(f"starting container failed: {exc}") from exc
            finally:
                self._starting = False
        await self._update_status(container)

    async def _request_start(self) -> None:
        """Has the engine start the container, which from then on may have run, unless the engine has missed the
        container or a network.
        """
        was_unstarted, self._is_unstarted = self._is_unstarted, False
        try:
            await self._context.engine.start(self.task.container_name)
        except (NoSuchContainer, NoSuchNetwork):
            self._is_unstarted = was_unstarted
            raise

    async def _observe(self) -> None:
        container = await self._inspect_container()
        # A container that is gone before its start is left to the step that starts it.
        if container is not None or not self._is_unstarted:
            await self._update_status(container)

    async def _update_status(self, container: ContainerInfo | None) -> None:
        """Updates the task's status from its container's current state; None means that the container is gone.

        A running container is also registered with the overlay, gets its bandwidth limits, and is checked for
        whether it is still on its networks. A starting task that has ports to wait for becomes RUNNING only once
        it listens on them or that wait times out. The routing mesh is told about the container before the task
        becomes RUNNING.
        """
        self._shown = container
        if container is not None and container.started:
            self._is_unstarted = False
        if container is not None and container.running and not transitions.has_exited(self.record.status):
            container = self._with_early_result(container)
            self._context.networks.introduce(self.task, container)
            await self._context.networks.limit(self.task, container)
            await self._report_image_port()
            self._report_traits(container)
        status = await self._status_of(container)
        if container is not None and container.running and self.state is TaskState.STARTING:
            status = await self._status_of_start(status, container)
        if lost := self.lost_networks(container):
            status = transitions.disconnected(status, lost, self._now())
        elif container is not None and status.state is TaskState.RUNNING and self.state is TaskState.STARTING:
            # Published ports must work before anybody hears that the task runs.
            await self._context.networks.let_in(self.task, container)
        if container is not None:
            self._note_macs(container)
        self._seen = None if container is None else self._with_slow_start(container)
        self._set(status)

    async def _status_of_start(self, observed: TaskStatus, container: ContainerInfo) -> TaskStatus:
        """Returns the status of a starting task whose container runs: a status that says which port or health
        check is awaited, or else the ``observed`` status.
        """
        if observed.unhealthy:
            return observed
        if observed.state is TaskState.STARTING:
            return transitions.awaiting_health(observed, container) if self.task.may_start_slowly else observed
        ports = self._awaited_ports(container)
        if ports and (missing := await self._readiness.missing(container.pid, ports)):
            port, is_overdue = await describe_closed(container.pid, missing), self._readiness.has_timed_out
            return transitions.awaiting_port(self.record.status, port, container, is_overdue=is_overdue)
        if self._is_listening_unrecorded:
            await self._note_listening(container.pid)
        return observed

    async def _status_of(self, container: ContainerInfo | None) -> TaskStatus:
        """Returns the task's status that follows from its container's state. Only a container that ended by itself
        completes its task; a container that a user or the engine stopped fails it, unless the task had to end
        anyway.
        """
        name, cause = self.task.container_name, ""
        await self.image_volumes.scan(container)
        if container is not None and container.running:
            return transitions.observed(self.record.status, container, name, self._now())
        status = transitions.without_exit_mark(self.record.status)
        if container is not None:
            container = self._with_slow_start(container)
        if container is not None and transitions.needs_cause(status, container):
            cause = await self._context.engine.interruption(name)
        if container is None or not cause:
            return transitions.observed(status, container, name, self._now())
        has_exited_unasked = transitions.has_exited(self.record.status)
        if transitions.must_end(self._desired, dropped=self._dropped) and not has_exited_unasked:
            # The agent itself may have sent the signal, before it or the engine was restarted.
            return transitions.stopped(status, container, self._now())
        return transitions.interrupted(status, container, cause, self._now())

    async def _stop(self) -> None:
        """Stops the task's container, after the tasks that share its network namespace (sidecars), and sets the
        final status.
        """
        container = before = await self._inspect_container()
        if container is not None and container.started and not container.running:
            self._set(await self._status_of(container))
            return
        # An unhealthy task has failed, even if the managers told it to end.
        unwanted = transitions.must_end(self._desired, dropped=self._dropped) and not self.record.status.unhealthy
        if container is not None:
            if self.given_up:
                # During its grace period the container must not answer for an address that may belong to another
                # task by now.
                await self._context.engine.cut_off(container.name)
            await self._context.networks.prepare_stop(self.task, container)
            await self._context.shared_networks.end_sidecars(self.task.id)
            if self.task.stop_grace_ns == 0:
                # Engines send the stop signal first, even without a grace period.
                await self._context.engine.kill(container.name, signal.SIGKILL)
            await self._context.engine.stop(container.name, self.task.stop_grace_s)
            container = await self._inspect_container()
        await self.image_volumes.scan(container)
        if transitions.has_exited(self.record.status) and not unwanted:
            # The kernel's word counts if the engine still shows the container as running.
            ended = None if container is None else msgspec.structs.replace(container, running=False)
            self._set(await self._status_of(ended))
        elif unwanted or container is None:
            self._set(transitions.stopped(self.record.status, container, self._now()))
        else:
            # Health checks go on during the grace period and then fail because of the stop, so the earlier output
            # is reported.
            complaint = before.complaint if before is not None else ""
            unhealthy_container = msgspec.structs.replace(container, health=UNHEALTHY, complaint=complaint)
            self._set(transitions.finished(self.record.status, unhealthy_container, self._now()))

    async def _kill(self) -> None:
        """Kills a container that somebody else has started although its task must not run.

        The container gets no grace period, because another task may be writing to its volumes. If the kill fails
        and the task has ended, the next periodic check of all containers (``Worker.audit``) stops the container.
        """
        self._is_started_by_others = False
        log.info("killing a container that was started while its task does not run", task=self.task.id)
        await self._context.engine.kill(self.task.container_name, signal.SIGKILL)

    async def _evict(self) -> None:
        """Stops a container that exceeds its disk limit, with a short grace period, and fails its task."""
        if (container := await self._inspect_container()) is not None:
            await self._context.networks.prepare_stop(self.task, container)
            await self._context.shared_networks.end_sidecars(self.task.id)
            await self._context.engine.stop(container.name, min(EVICTION_GRACE_S, self.task.spec.stop_grace_s))
        await self.image_volumes.scan(container)
        disk = self._disk
        self._set(transitions.evicted(self.record.status, disk.exceeded_bytes, disk.limit_bytes, self._now()))

    async def _inspect_container(self) -> ContainerInfo | None:
        """Inspects the task's container by its name. If no container has that name, it returns None, after
        removing the task's container by its ID in case a user has renamed it.
        """
        try:
            return await self._context.engine.inspect(self.task.container_name)
        except NoSuchContainer:
            await self._end_renamed()
            return None

    async def _end_renamed(self) -> None:
        """Stops and removes the task's container by its recorded ID, in case a user has renamed it. It would
        otherwise write to the volumes of the next task.

        Under another name, only the ID tells the container from a user's container with the same labels.
        """
        if (recorded := self.record.status.container_status) is not None and recorded.container_id:
            await self._context.engine.stop(recorded.container_id, self.task.stop_grace_s)
            await self._context.engine.remove(recorded.container_id)

    async def _fail(self, exc: PyswarmError) -> None:
        # The error may quote a config that is not UTF-8, and such text could be neither stored nor reported.
        reason = escaped(str(exc))
        log.info("task failed", task=self.task.id, state=self.state.value, reason=reason)
        self._set(transitions.failed(self.record.status, reason, self._now()))

    # --- status ---

    def _set(self, status: TaskStatus) -> int:
        # The managers must hear of the data no later than of the task's end, which lets its successor start.
        written, declared_paths = self.image_volumes.written, self.image_volumes.declared_paths
        return super()._set(msgspec.structs.replace(status, image_volumes=written, declared_paths=declared_paths))

    def _enter(self, state: TaskState, container: ContainerInfo | None = None) -> int:
        return self._set(transitions.entered(self.record.status, state, self._now(), container))

    def _ended(self) -> None:
        if self._exit_watch is not None:
            self._exit_watch.cancel()
        self._context.files.release(self.task)
        self._context.shared_networks.leave(self.task)
