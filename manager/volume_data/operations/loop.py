"""The leader's loop that takes each long operation on volumes, such as a backup or a move, from step to step."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial

from prometheus_client import CollectorRegistry, Counter

from pyswarm.common.errors import FailedPrecondition, NotLeader, OutcomeUnknown, PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, until_first_ends, wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.metric_labels import PublicLabel
from pyswarm.common.text import one_line
from pyswarm.common.types import Task, timestamp
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.operation import NodeJobStatus, Operation, OperationProgress, OperationState
from pyswarm.manager.consensus.state import MAX_CHANGES, Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.resources.volume_records.stopped import tasks_using
from pyswarm.manager.tasks.orchestrator.actions import OF_ITS_VOLUME
from pyswarm.manager.tasks.orchestrator.replacement import replace_tasks
from pyswarm.manager.volume_data.operations import steps, switchover
from pyswarm.manager.volume_data.operations.jobs import UNREACHABLE_S, JobRunner
from pyswarm.manager.volume_data.operations.steps import Kind, LeaderWork, Order, Run, WaitForChange
from pyswarm.proto import jobs as actions

log = get_logger("operations")

#: How often a step is retried after retryable errors, and the delay before the first retry.
MAX_RETRIES, RETRY_S = 5, 1.0
#: How long an unreachable node is waited for while the operation keeps tasks stopped, or only has to clean up.
SHORT_WAIT_S = 45.0
#: How long a task may take to stop beyond its grace period.
STOP_TIMEOUT_S = 60.0
_POLL_S = 1.0
_MAX_WAIT_CHARS = 200
_PRUNE_INTERVAL_S = 600.0
#: The period over which the transfer rate is measured.
RATE_WINDOW_S = 5.0


class StepProgress:
    """The progress of an operation's present step, gathered from its jobs.

    Both ends of a stream count the same bytes, so the furthest job counts. The progress changes every second, so
    it is kept in the leader's memory only.
    """

    def __init__(self, waits_for: str = "") -> None:
        self._jobs: dict[int, NodeJobStatus] = {}
        self._waits_for = {-1: waits_for}
        self._samples: deque[tuple[float, int]] = deque()

    def note(self, position: int, status: NodeJobStatus, waits_for: str, now_s: float) -> None:
        """Records the latest status of the step's job at ``position``, and what that job waits for."""
        self._jobs[position] = status
        self._waits_for[position] = waits_for or one_line(status.waits_for, _MAX_WAIT_CHARS)
        self._samples.append((now_s, max(job.done_bytes for job in self._jobs.values())))
        while len(self._samples) > 2 and now_s - self._samples[1][0] >= RATE_WINDOW_S:
            self._samples.popleft()

    def shown(self) -> OperationProgress:
        """Returns the progress as users see it: bytes done and in total, the rate, and what the step waits for."""
        waits_for = next(filter(None, self._waits_for.values()), "")
        if not self._samples:
            return OperationProgress(waits_for=waits_for)
        (first_s, first_bytes), (last_s, done_bytes) = self._samples[0], self._samples[-1]
        total_bytes = max(job.total_bytes for job in self._jobs.values())
        # The jobs of a step answer at nearly the same moment, which says nothing about a rate.
        rate = max(done_bytes - first_bytes, 0) / (last_s - first_s) if last_s - first_s >= 0.5 else 0
        return OperationProgress(
            done_bytes=done_bytes,
            total_bytes=max(total_bytes, done_bytes) if total_bytes else 0,
            bytes_per_second=round(rate),
            waits_for=waits_for,
        )


