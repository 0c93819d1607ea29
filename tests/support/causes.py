"""The fields with which a test gives a stored object, or an object of the API, a text and its cause."""

from typing import Any

from pyswarm.common import older_texts
from pyswarm.common.causes import Caused, DecisionCause, NodeCause, TaskCause, caused
from pyswarm.common.services.update_messages import facts_json


def task_status(**fields: Any) -> dict[str, Any]:
    """Returns a task's status with these fields, and with the causes of its ``Message`` and ``Err``."""
    causes = older_texts.task_causes(fields.get("Message", ""), fields.get("Err", ""))
    return {**fields, "Pyswarm": {"Causes": [cause.value for cause in causes]}} if causes else fields


def update_status(**fields: Any) -> dict[str, Any]:
    """Returns a service's update status with these fields, and with the facts of its ``Message``."""
    facts = facts_json(older_texts.update_facts(fields["State"], fields.get("Message", "")))
    return {**fields, "Pyswarm": facts} if facts else fields


def stop_fields(reason: str) -> dict[str, str]:
    """Returns the fields that say why the managers have told a task to stop."""
    cause = older_texts.decision_cause(reason)
    return {"StopReason": reason, "StopCause": cause.value} if cause else {"StopReason": reason}


PAUSED: dict[str, Any] = {"message": "it is paused", "causes": (TaskCause.PAUSED,)}
STOPPED: dict[str, Any] = {"message": "it is stopped", "causes": (TaskCause.STOPPED,)}


def stopped_for(reason: str | Caused[DecisionCause]) -> dict[str, Any]:
    """Returns the fields of a task that was told to stop for this reason."""
    text, cause = caused(reason)
    return {"stop_reason": text, "stop_cause": cause}


def node_message(message: str | Caused[NodeCause]) -> dict[str, Any]:
    """Returns the fields of a node's status with this message."""
    text, cause = caused(message)
    return {"message": text, "cause": cause}
