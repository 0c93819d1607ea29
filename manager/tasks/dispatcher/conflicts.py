"""Keeps a node with one daemon when a copy of its disk starts, as a cloned virtual machine does.

Both have the node's key, so only one thing tells a copy from a daemon that has restarted or moved: the session
that the node already has still answers. An agent closes its session before it asks for the next.

Nothing is stored. A refused daemon reports itself until it is reset, so a new leader learns of it too.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pyswarm.common.compatibility import features
from pyswarm.common.compatibility.node_formats import read_by
from pyswarm.common.errors import NodeConflict, PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.text import one_line
from pyswarm.common.types import NodeDescription
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.proto.queries import PING

log = get_logger("dispatcher")

#: What a daemon waits whose former session died unnoticed. It is less than a node may be silent.
ANSWER_TIMEOUT_S = 2.0
#: For how long a report counts: three intervals of ``daemon.membership.conflict``.
REPORT_LASTS_S = 30.0
_MAX_PER_NODE = 16
_MAX_CHARS = 64


class RefusedHost(NamedTuple):
    """A host whose daemon was refused, as it names itself."""

    addr: str
    hostname: str


class Conflicts:
    """Decides on the leader who has a node, and remembers who has lately reported that it was refused."""

    def __init__(self, queries: QueryBroker | None, clock: Clock) -> None:
        self._queries = queries
        self._clock = clock
        #: When each was reported, by the node's id; the latest last.
        self._reported_s: dict[str, dict[RefusedHost, float]] = {}

    async def require_vacant(self, node_id: str, newcomer: NodeDescription) -> None:
        """Raises NodeConflict if the daemon that has the node's session answers.

        An agent of an earlier release could not stand down, so it is never refused. It does not answer either, as
        it may have taken the node from the original.
        """
        if self._queries is None or read_by(newcomer) < features.NODE_CONFLICTS:
            return
        try:
            await self._queries.ask(node_id, PING, None, at_most_s=ANSWER_TIMEOUT_S)
        except PyswarmError:
            return
        log.warning("refused a second daemon of a node", node=node_id, hostname=newcomer.hostname)
        raise NodeConflict(f"another host is node {node_id}")

    def report(self, node_id: str, addr: str, hostname: str) -> None:
        """Notes that a refused daemon is still there."""
        host = RefusedHost(one_line(addr, _MAX_CHARS), one_line(hostname, _MAX_CHARS))
        others = [entry for entry in self._reported_s.get(node_id, {}).items() if entry[0] != host]
        self._reported_s[node_id] = dict([*others, (host, self._clock.monotonic())][-_MAX_PER_NODE:])

    def refused(self) -> Mapping[str, list[RefusedHost]]:
        """The hosts that wait to be reset, by the id of the node that they are a copy of."""
        since_s = self._clock.monotonic() - REPORT_LASTS_S
        found = {
            node_id: sorted(host for host, at_s in hosts.items() if at_s > since_s)
            for node_id, hosts in self._reported_s.items()
        }
        self._reported_s = {node_id: hosts for node_id, hosts in self._reported_s.items() if found[node_id]}
        return {node_id: hosts for node_id, hosts in found.items() if hosts}
