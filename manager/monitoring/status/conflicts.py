"""Finds the nodes whose identity more than one host claims, as after cloning a disk, for the status. Pure."""

from collections.abc import Iterator, Mapping, Sequence

from pyswarm.common.text import abridged
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.wording import MAX_NAMED
from pyswarm.manager.tasks.dispatcher.conflicts import RefusedHost


def conflict_problems(view: View, refused: Mapping[str, Sequence[RefusedHost]]) -> Iterator[Problem]:
    """Yields a warning for each node whose identity another host has claimed.

    ``refused`` has the hosts that were refused, by the node's ID. A refused host is given no tasks, so the problem
    is not an error.
    """
    for node_id, hosts in refused.items():
        if (node := view.nodes.get(node_id)) is None:
            continue
        name, others = node.display_name, abridged([f"{h.hostname} at {h.addr}" for h in hosts], MAX_NAMED)
        yield Problem(
            severity=Severity.WARNING,
            kind="node",
            subject_id=node_id,
            aspect="conflict",
            name=name,
            title=f"Another host claims to be node {name}",
            cause=(
                f"The swarm takes the host at {node.status.addr} for this node. It has refused {others}, "
                "which presented the same identity, as happens after cloning a disk."
            ),
            remedy=(
                "Run 'pyswarm swarm leave' on the refused host, which changes only that host. If the refused host "
                "is the original, 'pyswarm info' there says how to give it the node back."
            ),
        )
