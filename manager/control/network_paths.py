"""Collects what the hosts have found by regularly probing each other over the network. Unlike ``network check``,
this module probes and repairs nothing.
"""

import asyncio
import math
from collections.abc import Iterable

from pyswarm.common.types import Node
from pyswarm.common.types.paths import (
    MAX_KINDS,
    NodePaths,
    PathKind,
    ProbedPaths,
    SwarmPaths,
    kind_number,
)
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.nodes.queries import Answers
from pyswarm.proto.control import calls
from pyswarm.proto.queries import NETWORK_PATHS
from pyswarm.proto.v1 import control_pb2 as pb

#: How long the hosts' answers are cached, so that all callers share one query to each node. Hosts probe a third as
#: often.
CACHE_S = 10.0


class NetworkPaths(ControlHandlers):
    """Handles the call that shows the state of the network paths between hosts, and caches the hosts' answers.
    Runs on the leader only.
    """

    def __init__(self, shared: ControlContext) -> None:
        super().__init__(shared)
        self._lock = asyncio.Lock()
        self._cached = SwarmPaths()
        self._expires_s = -math.inf

    @handles(calls.GET_NETWORK_PATHS)
    async def get(self, _request: pb.Empty, _context: HandlerContext) -> pb.ObjectReply:
        """Returns what the hosts' regular probes have found about the network path from each host to each other
        host.
        """
        await self._raft.read_barrier()
        async with self._lock:
            if self._clock.monotonic() >= self._expires_s:
                nodes = list(self._store.view.nodes.values())
                answers = await self._queries.ask_all(NETWORK_PATHS, dict.fromkeys(node.id for node in nodes))
                self._cached = merged(nodes, answers)
                self._expires_s = self._clock.monotonic() + CACHE_S
            return object_reply(self._cached)


def merged(nodes: Iterable[Node], answers: Answers[ProbedPaths]) -> SwarmPaths:
    """Merges what each host has found by probing the other hosts into one matrix, whose rows and columns are the
    nodes sorted by host name. The row of a host that gave no answer has no cells.

    Each cell is the number of a probe result (a ``PathKind``), or 0 for no result. Each host numbers these results
    in its own way, so they are renumbered for one common list.
    """
    ordered = sorted(nodes, key=lambda node: (node.description.hostname, node.id))
    indexes = [node.mesh_index for node in ordered]
    size = max(indexes, default=0) + 1
    kinds: dict[PathKind, int] = {}

    def row(node: Node) -> NodePaths:
        hostname = node.display_name
        if node.id in answers.failed:
            return NodePaths(node.id, hostname, str(answers.failed[node.id]))
        probed = answers.replies[node.id]
        numbers = bytes([0, *(kind_number(kinds, kind) for kind in probed.kinds[:MAX_KINDS])])
        by_index = probed.to[:size].ljust(size, b"\0").translate(numbers.ljust(MAX_KINDS + 1, b"\0"))
        return NodePaths(node.id, hostname, to=bytes(map(by_index.__getitem__, indexes)))

    rows = tuple(map(row, ordered))
    return SwarmPaths(tuple(kinds), rows)
