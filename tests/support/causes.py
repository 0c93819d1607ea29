"""The fields with which a test gives an object a text and its cause, as the present release does."""

from typing import Any

from pyswarm.common.causes import Caused, DecisionCause, NodeCause, TaskCause, caused

PAUSED: dict[str, Any] = {"message": "it is paused", "noted_causes": (TaskCause.PAUSED,)}
STOPPED: dict[str, Any] = {"message": "it is stopped", "noted_causes": (TaskCause.STOPPED,)}


def stopped_for(reason: str | Caused[DecisionCause]) -> dict[str, Any]:
    """Returns the fields of a task that was told to stop for this reason."""
    text, cause = caused(reason)
    return {"stop_reason": text, "noted_stop_cause": cause}


def node_message(message: str | Caused[NodeCause]) -> dict[str, Any]:
    """Returns the fields of a node's status with this message."""
    text, cause = caused(message)
    return {"message": text, "noted_cause": cause}
