"""Finds the hosts to blame when probes (test packets) through the overlay tunnels between nodes fail. Pure."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.command_lines import command_line
from pyswarm.common.text import abridged
from pyswarm.common.types import NodeState
from pyswarm.common.types.paths import PathKind
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.wording import MAX_NAMED

#: The most hosts that are blamed. Beyond that, the fault is in the network as a whole, and naming more hosts does
#: not help.
MAX_BLAMED = 5


class FailedPath(NamedTuple):
    """A probe from one node to another through the overlay's tunnel that has failed. ``source`` and ``target`` are
    node IDs. ``kind`` has the error, and the transports in use between the two, such as ``wireguard``.
    """

    source: str
    target: str
    kind: PathKind


def tunnel_problems(view: View, failed: Sequence[FailedPath]) -> Iterator[tuple[set[str], Problem]]:
    """Yields errors for overlay tunnels between hosts that are blocked or drop large packets, each with the IDs of
    the nodes at the ends of the failing network paths.

    The first error blames the host that is part of the most failing paths. Each further error does the same for
    the paths that are left, up to ``MAX_BLAMED`` errors.
    """
    ready = {node.id: node for node in view.nodes.values() if node.status.state is NodeState.READY}
    left = [path for path in failed if path.source in ready and path.target in ready]
    for _ in range(MAX_BLAMED):
        counts = Counter(node_id for path in left for node_id in (path.source, path.target))
        if not counts:
            return
        blamed = min(counts, key=lambda node_id: (-counts[node_id], ready[node_id].display_name))
        paths = [path for path in left if blamed in (path.source, path.target)]
        paths.sort(key=lambda path: path.kind.lost_bytes)  # A blocked path is named first.
        left = [path for path in left if blamed not in (path.source, path.target)]
        ends = {node_id for path in paths for node_id in (path.source, path.target)}
        name = ready[blamed].display_name
        peers = abridged(sorted(ready[node_id].display_name for node_id in ends - {blamed}), MAX_NAMED)
        kind = paths[0].kind
        problem = Problem(
            severity=Severity.ERROR,
            kind="network",
            subject_id=blamed,
            name=name,
            title=f"The tunnel between {name} and {peers} is blocked",
            cause=f"The hosts are up, but probes through the tunnel fail: {kind.error}. "
            "Their tasks cannot reach each other.",
            remedy=f"Allow {_failing_ports(view, kind)} between these hosts in all firewalls, "
            f"starting with that of {name}. Then check again.",
            commands=(command_line("pyswarm network check"),),
        )
        if kind.lost_bytes:
            problem = replace(
                problem,
                title=f"The tunnel between {name} and {peers} drops large packets",
                cause=f"Probes of {kind.lost_bytes} bytes get no answer, although small probes do. Connections "
                "between the hosts' tasks open, and then hang.",
                remedy="Raise the MTU of the network between these hosts, or lower the swarm's MTU. The command "
                "measures the path, and names the setting.",
            )
        yield ends, problem


def _failing_ports(view: View, kind: PathKind) -> str:
    """Returns the UDP ports of the tunnel transports (such as VXLAN or WireGuard) that fail between two hosts, as
    a text such as "4789/udp".
    """
    assert view.cluster is not None  # noqa: S101 - it has nodes
    failing = kind.failing or kind.transports
    port = view.cluster.data_path_port
    ports = {port + 1 if name in ("wireguard", "relayed") else port for name in failing} or {port}
    return " and ".join(f"{number}/udp" for number in sorted(ports))