class OperationLoop(StoreLoop):
    """Drives each unfinished operation through its steps, in an asyncio task of its own, and deletes old
    operations that have ended.
    """

    name = "operations"

    def __init__(
        self, store: Store, clock: Clock, jobs: JobRunner, kinds: Mapping[str, Kind], collectors: CollectorRegistry
    ) -> None:
        super().__init__(store, clock)
        self._jobs = jobs
        self._kinds = kinds
        #: Makes an operation's ``LeaderWork``, and returns warnings. It is set once the Control service exists.
        self.do_leader_work: Callable[[Operation], Awaitable[Sequence[str]]] | None = None
        self._tasks = TaskGroupOwner("operations")
        self._driven: dict[str, asyncio.Task[None]] = {}
        self._progress: dict[str, StepProgress] = {}
        #: Set and replaced after each change of the store.
        self._changed = asyncio.Event()
        self._is_due = False
        self._prune_at_s = 0.0
        self._ended = Counter(
            "pyswarm_operations_total",
            "Long operations that have ended while this manager led",
            (PublicLabel("kind"), PublicLabel("result")),
            registry=collectors,
        )

    def progress(self, operation_id: str) -> OperationProgress:
        """Returns the progress of the operation's present step."""
        return self._progress.get(operation_id, StepProgress()).shown()

    async def run(self) -> None:
        try:
            await super().run()
        finally:
            await self._tasks.stop()
            self._driven, self._progress = {}, {}

    async def begin(self, view: View) -> None:
        self._is_due = True

    def handle(self, event: Event) -> None:
        old, new = event.old, event.new
        if isinstance(new, Operation):
            self._is_due = True
            if new.state.ended and not (isinstance(old, Operation) and old.state.ended):
                self._ended.labels(new.spec.kind, new.state.value).inc()
                log.info("an operation has ended", what=steps.title(new), result=new.state.value, error=new.error)

    async def tick(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()
        if self._is_due or self.clock.monotonic() >= self._prune_at_s:
            self._is_due, self._prune_at_s = False, self.clock.monotonic() + _PRUNE_INTERVAL_S
            self._driven = {op_id: task for op_id, task in self._driven.items() if not task.done()}
            for op in steps.unfinished(self.store.view):
                if op.id not in self._driven:
                    self._driven[op.id] = self._tasks.keep(
                        partial(self._drive, op.id), op.spec.kind, FailedObject("operation", op.id)
                    )
            if steps.expired(self.store.view.operations.values(), timestamp(self.clock.now())):
                await self.store.update(_prune, reason="prune operations")
        self.wake_in(self._prune_at_s - self.clock.monotonic())

    async def _drive(self, operation_id: str) -> None:
        """Runs an operation's steps, or its cleanup, until the operation has ended. A step is interrupted when the
        stored operation changes, as by a cancellation.
        """
        #: The nodes that may have a job of the operation.
        busy: set[str] = set()
        while (op := self.store.view.operations.get(operation_id)) is not None and not op.state.ended:
            self._progress.pop(operation_id, None)
            work = self._step(op, busy) if op.state is OperationState.RUNNING else self._clean_up(op, busy)
            try:
                await until_first_ends(work, self._until_changed(op))
            except PyswarmError as exc:
                log.info("an operation cannot go on at the moment", what=steps.title(op), reason=str(exc))
                await self.clock.sleep(RETRY_S)
        self._progress.pop(operation_id, None)

    async def _until_changed(self, op: Operation) -> None:
        while _is_current(self.store.view, op):
            await self._changed.wait()

    async def _save(self, op: Operation, change: Callable[[Transaction], Operation]) -> None:
        """Stores the operation that ``change`` returns, unless ``op`` has changed in the store meanwhile, as by a
        cancellation.
        """
        await self.store.update(
            lambda tx: tx.update(change(tx)) if _is_current(tx.view, op) else None, reason=steps.title(op)
        )

    def _kind(self, op: Operation) -> Kind:
        if op.spec.kind not in self._kinds:
            raise FailedPrecondition("the leader's release of pyswarm cannot continue it")
        return self._kinds[op.spec.kind]

    async def _step(self, op: Operation, busy: set[str]) -> None:
        """Runs one step of the operation and stores its outcome: the next step, a retry, or the failure. It keeps
        in ``busy`` the IDs of the nodes that may still have a job of the operation.
        """
        on_error: Callable[[PyswarmError], Operation] = partial(steps.aborted_by, op)
        try:
            await self._stop_tasks(op)
            while isinstance(step := self._kind(op).next_step(self.store.view, op), WaitForChange):
                await self._wait(op, step.why)
            if isinstance(step, LeaderWork):
                await self._work(op, step)
                return
            busy.update(order.node_id for order in step.orders)
            on_error = step.on_error or on_error
            results = await self._run(op, step.orders)
            await self._save(op, lambda tx: step.then(tx, results))
            busy.clear()
        except (NotLeader, OutcomeUnknown):
            raise
        except PyswarmError as exc:
            error = exc
            if exc.retryable and op.retries < MAX_RETRIES:
                self._progress[op.id] = StepProgress(f"another attempt ({error})")
                await self.clock.sleep(RETRY_S * 2**op.retries)
                await self._save(op, lambda _tx: steps.with_step_retried(op))
            else:
                await self._save(op, lambda _tx: on_error(error))
        except Exception as exc:  # noqa: BLE001 - the step may be half done, so it is not repeated
            FAILURES.report("operations.step", exc, FailedObject("operation", op.id))
            await self._save(op, lambda _tx: steps.aborted(op, "internal error of the manager"))

    async def _work(self, op: Operation, step: LeaderWork) -> None:
        while self.do_leader_work is None:
            await self._wait(op, "the leader to start")
        warnings = await self.do_leader_work(op)
        await self._save(op, lambda _tx: step.then(warnings))

    async def _wait(self, op: Operation, why: str) -> None:
        self._progress[op.id] = StepProgress(why)
        await wait_at_most(self._changed, self.clock, _POLL_S)

    async def _run(self, op: Operation, orders: Sequence[Order]) -> list[bytes]:
        progress = self._progress[op.id] = StepProgress()
        return await self._jobs.run(
            op.id,
            op.sequence,
            orders,
            on_status=lambda position, status, why: progress.note(position, status, why, self.clock.monotonic()),
            unreachable_s=SHORT_WAIT_S if op.stops else UNREACHABLE_S,
        )

    async def _stop_tasks(self, op: Operation) -> None:
        began_s = self.clock.monotonic()
        while tasks := _tasks_to_stop(self.store.view, op):
            if any(task.is_wanted for task in tasks):
                await self.store.update(lambda tx: _stop(tx, op), reason=steps.title(op))
            name = f"task {tasks[0].service_name}.{tasks[0].slot_name}"
            if self.clock.monotonic() - began_s > max(task.stop_timeout_s for task in tasks) + STOP_TIMEOUT_S:
                raise FailedPrecondition(f"{name} does not stop; check its node with 'pyswarm node ls'")
            await self._wait(op, f"{name} to stop")

    async def _clean_up(self, op: Operation, busy: set[str]) -> None:
        """Cancels the jobs of a failed or cancelled operation, has nodes remove what it has left, and ends it. A
        node that fails to clean up only causes a warning.
        """
        self._progress[op.id] = StepProgress("nodes to clean up")
        orders, warnings = [], []
        try:
            # An earlier leader may have given these orders.
            with suppress(PyswarmError):
                if isinstance(step := self._kind(op).next_step(self.store.view, op), Run):
                    busy.update(order.node_id for order in step.orders)
            orders = list(self._kind(op).cleanup(self.store.view, op))
        except PyswarmError as exc:
            warnings.append(f"nothing was cleaned up: {exc}")
        except Exception as exc:  # noqa: BLE001 - the operation must end all the same
            FAILURES.report("operations.cleanup", exc, FailedObject("operation", op.id))
        orders += [
            Order.of(node_id, actions.NOTHING, None)
            for node_id in sorted(busy - {order.node_id for order in orders})
        ]
        warnings += filter(None, await asyncio.gather(*(self._run_cleanup_order(op, order) for order in orders)))
        await self._save(op, lambda tx: _cleaned_up(tx, op, warnings))

    async def _run_cleanup_order(self, op: Operation, order: Order) -> str:
        """Runs one node's job that cleans up after a failed or cancelled operation. Returns a warning if its
        failure may have left data behind, and else an empty text.
        """
        try:
            await self._jobs.run(op.id, op.sequence, [order], unreachable_s=SHORT_WAIT_S)
        except NotLeader:
            raise
        except PyswarmError as exc:
            return f"partial data may be left on {exc}" if order.action else ""
        return ""


def _is_current(view: View, op: Operation) -> bool:
    present = view.operations.get(op.id)
    return present is not None and present.version == op.version


def _tasks_to_stop(view: View, op: Operation) -> list[Task]:
    volumes = (view.volumes.get(volume_id) for volume_id in op.stops)
    return [task for volume in volumes if volume is not None for task in tasks_using(view, volume)]


def _stop(tx: Transaction, op: Operation) -> None:
    if not _is_current(tx.view, op):
        return
    for task in _tasks_to_stop(tx.view, op):
        replace_tasks(tx, task.service_id, task.slot, task.node_id, op.spec.kind + OF_ITS_VOLUME)


def _cleaned_up(tx: Transaction, op: Operation, warnings: Sequence[str]) -> Operation:
    switchover.release(tx, op)
    return steps.cleaned_up(op, warnings)


def _prune(tx: Transaction) -> None:
    for op in steps.expired(tx.view.operations.values(), tx.now)[:MAX_CHANGES]:
        tx.delete(op)
