"""Decides how the timeline tells of tasks that end by themselves, and of killed processes. Pure.

- The crashes of a service with one exit code and cause are one entry, whichever replica has crashed. The entry
  names the first of these tasks, whose log the hosts keep longest.
- A new entry begins after a pause of ``SERIES_GAP_S``, and with the first task of a changed service.
- An exit with 0 is a crash only if the task was to keep running, and is restarted at once.
- The task of ``compose run`` is left out. Its user gets the exit code, and each run would be a new entry.
- The kills of a service's processes for lack of memory, which their tasks have outlived, are one entry too.
"""

from datetime import timedelta

from msgspec.structs import replace

from pyswarm.common.causes import TaskCause
from pyswarm.common.docker.labels import ONE_OFF_LABEL
from pyswarm.common.services.task_texts import without_task_prefix
from pyswarm.common.text import one_line
from pyswarm.common.types import Task, TaskState, TaskStatus
from pyswarm.common.types.saved_logs import SERIES_GAP_S, PlaceInSeries, place_in_series
from pyswarm.common.types.timeline import TimelineEntry, TimelineKind
from pyswarm.manager.access.users.visibility import stack_of
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.timeline import Timeline
from pyswarm.manager.monitoring.timeline.entries import (
    MAX_NODES,
    MAX_TEXT_CHARS,
    SCHEDULED_GAP,
    is_repetition,
    recent_entries,
)
from pyswarm.manager.tasks.orchestrator.details import ended_unasked, was_cut_short

#: A restart delay of this length is a schedule.
_SCHEDULE_DELAY_S = 60.0
#: How much of each end of a long error is kept.
_ERROR_END_CHARS = 150
_CAUSE_WORDS = {
    TaskCause.OUT_OF_MEMORY: "out of memory",
    TaskCause.UNHEALTHY: "its health check failed",
    TaskCause.EVICTED: "above its disk limit",
    TaskCause.DISCONNECTED: "disconnected from a network",
}


def has_crashed(old: Task, new: Task) -> bool:
    """Returns whether this change of a task says that it has ended, although it was not meant to."""
    if old.status.state.ended or new.is_attachment or not ended_unasked(new):
        return False
    if ONE_OFF_LABEL in new.service_labels:
        return False
    if new.status.state is not TaskState.COMPLETE:
        return True
    policy = new.spec.restart_policy
    return new.job_iteration is None and policy.condition == "any" and policy.effective_delay_s < _SCHEDULE_DELAY_S


def crash_entry(tx: Transaction, timeline: Timeline, task: Task) -> TimelineEntry:
    """Returns the entry that counts a task's crash: a new entry, or the entry of the earlier crashes."""
    status, node = task.status, tx.view.nodes.display_name(task.node_id)
    is_interrupted = was_cut_short(task)
    reason = (task.node_id,) if is_interrupted else (str(_exit_code(status)), *sorted(status.causes))
    key = "/".join((task.service_id, *reason))
    entry = TimelineEntry(
        id=task.id,
        kind=TimelineKind.INTERRUPTION if is_interrupted else TimelineKind.CRASH,
        type="service",
        name=task.service_name,
        text="Stopped from outside the swarm" if is_interrupted else _crash_text(task),
        at=tx.now,
        key=key,
        stacks=(stack_of(task, tx.view),),
        nodes=(node,),
        task_id=task.id if _exit_code(status) is not None and not is_interrupted else "",
    )
    return _in_series(tx, timeline, task, entry)


def memory_kill_entry(tx: Transaction, timeline: Timeline, task: Task, kills: int) -> TimelineEntry:
    """Returns the entry that counts further ``kills`` of a task's processes."""
    entry = TimelineEntry(
        id=f"{task.id}/kill/{task.status.memory_kills}",
        kind=TimelineKind.MEMORY_KILL,
        type="service",
        name=task.service_name,
        text="The kernel killed a process for lack of memory, and its task went on",
        at=tx.now,
        count=kills,
        key=task.service_id,
        stacks=(stack_of(task, tx.view),),
        nodes=(tx.view.nodes.display_name(task.node_id),),
    )
    return _in_series(tx, timeline, task, entry)


def _in_series(tx: Transaction, timeline: Timeline, task: Task, entry: TimelineEntry) -> TimelineEntry:
    """Returns the new entry about a task, or the entry of its series with the new entry added."""
    if (earlier := _series_of(tx, timeline, task, entry)) is None:
        return entry
    nodes = tuple(dict.fromkeys((*earlier.nodes, *entry.nodes)))[:MAX_NODES]
    return replace(earlier, until=tx.now, count=earlier.count + entry.count, nodes=nodes)


def _series_of(tx: Transaction, timeline: Timeline, task: Task, crash: TimelineEntry) -> TimelineEntry | None:
    """Returns the entry of the crashes that the task's crash continues, or None if it begins a new series."""
    gap = timedelta(seconds=SERIES_GAP_S) if task.job_iteration is None else SCHEDULED_GAP
    recent = [*tx.timeline_entries.values(), *recent_entries(timeline, task.service_name, tx.now, gap)]
    series = next((entry for entry in recent if is_repetition(crash, entry)), None)
    if series is None:
        return None
    changes = (entry for entry in recent if entry.kind == TimelineKind.CHANGE and entry.name == task.service_name)
    is_changed = any(series.at < change.at <= task.created_at for change in changes)
    return None if is_changed and place_in_series(task, task.status) is not PlaceInSeries.REPEAT else series


def _exit_code(status: TaskStatus) -> int | None:
    """Returns the exit code of a task's container, or None if the task has never had a container that ran."""
    has_run = status.state is not TaskState.REJECTED and TaskCause.START_FAILED not in status.causes
    return status.container_status.exit_code if has_run and status.container_status is not None else None


def _crash_text(task: Task) -> str:
    status, exit_code = task.status, _exit_code(task.status)
    # A task whose container is gone, as on a reinstalled host, has failed without an exit code.
    is_lost = status.state is TaskState.FAILED and exit_code == 0 and _CAUSE_WORDS.keys().isdisjoint(status.causes)
    if exit_code is None or is_lost:
        error = without_task_prefix(status.err or status.message)
        # An error begins with what has failed and ends with the reason. Between them are the engine's layers.
        if len(error) > 2 * _ERROR_END_CHARS:
            start, end = error[:_ERROR_END_CHARS].rsplit(" ", 1)[0], error[-_ERROR_END_CHARS:].split(" ", 1)[-1]
            error = f"{start} ... {end}"
        return f"{'Failed' if is_lost else 'Could not start'}: {one_line(error, MAX_TEXT_CHARS)}"
    if status.state is TaskState.COMPLETE:
        return "Exited with code 0"
    text = f"{'Crashed' if task.job_iteration is None else 'Failed'} with exit code {exit_code}"
    return ": ".join((text, *(words for cause, words in _CAUSE_WORDS.items() if cause in status.causes)))
