"""The history that is stored with each task: the newest decisions about it, and why. Pure."""

from datetime import datetime
from typing import Final

from msgspec.structs import replace

from pyswarm.common.causes import DecisionCause, TaskCause
from pyswarm.common.types import Service, Task, TaskEvent, TaskState
from pyswarm.common.types.task import STOPPED_EVENT

MADE: Final = "made"
PLACED: Final = "placed"
HELD: Final = "held"
RELEASED: Final = "released"
STOPPED: Final = STOPPED_EVENT
#: During a paused update, the task got the settings of the task before it, or could not get them.
KEPT: Final = "kept"
UPDATED: Final = "updated"
MAX_EVENTS: Final = 8


def held_for(task: Task) -> str:
    """Returns the reason why a task with the desired state READY is not started yet, as text from the task's
    history of events.

    The result is empty if the task has another desired state, or if its history gives no such reason.
    """
    if task.desired_state is not TaskState.READY:
        return ""
    return next((event.why for event in reversed(task.history) if event.event == HELD), "")


def takes_room(task: Task) -> bool:
    """Returns whether the task was placed on the condition that the task it replaces ends first and frees the
    resources that it needs on the node.
    """
    return any(event.event == PLACED and event.cause is DecisionCause.TAKES_ROOM for event in task.history)


def could_not_get_image(task: Task) -> bool:
    """Returns whether the task's image was missing, or its node was denied access to the image."""
    return not {TaskCause.NO_IMAGE, TaskCause.NO_ACCESS}.isdisjoint(task.status.causes)


def may_have_run(task: Task) -> bool:
    """Returns whether the task's program has run or may start at any time, even if the task was never ready."""
    status, events = task.status, {event.event for event in task.history}
    if status.running_since is not None:
        return True
    if not task.is_placed or (HELD in events and RELEASED not in events):
        return False
    return status.state is not TaskState.REJECTED and TaskCause.START_FAILED not in status.causes


def update_despite_pause(service: Service, task: Task) -> TaskEvent | None:
    """Returns the event that says why the task could not get the old settings during the service's present update,
    or None if the task has no such event.
    """
    events = (event for event in task.history if event.event == UPDATED)
    return next((event for event in events if event.spec_version == service.spec_version), None)


def told_to_end_at(task: Task) -> datetime:
    """Returns when the task was told to stop, by the clock of the leader at that time.

    If the history has no such event, returns the time of the task's last change, which is never too early.
    """
    return next((event.at for event in reversed(task.history) if event.event == STOPPED), task.updated_at)


def given_up(task: Task, at: datetime, why: str) -> Task:
    """Returns the task in the state ORPHANED, with ``why`` as its message. Use it when the task's node will not
    report on it any more.
    """
    return replace(task, status=replace(task.status.with_message(why), timestamp=at, state=TaskState.ORPHANED))


def with_history_event(task: Task, event: TaskEvent) -> Task:
    """Returns the task with ``event`` appended to its history. Only the newest ``MAX_EVENTS`` events are kept."""
    return replace(task, history=(*task.history, event)[-MAX_EVENTS:])
