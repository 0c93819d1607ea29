"""The loop that runs one task of a service on this node.

``transitions.py`` decides which step comes next, ``steps.py`` carries the step out, and ``observer.py`` derives
the task's status from its container. While there is no step to take, the loop waits for the ``watches/``.
"""

import asyncio
import signal
from collections.abc import Coroutine
from typing import Any

import msgspec

from pyswarm.agent.engine import (
    ContainerInfo,
    EngineError,
    EngineUnavailable,
)
from pyswarm.agent.tasks import transitions
from pyswarm.agent.tasks.context import NodeContext
from pyswarm.agent.tasks.db import DropTask, TaskRecord
from pyswarm.agent.tasks.driver import TaskDriver
from pyswarm.agent.tasks.image_volumes import ImageVolumes
from pyswarm.agent.tasks.observer import ContainerObserver
from pyswarm.agent.tasks.sidecars import NetworkState, network_state
from pyswarm.agent.tasks.step_timer import StepTimer, limit_of
from pyswarm.agent.tasks.steps import ContainerSteps
from pyswarm.agent.tasks.transitions import UNHEALTHY, Situation, StepKind, TaskStep
from pyswarm.agent.tasks.watches.all import Watches
from pyswarm.agent.tasks.watches.port_faults import PortFaults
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
#: How long the managers have to take a failing task out of load balancing and tell it to end, before the agent
#: stops the task by itself.
DEFER_S = 10.0
#: How long the engine has to report the end of a task's process, before the agent reports it without the reason.
EXIT_REPORT_S = 0.5


