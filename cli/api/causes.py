"""Reads the causes of the texts in the API's objects. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pyswarm.common.causes import DecisionCause, NodeCause, TaskCause, UpdateFacts
from pyswarm.common.services.update_messages import facts_from_json

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, Task, UpdateStatus


def task_causes(task: Task) -> frozenset[TaskCause]:
    """Returns what the message and the error of a task's status say."""
    return frozenset(map(TaskCause, task["Status"].get("Pyswarm", {}).get("Causes", ())))


def has_stop_cause(task: Task, cause: DecisionCause) -> bool:
    """Returns whether the managers have told the task to stop for this cause."""
    return cause == (task.get("Pyswarm") or {}).get("StopCause")


def node_cause(node: Node) -> NodeCause | None:
    """Returns what the message of a node's status says."""
    sent = node["Status"].get("Pyswarm", {}).get("Cause")
    return NodeCause(sent) if sent else None


def update_facts(status: UpdateStatus) -> UpdateFacts:
    """Returns what the message of a service's update status says."""
    sent = status.get("Pyswarm")
    return facts_from_json(sent) if sent else UpdateFacts()
