"""Saved logs: the ends of tasks' logs, which a host keeps after it has removed the tasks' containers. Pure.

A *series* is the tasks of one slot that crash in a row. A crash begins a new series if the task is the first of
its spec, or if the slot's last crash is at least ``SERIES_GAP_S`` old.
"""

from enum import IntEnum
from typing import Annotated, Final

import msgspec

from pyswarm.common.types.task import SHORT_ID_CHARS, Task, TaskState, TaskStatus

DEFAULT_SAVED_LOGS_S: Final = 7 * 24 * 3600
SERIES_GAP_S: Final = 3600

#: A task's ID is a file's name on its host, and both IDs become details of the log's lines.
_Id = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-z]{1,64}\Z")]


class PlaceInSeries(IntEnum):
    """Says where a task stands in a series of crashes."""

    #: The task has not crashed.
    NONE = 0
    #: The task has crashed as one of the two tasks before it did.
    REPEAT = 1
    #: The task has crashed with another exit code or cause than those tasks.
    NEW_REASON = 2
    FIRST = 3


class SavedLog(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the saved log of one task. Hosts store it with the log, and send it to the leader."""

    task_id: _Id
    service_id: _Id
    #: The name of the task's container, such as ``web.3.<id>``.
    container: Annotated[str, msgspec.Meta(pattern=r"\A[0-9A-Za-z_.-]{1,255}\Z")]
    #: The stack that the task's service belonged to; empty for none.
    stack: str = ""
    tty: bool = False
    place: PlaceInSeries = PlaceInSeries.NONE
    #: When the log was saved, and the time of its last line, in seconds since 1970.
    saved_s: float = 0.0
    last_line_s: float = 0.0
    size_bytes: int = 0
    #: Whether the container had earlier lines, which were not saved.
    is_cut: bool = False

    def is_of_task(self, ref: str) -> bool:
        """Returns whether ``ref`` names the log's task, by its container's name, its ID or a short ID."""
        return ref == self.container or _is_id_of(ref, self.task_id)

    def is_of_service(self, ref: str) -> bool:
        """Returns whether ``ref`` names the log's service, by its name, its ID or a short ID."""
        return ref == self.container.partition(".")[0] or _is_id_of(ref, self.service_id)


class SavedLogQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Selects saved logs. ``refs`` name tasks or services, and without any the query selects the whole ``stack``.

    The logs of a service or stack are selected only if they reach into the time after ``since_s``.
    """

    refs: tuple[str, ...] = ()
    stack: str = ""
    since_s: float | None = None

    def selects(self, log: SavedLog) -> bool:
        if self.stack and log.stack != self.stack:
            return False
        if any(map(log.is_of_task, self.refs)):
            return True
        if self.since_s is None or log.last_line_s < self.since_s:
            return False
        return any(map(log.is_of_service, self.refs)) if self.refs else bool(self.stack)


def _is_id_of(ref: str, object_id: str) -> bool:
    return ref == object_id or (len(ref) >= SHORT_ID_CHARS and object_id.startswith(ref))


def place_in_series(task: Task, status: TaskStatus) -> PlaceInSeries:
    """Returns where a task that has ended with ``status`` stands in a series of crashes. Only a job's task is
    meant to end, so any other task has crashed even with the exit code 0.
    """
    is_job = task.job_iteration is not None
    if status.state is not TaskState.FAILED and (is_job or status.state is not TaskState.COMPLETE):
        return PlaceInSeries.NONE
    # The runs of a scheduled job are no restarts, but can fail in a row all the same.
    failures = task.past_failures if is_job else task.past_failures[: task.restarts]
    reasons = [
        _reason(failure.status)
        for failure in failures
        if (status.timestamp - failure.status.timestamp).total_seconds() < SERIES_GAP_S
    ]
    if not reasons:
        return PlaceInSeries.FIRST
    return PlaceInSeries.REPEAT if _reason(status) in reasons else PlaceInSeries.NEW_REASON


def _reason(status: TaskStatus) -> tuple[object, ...]:
    return (status.container_status.exit_code if status.container_status else None, frozenset(status.causes))
