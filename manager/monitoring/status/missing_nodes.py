"""Decides what the status says about a node or manager that does not answer, whatever the cause. Pure.

- A node that is neither ready nor down, and a manager that the leader does not reach, are errors after
  ``OUTAGE_GRACE``. A restart of the daemon takes less.
- A warning about what a node has reported stays while the node is away, because the trouble has not ended.
"""

from collections.abc import Iterator, Mapping
from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.types import Node, NodeAvailability, NodeRole, NodeState
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.monitoring.status.shortfall import OUTAGE_GRACE


def silence_problems(node: Node, now: datetime) -> Iterator[Problem]:
    """Yields the problem of a node that sends no heartbeats, and does not count as down yet."""
    status, name = node.status, node.display_name
    if status.state not in (NodeState.DISCONNECTED, NodeState.UNKNOWN):
        return
    since = status.since or node.created_at
    may_be_off = node.spec.availability is NodeAvailability.DRAIN and node.spec.role is NodeRole.WORKER
    is_missing = now - since > OUTAGE_GRACE and not may_be_off
    if is_missing or status.is_suspect:
        yield Problem(
            severity=Severity.ERROR if is_missing else Severity.WARNING,
            kind="node",
            subject_id=node.id,
            aspect="heartbeats",
            name=name,
            title=f"Node {name} is disconnected",
            since=since,
            cause="The managers get no heartbeats from it. "
            "It keeps its tasks for now, as its host may only be slow.",
            remedy=f"Check the load, the memory and the network of {name}.",
        )


def as_error_if_lasting(
    problem: Problem, first_seen: Mapping[tuple[str, Severity], datetime], now: datetime
) -> Problem:
    """Returns a problem of an unreachable manager's node, as an error if it says that the manager does not work
    and has lasted. ``first_seen`` has the starts of the problems in the previous status.
    """
    if problem.aspect != "role":
        return problem
    since = min(first_seen.get((problem.id, severity), now) for severity in Severity)
    return replace(problem, severity=Severity.ERROR, since=since) if now - since > OUTAGE_GRACE else problem


def last_known(node: Node, problem: Problem) -> Problem:
    """Returns a problem that the node has reported, as it is to be shown now. While the node is away, it is a
    warning that affects no service, and has no commands, because they would need the node.
    """
    if not node.status.is_away:
        return problem
    remedy = f"This is what {node.display_name} last reported. Once the node is back, the status shows a remedy."
    return replace(problem, severity=Severity.WARNING, remedy=remedy, last_resort="", commands=(), affected=())
