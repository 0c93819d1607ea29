"""The history that is stored with each task: the newest decisions about it, and why. Pure."""

from datetime import datetime
from typing import Final

from msgspec.structs import replace

from pyswarm.common.types import Task, TaskEvent, TaskState

MADE: Final = "made"
PLACED: Final = "placed"
HELD: Final = "held"
RELEASED: Final = "released"
STOPPED: Final = "stopped"
MAX_EVENTS: Final = 8
#: Begins the reason for the placement of a successor that fits on no node beside the task that it replaces.
TAKES_ROOM: Final = "it takes the room of task "


def held_for(task: Task) -> str:
    """What a held task waits for, according to its history; empty for one that is not held."""
    if task.desired_state is not TaskState.READY:
        return ""
    return next((event.why for event in reversed(task.history) if event.event == HELD), "")


def takes_room(task: Task) -> bool:
    """Whether the task fits on its node only once the task that it replaces has ended."""
    return any(event.event == PLACED and event.why.startswith(TAKES_ROOM) for event in task.history)


def told_to_end_at(task: Task) -> datetime:
    """When a task was told to end, by the clock of the leader at that time. Without a record of that, when it last
    changed, which is never too early."""
    return next((event.at for event in reversed(task.history) if event.event == STOPPED), task.updated_at)


def given_up(task: Task, at: datetime, why: str) -> Task:
    """The task as ORPHANED, since its node will not report on it any more."""
    return replace(task, status=replace(task.status, timestamp=at, state=TaskState.ORPHANED, message=why))


def noted(task: Task, event: TaskEvent) -> Task:
    """The task with one more event. Only the newest events are kept."""
    return replace(task, history=(*task.history, event)[-MAX_EVENTS:])
