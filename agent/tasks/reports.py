"""Queues the status reports of tasks for the leader. The newest report of each task is kept until the leader
acknowledges it or no longer assigns the task to this node. Reports are sent in batches.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Set

import msgspec

from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import TaskState, TaskStatus
from pyswarm.proto.v1 import dispatcher_pb2 as pb

#: How long a report may wait for others. Each message costs all managers a write, and wakes their planners.
BATCH_WINDOW_S = 0.05
#: The transient states. A task usually leaves them so soon that its next report replaces the waiting report.
PASSING = frozenset({TaskState.ACCEPTED, TaskState.PREPARING, TaskState.STARTING})
PASSING_WINDOW_S = 0.3
#: How long the report that a task runs or has ended may wait. It is short, because other tasks and users wait for
#: that news.
URGENT_WINDOW_S = 0.01
#: How long reports may wait in a burst (``bursts.py``), and how often it is checked that they still may.
BURST_WINDOW_S = 2.0
BURST_CHECK_S = 0.25
BATCH_SIZE = 500
#: The size limit of a batch. It is well below what a manager accepts as one message.
BATCH_BYTES = 1024 * 1024
#: The interval at which refused reports are retried. Managers refuse what they cannot store, but may accept the
#: same report later, when the task or the managers have changed.
REFUSED_AGAIN_S = 30.0
#: The bytes that are allowed for each report's framing in a message, beside the report and the task's ID.
_OVERHEAD_BYTES = 64


class TaskReport(msgspec.Struct, frozen=True):
    """The status of one task as it is reported to the leader. ``macs`` are its container's MAC addresses that the
    managers do not know yet, by network ID.
    """

    status: TaskStatus
    macs: Mapping[str, str] = {}


def first_batch(items: Iterable[tuple[str, TaskReport]], count: int = BATCH_SIZE) -> list[tuple[str, TaskReport]]:
    """Returns as many of the first ``items``, which are (task ID, status report) pairs, as fit into one message to
    the leader: at most ``count``, and about ``BATCH_BYTES``. The first item is always included.
    """
    batch: list[tuple[str, TaskReport]] = []
    size = 0
    for task_id, report in items:
        size += len(msgspec.msgpack.encode(report)) + len(task_id) + _OVERHEAD_BYTES
        if batch and (size > BATCH_BYTES or len(batch) >= count):
            break
        batch.append((task_id, report))
    return batch


def status_updates(batch: Iterable[tuple[str, TaskReport]]) -> list[pb.TaskStatusUpdate]:
    """Converts a batch of reports into the protobuf status updates for the leader."""
    return [
        pb.TaskStatusUpdate(task_id=task_id, status=msgspec.msgpack.encode(report.status), macs=report.macs)
        for task_id, report in batch
    ]


class StatusReports:
    """The queue of the status reports that the leader has not acknowledged yet, with at most one report for each
    task. It has a single consumer.

    ``may_wait`` is given the IDs of the tasks with queued reports, if all of these reports are routine. It returns
    whether the reports may wait for others in a burst.
    """

    def __init__(self, may_wait: Callable[[Set[str]], bool] = lambda _task_ids: False) -> None:
        self._may_wait = may_wait
        self._pending: dict[str, TaskReport] = {}
        #: The tasks whose queued report is not routine, or has replaced a queued report that was not.
        self._prompt_ids: set[str] = set()
        self._refused: dict[str, TaskReport] = {}
        self._any = asyncio.Event()

    def put(self, task_id: str, report: TaskReport, *, is_routine: bool = False) -> None:
        """Queues a task's report for sending, in place of an older report of the task that still waits.
        ``is_routine`` says that the report is of a kind that may wait in a burst.
        """
        if not is_routine:
            self._prompt_ids.add(task_id)
        self._refused.pop(task_id, None)
        self._pending[task_id] = report
        self._any.set()

    def forget(self, task_id: str) -> None:
        """Drops the reports of a task, for example because the managers do not know the task any more."""
        self._pending.pop(task_id, None)
        self._prompt_ids.discard(task_id)
        self._refused.pop(task_id, None)

    async def due(self, clock: Clock) -> None:
        """Waits until a report of a task's status is queued for the leader, and then for a short time in which
        more reports can join the batch.
        """
        while not self._pending:
            self._any.clear()
            await self._any.wait()
        began_s = clock.monotonic()
        while (left_s := began_s + self._window_s - clock.monotonic()) > 0:
            self._any.clear()
            await wait_at_most(self._any, clock, min(left_s, BURST_CHECK_S))

    @property
    def _window_s(self) -> float:
        """How many seconds the queued reports of task statuses may wait for more reports to join their batch. The
        wait is shortest if a task runs or has ended, longer if all tasks are in short-lived states such as
        PREPARING, and longest in a burst.
        """
        if not self._prompt_ids and self._may_wait(self._pending.keys()):
            return BURST_WINDOW_S
        states = {report.status.state for report in self._pending.values()}
        if any(state.rank >= TaskState.RUNNING.rank for state in states):
            return URGENT_WINDOW_S
        return PASSING_WINDOW_S if states <= PASSING else BATCH_WINDOW_S

    def batch(self, size: int = BATCH_SIZE) -> list[tuple[str, TaskReport]]:
        """Returns the oldest queued (task ID, status report) pairs that fit into one message to the leader, at
        most ``size``. They stay queued until the leader acknowledges or refuses them.
        """
        return first_batch(self._pending.items(), size)

    def refused(self, task_id: str, report: TaskReport) -> None:
        """Sets aside a report that the leader refused, until ``again`` is called. Does nothing if a newer report
        has replaced it.
        """
        if self._pending.get(task_id) is report:
            self.forget(task_id)
            self._refused[task_id] = report

    def again(self) -> None:
        """Queues the reports that the leader has refused for another attempt."""
        refused, self._refused = self._refused, {}
        for task_id, report in refused.items():
            self.put(task_id, report)

    def acknowledged(self, batch: list[tuple[str, TaskReport]]) -> None:
        """Removes the reports that the leader has accepted from the queue. A newer report of the same task stays
        queued.
        """
        for task_id, report in batch:
            if self._pending.get(task_id) is report:
                self.forget(task_id)
