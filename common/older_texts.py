"""Finds the causes (``causes.py``) of the texts that earlier releases have stored without any. Pure.

No other module recognizes pyswarm's own messages, and only ``compatibility/old_causes.py`` and the timeline ask
this module. The texts here are copies that never change, and ``tests/golden/older_texts.json`` pins them.
"""

import re
from collections.abc import Iterable
from dataclasses import replace
from functools import lru_cache

from pyswarm.common.causes import (
    DecisionCause,
    ErrorCause,
    NodeCause,
    Stage,
    SyncCause,
    TaskCause,
    UpdateCause,
    UpdateFacts,
)

#: Every task of a swarm is examined, and most tasks share a few texts.
_CACHED_TEXTS = 256

_MESSAGE_STARTS = {
    "paused": TaskCause.PAUSED,
    "stopped": TaskCause.STOPPED,
    "interrupted: ": TaskCause.INTERRUPTED,
    "waiting for it to listen on port ": TaskCause.AWAITS_PORT,
    "waiting, as the health check printed ": TaskCause.AWAITS_HEALTH,
}
_TASK_ERROR_STARTS = {
    "no suitable node": TaskCause.NO_SUITABLE_NODE,
    "waiting for the ": TaskCause.HELD,
    "No such image": TaskCause.NO_IMAGE,
    "starting container failed": TaskCause.START_FAILED,
    "does not listen on port ": TaskCause.NOT_LISTENING,
    "not healthy yet": TaskCause.NOT_HEALTHY,
    "it was disconnected from network ": TaskCause.DISCONNECTED,
    "its process has ended, and the engine has not said why yet": TaskCause.EXIT_UNREPORTED,
    "task: non-zero exit": TaskCause.NON_ZERO_EXIT,
    "evicted: ": TaskCause.EVICTED,
}
#: These and ``_ERROR_PHRASES`` are in lower case. They include the words of other programs that nodes passed on.
_TASK_ERROR_PHRASES = {
    TaskCause.NO_ACCESS: ("pull access denied", "unauthorized", "no basic auth credentials"),
    TaskCause.UNHEALTHY: ("unhealthy container",),
    TaskCause.OUT_OF_MEMORY: ("the container was out of memory",),
}

_DECISION_STARTS = {
    "node fits": DecisionCause.NODE_FITS,
    "recovery of a dependency": DecisionCause.DEPENDENCY_RECOVERED,
    "it takes the room of task ": DecisionCause.TAKES_ROOM,
    "ended": DecisionCause.ENDED,
    "not restarted: ": DecisionCause.NOT_RESTARTED,
    "service stopped": DecisionCause.SERVICE_STOPPED,
    "service started again": DecisionCause.SERVICE_STARTED,
    "another copy of its volume was adopted": DecisionCause.VOLUME_ADOPTED,
    "a sidecar cannot run on its node": DecisionCause.SIDECAR_UNFIT,
    "its group is on another node": DecisionCause.GROUP_ELSEWHERE,
}
_NODE_STARTS = {
    "no heartbeats; waiting, as its host may only be slow": NodeCause.SUSPECT,
    "heartbeat failure": NodeCause.SILENT,
    "left the swarm": NodeCause.LEFT,
    "it was a manager before the swarm was restored": NodeCause.NOT_RESTORED,
    "it has not been seen since the swarm was restored": NodeCause.NOT_RESTORED,
    "disk not writable": NodeCause.DISK_NOT_WRITABLE,
}
_STEPS = {
    "choosing a store": Stage.CHOOSING_STORE,
    "creating a repository": Stage.CREATING_REPOSITORY,
    "capturing": Stage.CAPTURING,
    "copying": Stage.COPYING,
    "copying backups": Stage.COPYING_BACKUPS,
    "writing the record": Stage.RECORDING,
    "renaming data that was given up": Stage.SETTING_ASIDE,
    "restoring": Stage.RESTORING,
    "checking the volume": Stage.CHECKING_VOLUME,
    "restoring beside the volume": Stage.RESTORING_BESIDE,
    "restored": Stage.STAGED,
    "ready to swap": Stage.CHECKED,
    "stopping its tasks": Stage.STOPPING_TASKS,
    "swapping": Stage.SWAPPING,
    "clearing the outdated standby": Stage.CLEARING_STANDBY,
    "starting its tasks": Stage.STARTING_TASKS,
    "restoring beside the data": Stage.RESTORING_PARTS,
    "stopping the services": Stage.STOPPING_SERVICES,
    "checking the volumes": Stage.CHECKING_PARTS,
    "starting the services": Stage.STARTING_SERVICES,
    "bringing the standby up to date": Stage.CATCHING_UP,
    "checking the source": Stage.MEASURING,
    "preparing the target": Stage.PREPARING_TARGET,
    "copying the last changes and verifying": Stage.FINISHING,
    "switching to the standby": Stage.PROMOTING,
    "switching to the copy": Stage.SWITCHING_TO_COPY,
    "starting on the target": Stage.STARTING_ON_TARGET,
    "removing the source": Stage.REMOVING_SOURCE,
    "receiving": Stage.RECEIVING,
    "writing": Stage.WRITING,
    "preparing": Stage.PREPARING,
    "switching": Stage.SWITCHING,
}
_SYNC_STARTS = {
    "its tasks to stop": SyncCause.TASKS_STOPPING,
    "a container that is no task uses it: ": SyncCause.FOREIGN_USE,
}
_ERROR_PHRASES = {
    ErrorCause.NO_ROOM: (" is full", "no room for", "no space left", "quota exceeded"),
    ErrorCause.NO_ANSWER: ("cannot reach", "does not answer", "the node is down"),
    ErrorCause.NO_PAUSE: ("no pause is allowed",),
    ErrorCause.DAMAGE: (
        "a file of the backups is",
        "ciphertext verification failed",
        "repository contains errors",
        "not found in repository",
        "not found in index",
        "no matching id found",
        "wrong password or no key found",
        "is there a repository at the following location?",
    ),
}


