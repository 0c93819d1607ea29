"""Turns the facts of a rolling update into the message of its status, into the parts of that message which clients
show, and into the API's JSON. Pure.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from pyswarm.common.causes import UpdateCause, UpdateFacts

_HEADLINES = {
    "updating": "update in progress",
    "paused": "update paused",
    "completed": "update completed",
    "rollback_started": "update rolled back",
    "rollback_paused": "rollback paused",
    "rollback_completed": "rollback completed",
}
#: The headlines of the rollbacks that no failure has just begun.
_OTHER_ROLLBACKS = {UpdateCause.REQUESTED: "manually requested rollback", UpdateCause.RESUMED: "rollback resumed"}
#: The keys of the facts in the API.
_KEYS = {
    "cause": "Cause",
    "reason": "Reason",
    "task_id": "TaskID",
    "obstacle": "Obstacle",
    "kept": "Kept",
    "described_task_id": "DescribedTaskID",
    "failing": "Failing",
    "unplaced": "Unplaced",
}


def message_of(state: str, facts: UpdateFacts) -> str:
    """Returns the message of an update that is in the given state."""
    headline = _OTHER_ROLLBACKS[facts.cause] if facts.cause in _OTHER_ROLLBACKS else _HEADLINES[state]
    if facts.cause is UpdateCause.AWAITS_PROMOTION:
        headline = "the canaries await promotion"
    return f"{headline}{cause_and_note(facts)}{_missing_part(facts)}"


def is_automatic(facts: UpdateFacts) -> bool:
    """Returns whether a failure has begun the rollback that is under way."""
    return facts.cause not in _OTHER_ROLLBACKS


def cause_and_note(facts: UpdateFacts) -> str:
    """Returns the part of the message that follows its first words, and says why and what the service keeps."""
    if facts.cause is UpdateCause.TASK_FAILED:
        return f" due to failure or early termination of task {facts.task_id}{note_of(facts)}"
    return (f": {reason_of(facts)}" if facts.reason else "") + note_of(facts)


def reason_of(facts: UpdateFacts) -> str:
    """Returns the reason with the task that the update waits for. The result is empty if a task has failed."""
    return f"{facts.reason}; {facts.obstacle}" if facts.obstacle else facts.reason


def note_of(facts: UpdateFacts) -> str:
    """Returns the part of the message that lists what the service keeps, such as ``; stays with db@1``."""
    return f"; stays with {facts.kept}" if facts.kept else ""


def from_note_on(facts: UpdateFacts) -> str:
    """Returns the end of the message that begins with its note, or an empty text if the message has no note."""
    return note_of(facts) + _missing_part(facts) if facts.kept else ""


def _missing_part(facts: UpdateFacts) -> str:
    failing = f"; {failing_tasks(facts)}" if facts.failing else ""
    replicas = "replica" if facts.unplaced == 1 else "replicas"
    return f"{failing}; {facts.unplaced} {replicas} had no node" if facts.unplaced else failing


def failing_tasks(facts: UpdateFacts) -> str:
    """Returns ``2 tasks fail`` for the tasks that fail although the update has completed."""
    return f"{facts.failing} {'task fails' if facts.failing == 1 else 'tasks fail'}"


def split_at_quotes(message: str, facts: UpdateFacts) -> tuple[str, str]:
    """Returns a message up to the first part that may quote a task's error, and the rest of the message."""
    rest = f"; {facts.obstacle}{note_of(facts)}{_missing_part(facts)}" if facts.obstacle else from_note_on(facts)
    return message.removesuffix(rest), rest.removeprefix("; ")


def facts_json(facts: UpdateFacts) -> dict[str, Any]:
    """Returns the facts that are set, as the API's JSON."""
    return {key: value for name, key in _KEYS.items() if (value := getattr(facts, name))}


def facts_from_json(given: Mapping[str, Any]) -> UpdateFacts:
    """Returns the facts in the API's JSON."""
    values = {name: given[key] for name, key in _KEYS.items() if key in given}
    return replace(UpdateFacts(**values), cause=UpdateCause(given["Cause"]) if "Cause" in given else None)
