"""Classifies tasks by their desired and actual states: whether the managers want them to run, and whether they
have ended, have failed or are waiting. Pure.

How long to wait for a task is up to each command.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pyswarm.cli.api.causes import has_stop_cause, task_causes
from pyswarm.common.causes import OVERDUE_CAUSES, DecisionCause, TaskCause

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Task, TaskExtras

#: The states in the order of a task's life, without those of tasks that are about to be deleted.
_ORDER = (
    "new", "pending", "assigned", "accepted", "preparing", "ready", "starting", "running", "complete",
    "shutdown", "failed", "rejected",
)  # fmt: skip
_ENDED = ("complete", "shutdown", "failed", "rejected", "remove", "orphaned")


def state_of(task: Task) -> str:
    """Returns the task's state as its node or the manager last reported it."""
    return task["Status"]["State"]


def rank(state: str) -> int:
    """Returns the position of a task state in the order from ``new`` (0) through ``running`` to ``rejected``.
    Returns -1 for other states, such as ``remove`` and ``orphaned``, whose tasks are about to be deleted.
    """
    return _ORDER.index(state) if state in _ORDER else -1


def extras_of(task: Task) -> TaskExtras:
    """Returns pyswarm's own fields of a task, which Docker's tasks do not have."""
    return task.get("Pyswarm") or {}


def name_of(task: Task) -> str:
    """Returns the task's name, such as ``web.3``, or its id if it has no name."""
    return extras_of(task).get("Name") or task["ID"]


def slot_of(task: Task) -> str:
    """Returns the task's slot number as text, or for a global service the id of the task's node."""
    if name := extras_of(task).get("Name"):
        return name.rpartition(".")[2]
    return str(task.get("Slot") or task.get("NodeID", ""))


def is_stopped(service: Service) -> bool:
    """Returns whether the service is stopped, for example by a user or for a restore of its data, so that it keeps
    its spec but is to run no tasks.
    """
    return "StoppedAt" in service.get("Pyswarm", {})


# --- wanted


def is_wanted(task: Task) -> bool:
    """Returns whether the manager has not told the task to stop. The task may have ended by itself."""
    return is_wanted_running(task) or task["DesiredState"] == "complete"


def is_wanted_running(task: Task) -> bool:
    """Returns whether the task's desired state is ``ready`` or ``running``, so that it is to keep running, now or
    once it is started. It is False for the desired state ``complete``, which the tasks of jobs have.
    """
    return task["DesiredState"] in ("ready", "running")


def is_being_removed(task: Task) -> bool:
    """Returns whether the task's desired state is ``remove``, so that the task is deleted once it has ended. For
    example, its slot or service is gone, or it belongs to an earlier run of a job.
    """
    return task["DesiredState"] == "remove"


def is_live(task: Task) -> bool:
    """Returns whether the task has not ended, and the managers have not told it to stop."""
    return is_wanted(task) and not has_ended(task)


def may_run(task: Task) -> bool:
    """Returns whether the task's container runs or may still start. A task without a node does not count once the
    managers have told it to stop, as it is then deleted.
    """
    return is_live(task) or (not has_ended(task) and rank(state_of(task)) >= rank("assigned"))


# --- running and ended


def is_running(task: Task) -> bool:
    """Returns whether the task is in the state ``running``, wanted or not. Its container may be paused."""
    return state_of(task) == "running"


def has_process(task: Task) -> bool:
    """Returns whether the task's container runs, even if it is not healthy yet."""
    has_pid = bool(task["Status"].get("ContainerStatus", {}).get("PID"))
    return is_running(task) or (state_of(task) == "starting" and has_pid)


def is_paused(task: Task) -> bool:
    """Returns whether the task's container is paused, for which Docker's API has no task state."""
    return is_running(task) and TaskCause.PAUSED in task_causes(task)


def has_ended(task: Task) -> bool:
    """Returns whether the task has ended in any way, or will never begin."""
    return state_of(task) in _ENDED


def exit_code_of(task: Task) -> int | None:
    """Returns the exit code that a task in the state ``complete``, ``failed`` or ``shutdown`` reports for its
    container. Returns None in any other state, for a task without a container, and if starting the container has
    failed.
    """
    state, code = state_of(task), task["Status"].get("ContainerStatus", {}).get("ExitCode")
    never_ran = state == "failed" and TaskCause.START_FAILED in task_causes(task)
    return code if state in ("complete", "failed", "shutdown") and not never_ran else None


def is_complete(task: Task) -> bool:
    """Returns whether the task's command has exited with 0."""
    return state_of(task) == "complete"


def has_failed(task: Task) -> bool:
    """Returns whether the task has ended with an error, or its node could not start it."""
    return state_of(task) in ("failed", "rejected")


def reason_to_stay_ended(task: Task) -> str:
    """Returns the stop reason of an ended task that the managers refuse to restart, which says why. Returns "" if
    there is no such refusal, for example for a task that was replaced or told to stop.
    """
    return extras_of(task)["StopReason"] if has_stop_cause(task, DecisionCause.NOT_RESTARTED) else ""


# --- waiting


def is_starting(task: Task) -> bool:
    """Returns whether the task's node is working to start the task. The state ``ready`` does not count, as the
    manager may be holding such a task back.
    """
    return state_of(task) in ("assigned", "accepted", "preparing", "starting")


def awaits_port(task: Task) -> bool:
    """Returns whether the task's container runs, and its node waits for it to listen."""
    return state_of(task) == "starting" and TaskCause.AWAITS_PORT in task_causes(task)


def is_overdue(task: Task) -> bool:
    """Returns whether the task's container runs, and should have been ready by now."""
    return bool(task_causes(task) & OVERDUE_CAUSES)


def waits_for(task: Task) -> str:
    """Returns the manager's text about what the task waits for, such as a dependency; empty if the task is not
    held back.
    """
    return extras_of(task).get("WaitingFor", "")


def is_stranded(task: Task) -> bool:
    """Returns whether the task finds no node for a reason other than its service's new version, such as a host
    that is down.
    """
    return extras_of(task).get("IsStranded", False)


def obstacle_of(task: Task) -> str:
    """Returns why the task does not run: its error, or else what it waits for. The result is empty if there is
    neither.
    """
    return task["Status"].get("Err") or waits_for(task)


def one_line(error: str) -> str:
    """Returns a task's error with spaces in place of its line breaks."""
    return error.replace("\n", " ")