@lru_cache(_CACHED_TEXTS)
def task_causes(message: str, error: str) -> tuple[TaskCause, ...]:
    """Returns the causes of the message and the error of a task's status."""
    found = [cause for start, cause in _MESSAGE_STARTS.items() if message.startswith(start)]
    if message.startswith("waiting for ") and ", whose network it uses, to be healthy" in message:
        found.append(TaskCause.AWAITS_NETWORK)
    found += [cause for start, cause in _TASK_ERROR_STARTS.items() if error.startswith(start)]
    if error.startswith("it needs the network of task ") and ": waiting for the " in error:
        found.append(TaskCause.OWNER_HELD)
    return (*found, *(cause for cause, phrases in _TASK_ERROR_PHRASES.items() if _has_any(error, phrases)))


@lru_cache(_CACHED_TEXTS)
def decision_cause(reason: str) -> DecisionCause | None:
    """Returns the cause of a task's reason, of its stop reason, or of an entry of its history."""
    return next((cause for start, cause in _DECISION_STARTS.items() if reason.startswith(start)), None)


@lru_cache(_CACHED_TEXTS)
def node_cause(message: str) -> NodeCause | None:
    """Returns the cause of the message of a node's status, or of the error that a node reports for its engine."""
    return next((cause for start, cause in _NODE_STARTS.items() if message.startswith(start)), None)


def stage(step: str) -> Stage | None:
    """Returns the stage of an operation's step."""
    return _STEPS.get(step)


def sync_cause(detail: str) -> SyncCause | None:
    """Returns the cause of the detail in the status of a synchronous standby."""
    return next((cause for start, cause in _SYNC_STARTS.items() if detail.startswith(start)), None)


def error_causes(message: str) -> tuple[ErrorCause, ...]:
    """Returns the causes of the error with which an operation has failed."""
    return tuple(cause for cause, phrases in _ERROR_PHRASES.items() if _has_any(message, phrases))


def update_facts(state: str, message: str) -> UpdateFacts:
    """Returns the facts in the message of a rolling update that is in the given state."""
    failing = re.search(r"; (\d+) tasks? fails?$", message) if state.endswith("completed") else None
    head, _, kept = message[: failing.start() if failing else None].partition("; stays with ")
    described = re.search(r"\btask (\w+) (?:failed|rejected|complete)", kept)
    return replace(
        _update_cause(state, head),
        kept=kept,
        described_task_id=described[1] if described else "",
        failing=int(failing[1]) if failing else 0,
    )


def _update_cause(state: str, message: str) -> UpdateFacts:
    """Returns the facts in an update's message that has lost its note and its count of failing tasks."""
    reason = message.partition(": ")[2]
    if not reason:
        if failed := re.search(r" due to failure or early termination of task (\S+)$", message):
            return UpdateFacts(UpdateCause.TASK_FAILED, task_id=failed[1])
        whole = {"manually requested rollback": UpdateCause.REQUESTED, "rollback resumed": UpdateCause.RESUMED}
        return UpdateFacts(whole.get(message))
    if state == "updating":
        is_stuck = reason.endswith(", whose update is paused")
        return UpdateFacts(UpdateCause.AWAITS_PAUSED_UPDATE if is_stuck else UpdateCause.AWAITS_SERVICES, reason)
    if reason.startswith("no task came up for "):
        reason, _, obstacle = reason.partition("; ")
        return UpdateFacts(UpdateCause.NO_PROGRESS, reason, obstacle=obstacle)
    is_impossible = state == "rollback_paused"
    return UpdateFacts(UpdateCause.IMPOSSIBLE if is_impossible else UpdateCause.DEPENDENCY_WENT_BACK, reason)


def refused_wireguard_key(error: str) -> str:
    """Returns the key that a node's WireGuard error calls a copy of another node's key, or an empty text."""
    found = re.match(r"its WireGuard key (\S+) is a copy of ", error)
    return found[1] if found else ""


def is_lost_message(error: str) -> bool:
    """Returns whether the error of a target of notifications says that a message is not sent again."""
    return error.startswith("a message was given up")


def _has_any(text: str, phrases: Iterable[str]) -> bool:
    lowered = text.lower()
    return any(phrase in lowered for phrase in phrases)


def timeline_changes(text: str) -> str:
    """Returns ``TimelineEntry.changes`` for the text of an update that release 0.10 has recorded."""
    return text.removeprefix("Changed: ")
