"""Reads the causes of the texts in the API's objects. A gateway of release 0.8 or earlier sends only the texts.
Pure.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pyswarm.common import older_texts
from pyswarm.common.causes import DecisionCause, NodeCause, TaskCause, UpdateFacts
from pyswarm.common.services.update_messages import facts_from_json

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, Task, UpdateStatus


def task_causes(task: Task) -> frozenset[TaskCause]:
    """Returns what the message and the error of a task's status say."""
    status = task["Status"]
    if sent := status.get("Pyswarm", {}).get("Causes"):
        return frozenset(map(TaskCause, sent))
    return frozenset(older_texts.task_causes(status.get("Message", ""), status.get("Err", "")))


def has_stop_cause(task: Task, cause: DecisionCause) -> bool:
    """Returns whether the managers have told the task to stop for this cause."""
    extras = task.get("Pyswarm") or {}
    return cause == (extras.get("StopCause") or older_texts.decision_cause(extras.get("StopReason", "")))


def node_cause(node: Node) -> NodeCause | None:
    """Returns what the message of a node's status says."""
    status = node["Status"]
    sent = status.get("Pyswarm", {}).get("Cause")
    return NodeCause(sent) if sent else older_texts.node_cause(status.get("Message", ""))


def update_facts(status: UpdateStatus) -> UpdateFacts:
    """Returns what the message of a service's update status says."""
    if sent := status.get("Pyswarm"):
        return facts_from_json(sent)
    return older_texts.update_facts(status.get("State", ""), status.get("Message", ""))
