"""Classifies tasks: wanted, ended, failed or waiting. Pure.

How long to wait for a task is up to each command.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pyswarm.common.services.stop_reasons import NOT_RESTARTED

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Task, TaskExtras

#: The states in the order of a task's life, without those of tasks that are about to be deleted.
_ORDER = (
    "new", "pending", "assigned", "accepted", "preparing", "ready", "starting", "running", "complete",
    "shutdown", "failed", "rejected",
)  # fmt: skip
_ENDED = ("complete", "shutdown", "failed", "rejected", "remove", "orphaned")


def state_of(task: Task) -> str:
    """The state that was last reported."""
    return task["Status"]["State"]


def rank(state: str) -> int:
    """The position of a state in a task's life; -1 for states that do not count."""
    return _ORDER.index(state) if state in _ORDER else -1


def extras_of(task: Task) -> TaskExtras:
    """The fields that Docker's tasks do not have."""
    return task.get("Pyswarm") or {}


def name_of(task: Task) -> str:
    """The task's name, such as ``web.3``, or else its id."""
    return extras_of(task).get("Name") or task["ID"]


def slot_of(task: Task) -> str:
    """The task's slot, or for a global service the id of its node."""
    if name := extras_of(task).get("Name"):
        return name.rpartition(".")[2]
    return str(task.get("Slot") or task.get("NodeID", ""))


def is_stopped(service: Service) -> bool:
    """Whether a user has stopped the service, so that none of its tasks is wanted."""
    return "StoppedAt" in service.get("Pyswarm", {})


# --- wanted


def is_wanted(task: Task) -> bool:
    """Whether the manager has not told the task to stop. It may have ended by itself."""
    return is_wanted_running(task) or task["DesiredState"] == "complete"


def is_wanted_running(task: Task) -> bool:
    """Whether the task is to keep running, now or once it is started. That of a job is to complete instead."""
    return task["DesiredState"] in ("ready", "running")


def is_being_removed(task: Task) -> bool:
    """Whether the task's slot or service is gone, so that the task is deleted once it has ended."""
    return task["DesiredState"] == "remove"


def is_live(task: Task) -> bool:
    """Whether the task is wanted and has not ended."""
    return is_wanted(task) and not has_ended(task)


# --- running and ended


def is_running(task: Task) -> bool:
    """Whether the task's container runs, wanted or not. It may be paused."""
    return state_of(task) == "running"


def has_process(task: Task) -> bool:
    """Whether the task's container runs, also before it is healthy. Nodes of release 0.3 do not report that."""
    has_pid = bool(task["Status"].get("ContainerStatus", {}).get("PID"))
    return is_running(task) or (state_of(task) == "starting" and has_pid)


def is_paused(task: Task) -> bool:
    """Whether the task's container is paused, for which Docker's API has no state."""
    return is_running(task) and task["Status"].get("Message", "").startswith("paused")


def has_ended(task: Task) -> bool:
    """Whether the task has ended in any way, or will never begin."""
    return state_of(task) in _ENDED


def exit_code_of(task: Task) -> int | None:
    """The exit code of the task's container; None if that still runs, or never did."""
    state, code = state_of(task), task["Status"].get("ContainerStatus", {}).get("ExitCode")
    never_ran = state == "failed" and task["Status"].get("Err", "").startswith("starting container failed")
    return code if state in ("complete", "failed", "shutdown") and not never_ran else None


def is_complete(task: Task) -> bool:
    """Whether the task's command exited with 0."""
    return state_of(task) == "complete"


def has_failed(task: Task) -> bool:
    """Whether the task ended with an error, or its node could not start it."""
    return state_of(task) in ("failed", "rejected")


def reason_to_stay_ended(task: Task) -> str:
    """Why a task that ended has no successor; empty if it has one, or may get one."""
    reason = extras_of(task).get("StopReason", "")
    return reason.removeprefix(NOT_RESTARTED) if reason.startswith(NOT_RESTARTED) else ""


# --- waiting


def is_starting(task: Task) -> bool:
    """Whether the task's node is working to start it. One that is ``ready`` may be held instead."""
    return state_of(task) in ("assigned", "accepted", "preparing", "starting")


def waits_for(task: Task) -> str:
    """What the task is held for, as the manager says it."""
    return extras_of(task).get("WaitingFor", "")


def obstacle_of(task: Task) -> str:
    """Why the task does not run: its error, or else what it is held for. Empty if it has neither."""
    return task["Status"].get("Err") or waits_for(task)


def one_line(error: str) -> str:
    """A task's error as one line."""
    return error.replace("\n", " ")
