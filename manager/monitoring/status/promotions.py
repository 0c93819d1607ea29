"""Finds the promoted nodes that do not become managers and report no reason, for the status. Pure."""

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta

from pyswarm.common.types import NodeRole, NodeState
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View

#: A promotion takes seconds, so one that takes longer than this is reported.
_USUAL_TIME = timedelta(seconds=40)


def pending_promotions(view: View, known: Mapping[str, datetime], now: datetime) -> dict[str, datetime]:
    """Returns since when each promoted node has been waiting to become a manager, by the node's ID. Nodes that are
    away are left out.

    ``known`` is the previous result, whose times are kept. The node's ``updated_at`` cannot be used, as each
    attempt to join changes the ports that the node reports.
    """
    return {
        node.id: min(known.get(node.id, now), now)
        for node in view.nodes.values()
        if node.spec.role is NodeRole.MANAGER and node.manager_status is None and not node.status.is_away
    }


def stalled_promotions(view: View, pending: Mapping[str, datetime], now: datetime) -> Iterator[Problem]:
    """Yields a warning for each promoted node that is ready, has not become a manager in the usual time, and
    reports no reason.

    A node that reports a reason gets its warning from ``node_warnings``.
    """
    for node_id, since in pending.items():
        node = view.nodes.get(node_id)
        if (
            node is not None
            and node.status.state is NodeState.READY
            and not node.description.role_error
            and now - since > _USUAL_TIME
        ):
            name = node.display_name
            yield Problem(
                severity=Severity.WARNING,
                kind="node",
                subject_id=node.id,
                aspect="role",
                name=name,
                title=f"Node {name} does not work as a manager",
                cause="It was promoted, but has not joined the managers, and does not count for the quorum.",
                remedy=f"Open its TCP ports 2377 to 2380 to the other nodes, and run 'pyswarm doctor' on {name}.",
            )
