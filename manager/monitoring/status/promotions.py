"""The problem of a promoted node that does not become a manager, and does not say why. Pure."""

from collections.abc import Iterator
from datetime import datetime, timedelta

from pyswarm.common.types import NodeRole, NodeState
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.monitoring.status.wording import node_name
from pyswarm.manager.store.state import View

#: A promotion takes seconds, during which the node reports changes.
_USUAL_TIME = timedelta(seconds=40)


def stalled_promotions(view: View, now: datetime) -> Iterator[Problem]:
    """A node that reports its reason has that as its problem. Those of earlier releases seldom do."""
    for node in view.nodes.values():
        if (
            node.spec.role is NodeRole.MANAGER
            and node.manager_status is None
            and node.status.state is NodeState.READY
            and not node.description.role_error
            and now - node.updated_at > _USUAL_TIME
        ):
            name = node_name(node)
            yield Problem(
                id=f"node/{node.id}/role",
                severity=Severity.WARNING,
                kind="node",
                name=name,
                title=f"Node {name} does not work as a manager",
                cause="It was promoted, but has not joined the managers, and does not count for the quorum.",
                remedy=f"Open its TCP ports 2377 to 2380 to the other nodes, and run 'pyswarm doctor' on {name}.",
            )