class TaskManager(TaskDriver):
    """Runs one task of a service on this node: prepares, starts, watches, stops and removes its container.

    Methods such as ``assign`` and ``engine_event`` only record what has happened, and wake the loop in ``run``,
    which acts on it.
    """

    def __init__(self, record: TaskRecord, context: NodeContext, *, allowed: bool) -> None:
        super().__init__(record, context, allowed=allowed)
        self.image_volumes = ImageVolumes(context.engine, context.clock, record.task, record.status.image_volumes)
        self._watches: Watches = Watches(self, context, self.image_volumes)
        self._observer: ContainerObserver = ContainerObserver(self, context, self._watches, self.image_volumes)
        self._timer = StepTimer(context.clock, self._hang_changed)
        self._steps = ContainerSteps(
            self, context, self._observer, self.image_volumes, self._watches.disk, self._timer
        )
        self._has_died = False
        self._is_started_by_others = False
        self._awaits_attach = record.task.spec.pyswarm.await_attach
        self._exit_watch: asyncio.Future[None] | None = None
        self._deferred_until_s: float | None = None
        self._retry = Backoff(RETRY_FIRST_S, RETRY_MAX_S)
        self._logged_error = ""
        if TaskState.PREPARING.rank <= self.state.rank and not self.state.ended:
            context.networks.use(record.task)
        if not record.status.state.ended:
            context.files.use(record.task)
            context.shared_networks.join(record.task, self.changed)

    # --- the loop ---

    async def run(self) -> None:
        """Runs the steps that ``transitions.next_step`` chooses, until the task has ended, its container is
        removed, and the managers have deleted it.
        """
        try:
            await self._run_steps()
        finally:
            self._watches.health.close()
            self._timer.end()
            if self._exit_watch is not None:
                self._exit_watch.cancel()
            # After an exception, the next run begins as after a restart of the agent.
            self._exit_watch, self._observer.is_outdated = None, not self.state.ended

    async def _run_steps(self) -> None:
        while True:
            self.changed.clear()
            if self._exit_watch is None and self.state is TaskState.RUNNING:
                self._exit_watch = TaskGroupOwner("agent").keep(
                    self._watch_exit, "exit-watch", FailedObject("task", self.task.id)
                )
            situation = self._situation()
            seen = self._observer.seen
            network = network_state(situation, seen, is_wait_over=self._watches.sidecar_wait.is_over(seen))
            self._context.shared_networks.offer(self.task.id, network)
            if self._is_started_by_others and not self._may_run:
                await self._guarded(None, self._kill())
                continue
            if self._observer.is_outdated and self._may_run:
                self._observer.is_outdated = False
                await self._guarded(None, self._observer.observe())
                continue
            step = transitions.next_step(situation)
            if step.kind is StepKind.FORGET:
                await self._context.shared_networks.forget(self.task.id)
                self._context.journal.save(DropTask(self.task.id))
                self._context.on_forgotten(self.task.id)
                return
            if step.kind in (StepKind.WAIT, StepKind.DEFER):
                self._timer.end()
                await (self._wait() if step.kind is StepKind.WAIT else self._defer())
            else:
                await self._guarded(step, self._steps.take(step))

    def _situation(self) -> Situation:
        """Returns the facts from which ``transitions.next_step`` chooses the task's next step, such as its current
        and desired state, and whether its container runs and is healthy.
        """
        seen, until_s = self._observer.seen, self._deferred_until_s
        return Situation(
            state=self.state,
            desired=self._desired,
            allowed=self._allowed,
            dropped=self._dropped,
            removed=self._steps.is_removed,
            started=seen is not None and seen.running,
            is_out_of_service=self.record.status.is_out_of_service
            or (seen is not None and seen.running and seen.health == UNHEALTHY),
            exited=transitions.has_exited(self.record.status),
            pruned=self._steps.is_pruned,
            overdue=until_s is not None and self._context.clock.monotonic() >= until_s,
            evicted=self._watches.disk.exceeded_bytes > 0 or transitions.was_evicted(self.record.status),
            is_left_behind=self.task.unnamed_volumes is not None and self.task.unnamed_volumes.is_left_behind,
            awaits_attach=self._awaits_attach,
            awaits_network=self._context.shared_networks.state_for(self.task) is not NetworkState.UP,
        )

    async def _wait(self) -> None:
        """Waits until the task's loop is woken, as by a new version of the task or an event of the engine, or
        until one of the watches has found something in the running container.
        """
        seen = self._observer.seen
        waits: list[asyncio.Task[None]] = []
        if seen is not None and seen.running and not self.state.ended:
            waits = [asyncio.ensure_future(wait) for wait in self._watches.waits(seen)]
        if not waits:
            await self.changed.wait()
            return
        try:
            await self.done_or_changed(*waits)
        finally:
            for wait in waits:
                wait.cancel()
        for wait in waits:
            if wait.done() and not wait.cancelled():
                wait.result()  # A watch that keeps failing must not be started again without a pause.
        self.set_status(self.record.status)

    async def _defer(self) -> None:
        """Gives the managers time to end a failing task: waits until the task changes, or ``DEFER_S`` have
        passed since the first call.
        """
        now_s = self._context.clock.monotonic()
        if self._deferred_until_s is None:
            self._deferred_until_s = now_s + DEFER_S
        over = asyncio.ensure_future(self._context.clock.sleep(self._deferred_until_s - now_s))
        try:
            await self.done_or_changed(over)
        finally:
            over.cancel()

    async def _guarded(self, step: TaskStep | None, work: Coroutine[Any, Any, None]) -> None:
        """Awaits ``work``, which carries out ``step`` of the task's life, and handles its errors. ``step`` is None
        if the work is to inspect or kill the container.

        An error that is not retryable fails the task if the step is PREPARE or START. After any other error, the
        method backs off and returns, so that the loop retries. Work that takes too long is reported.
        """
        limit = limit_of(step.kind if step is not None else None, self.task)
        self._timer.begin(limit)
        try:
            await work
            self._timer.succeeded(limit)
            self._retry.reset()
            self._logged_error = ""
            return
        except PyswarmError as exc:
            if not exc.retryable and step is not None and step.kind in (StepKind.PREPARE, StepKind.START):
                await self._fail(exc)
                return
            self._timer.failed(str(exc))
            # An absent engine is logged once, not for every task.
            reason = self._logged_error if isinstance(exc, EngineUnavailable) else str(exc)
        except Exception as exc:  # noqa: BLE001 - the task fails or waits, and reports why
            FAILURES.report("agent.task", exc, FailedObject("task", self.task.id))
            reason = f"internal error of the agent: {exc!r}"
            self._timer.failed(reason)
            if step is not None and step.kind in (StepKind.PREPARE, StepKind.START):
                await self._fail(EngineError(reason))
                return
        if step is None:
            self._observer.is_outdated = True
        if reason != self._logged_error:
            self._logged_error = reason
            log.warning("task waits", task=self.task.id, state=self.state.value, reason=reason)
        await self._steps.unless_ended(self._back_off())

    @property
    def hang(self) -> str:
        """What the task's present step waits for if that step hangs, and otherwise an empty text."""
        return self._timer.hang

    def _hang_changed(self) -> None:
        if self._timer.hang:
            log.warning("a step of a task hangs", task=self.task.id, reason=self._timer.hang)
        if not self.state.ended:
            self.report_again()

    async def _back_off(self) -> None:
        """Waits for the next delay of the backoff, and then until the engine is available."""
        await self._context.clock.sleep(self._retry.next_s())
        await self._context.wait_engine()

    async def _fail(self, exc: PyswarmError) -> None:
        # The error may quote a config that is not UTF-8, and such text could be neither stored nor reported.
        reason = escaped(str(exc))
        log.info("task failed", task=self.task.id, state=self.state.value, reason=reason)
        self.set_status(
            transitions.failed(self.record.status, reason, self.now(), *transitions.causes_of_failure(exc))
        )

    async def _kill(self) -> None:
        """Kills a container that somebody else has started although its task must not run.

        The container gets no grace period, because another task may be writing to its volumes. If the kill fails
        and the task has ended, the next periodic check of all containers (``Worker.audit``) stops the container.
        """
        self._is_started_by_others = False
        log.info("killing a container that was started while its task does not run", task=self.task.id)
        await self._context.engine.kill(self.task.container_name, signal.SIGKILL)

    async def _watch_exit(self) -> None:
        """Has the running task taken out of load balancing when its process ends, unless the engine reports the
        end first. It runs beside the task's loop, which may be waiting for the engine.
        """
        container = self.record.status.container_status
        if container is None or not await self._context.engine.until_exited(container.container_id, container.pid):
            return
        await self._context.clock.sleep(EXIT_REPORT_S)
        if self.task.is_wanted and not self.given_up:
            self.set_status(transitions.exited(self.record.status, self.now()))
            self.request_inspection()

    # --- commands, which only wake the loop ---

    def assign(self, task: Task) -> None:
        """Replaces the task with the managers' newest version of it. The container is inspected again if the ports
        have changed to which the HTTPS proxy sends the requests for the service's domain names, or if such a port
        has yet to be taken from the image.
        """
        has_other_port = (task.domain_port, task.domain_target) != (self.task.domain_port, self.task.domain_target)
        super().assign(task)
        if self._observer.needs_image_port or has_other_port:
            self.request_inspection()

    def request_inspection(self) -> None:
        """Makes the loop in ``run`` inspect the task's container, which may have changed."""
        self._observer.is_outdated = True
        self.changed.set()

    def engine_event(self, action: str) -> None:
        """Handles an event of the engine about the task's container, usually by having the container inspected.

        ``attach`` lets a task start that waits for a client to attach. A ``start`` after the container has died,
        or while the task is neither STARTING nor RUNNING, is recorded, so that the loop kills the container. The
        agent's own start needs no inspection.
        """
        if action == "attach":
            self._awaits_attach = False
            self.changed.set()
            return
        if action == "start":
            self._observer.is_unstarted = False
        if action == "oom":
            self._watches.memory_kills.note()
        if action == "die":
            self._has_died = True
        # After "docker restart", the start may be heard before the task is known to have ended.
        if action == "start" and (self._has_died or not self._may_run):
            self._is_started_by_others = True
        runs = self._observer.shown is not None and self._observer.shown.running
        if action != "start" or self._is_started_by_others or not (self._steps.is_starting or runs):
            self.request_inspection()

    # --- state ---

    @property
    def _desired(self) -> TaskState:
        """The task's desired state. It is at least SHUTDOWN if the managers no longer assign the task to this node
        or have marked it as orphaned, or if the task runs in the network namespace of another task that is ending.
        """
        desired = super()._desired
        network = self._context.shared_networks.state_for(self.task)
        is_cut_off = network is NetworkState.ENDING and desired.rank < TaskState.SHUTDOWN.rank
        return TaskState.SHUTDOWN if is_cut_off else desired

    @property
    def _may_run(self) -> bool:
        """Whether the task is in a state in which its container is supposed to run."""
        return self.state in (TaskState.STARTING, TaskState.RUNNING)

    @property
    def running_container(self) -> ContainerInfo | None:
        """The task's container if it ran when it was last inspected and the task has not ended, also before the
        container is healthy; otherwise None.
        """
        shown = self._observer.shown
        return shown if shown is not None and shown.running and not self.state.ended else None

    @property
    def image_port(self) -> int:
        """The port for the service's domains that was taken from the image, or 0."""
        return self._observer.image_port

    @property
    def port_faults(self) -> PortFaults:
        """The watch that judges the task's listening sockets."""
        return self._watches.port_faults

    def is_disconnected(self, container: ContainerInfo | None) -> bool:
        """Returns whether the running container has lost one of its networks, and its task is to go on."""
        return bool(self._observer.lost_networks(container))

    def _reported_status(self) -> TaskStatus:
        traits, listening = self._observer.traits, self._watches.listening
        return msgspec.structs.replace(
            transitions.hanging(self.record.status, self._timer.hang),
            image_port=self.image_port,
            image_digests=self._observer.image_digests or (),
            traits=traits and msgspec.structs.replace(traits, open_ports=listening.open_ports),
            has_listened=listening.has_listened,
            port_fault=None if self.state.ended else self.port_faults.fault,
            memory_kills=self._watches.memory_kills.count,
        )

    def set_status(self, status: TaskStatus) -> int:
        # The managers must hear of the data no later than of the task's end, which lets its successor start.
        written, declared_paths = self.image_volumes.written, self.image_volumes.declared_paths
        return super().set_status(
            msgspec.structs.replace(status, image_volumes=written, declared_paths=declared_paths)
        )

    def _ended(self) -> None:
        if self._exit_watch is not None:
            self._exit_watch.cancel()
        self._context.files.release(self.task)
        self._context.single_files.release(self.task)
        self._context.shared_networks.leave(self.task)
