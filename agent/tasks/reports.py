"""Reports of tasks on their way to the leader: the newest of each, in batches, until acknowledged."""

import asyncio
from collections.abc import Iterable, Mapping

import msgspec

from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import TaskState, TaskStatus
from pyswarm.proto.v1 import dispatcher_pb2 as pb

#: How long a report may wait for others. Each message costs all managers a write, and wakes their planners.
BATCH_WINDOW_S = 0.05
#: A task is mostly in these states so briefly that the next report replaces this one.
PASSING = frozenset({TaskState.ACCEPTED, TaskState.PREPARING, TaskState.STARTING})
PASSING_WINDOW_S = 0.3
#: Others wait to hear that a task runs or has ended.
URGENT_WINDOW_S = 0.01
BATCH_SIZE = 500
#: Well below what a manager accepts as one message.
BATCH_BYTES = 1024 * 1024
#: Managers refuse what they cannot store. The same report may be accepted later, when task or managers have
#: changed.
REFUSED_AGAIN_S = 30.0
#: What a message has beside the status: the task's id and the message's own fields.
_OVERHEAD_BYTES = 64


class TaskReport(msgspec.Struct, frozen=True):
    """The report of one task. ``macs`` are its container's MAC addresses that managers do not know, by network
    id."""

    status: TaskStatus
    macs: Mapping[str, str] = {}


def fitting(items: Iterable[tuple[str, TaskReport]], count: int = BATCH_SIZE) -> list[tuple[str, TaskReport]]:
    """As many of ``items``, from the first on, as fit into one message; at least one."""
    batch: list[tuple[str, TaskReport]] = []
    size = 0
    for task_id, report in items:
        size += len(msgspec.msgpack.encode(report)) + len(task_id) + _OVERHEAD_BYTES
        if batch and (size > BATCH_BYTES or len(batch) >= count):
            break
        batch.append((task_id, report))
    return batch


def updates(batch: Iterable[tuple[str, TaskReport]]) -> list[pb.TaskStatusUpdate]:
    """The batch as the fields of a message."""
    return [
        pb.TaskStatusUpdate(task_id=task_id, status=msgspec.msgpack.encode(report.status), macs=report.macs)
        for task_id, report in batch
    ]


class StatusReports:
    """The reports that have not been acknowledged yet. One sender takes from it."""

    def __init__(self) -> None:
        self._pending: dict[str, TaskReport] = {}
        self._refused: dict[str, TaskReport] = {}
        self._any = asyncio.Event()

    def put(self, task_id: str, report: TaskReport) -> None:
        """Sends this report; it takes the place of an older one that still waits."""
        self._refused.pop(task_id, None)
        self._pending[task_id] = report
        self._any.set()

    def forget(self, task_id: str) -> None:
        """Drops the reports of a task that the managers do not know any more."""
        self._pending.pop(task_id, None)
        self._refused.pop(task_id, None)

    async def due(self, clock: Clock) -> None:
        """Waits until there is something to report, and then a moment for more."""
        while not self._pending:
            self._any.clear()
            await self._any.wait()
        began_s = clock.monotonic()
        while (left_s := began_s + self._window_s - clock.monotonic()) > 0:
            self._any.clear()
            await wait_at_most(self._any, clock, left_s)

    @property
    def _window_s(self) -> float:
        states = {report.status.state for report in self._pending.values()}
        if any(state.rank >= TaskState.RUNNING.rank for state in states):
            return URGENT_WINDOW_S
        return PASSING_WINDOW_S if states <= PASSING else BATCH_WINDOW_S

    def batch(self, size: int = BATCH_SIZE) -> list[tuple[str, TaskReport]]:
        """The oldest reports that wait."""
        return fitting(self._pending.items(), size)

    def refused(self, task_id: str, report: TaskReport) -> None:
        """Sets aside a report that the leader refused, for ``again``, unless it has changed since."""
        if self._pending.get(task_id) is report:
            del self._pending[task_id]
            self._refused[task_id] = report

    def again(self) -> None:
        """Reports again what was refused."""
        refused, self._refused = self._refused, {}
        for task_id, report in refused.items():
            self.put(task_id, report)

    def acknowledged(self, batch: list[tuple[str, TaskReport]]) -> None:
        """Drops these reports, unless they have changed since."""
        for task_id, report in batch:
            if self._pending.get(task_id) is report:
                del self._pending[task_id]
