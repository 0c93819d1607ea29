"""Refuses a second daemon with a node's identity, as when a cloned virtual machine starts.

The original and the clone both have the node's key. Only one thing tells a clone from a daemon that has restarted
or moved: the node's existing session still answers. An agent closes its session before it asks for the next.

Nothing is stored. A refused daemon keeps reporting itself until it is reset, so a new leader learns of it too.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pyswarm.common.errors import NodeConflict, PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.text import one_line
from pyswarm.common.types import NodeDescription
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.proto.queries import PING

log = get_logger("dispatcher")

#: How long the existing session has to answer. A daemon whose former session died unnoticed waits this long, so
#: the time is shorter than a node may be silent.
ANSWER_TIMEOUT_S = 2.0
#: For how long a report counts: three intervals of ``daemon.membership.conflict``.
REPORT_LASTS_S = 30.0
_MAX_PER_NODE = 16
_MAX_CHARS = 64


class RefusedHost(NamedTuple):
    """A host that was refused as a clone of another node, with the address and hostname that it reported."""

    addr: str
    hostname: str


class Conflicts:
    """Refuses a second daemon with a node's identity, and remembers the refused hosts that have reported
    recently.
    """

    def __init__(self, queries: QueryBroker | None, clock: Clock) -> None:
        self._queries = queries
        self._clock = clock
        #: By node ID, the time at which each refused host last reported, with the latest last.
        self._reported_s: dict[str, dict[RefusedHost, float]] = {}

    async def require_vacant(self, node_id: str, newcomer: NodeDescription) -> None:
        """Raises NodeConflict if the daemon that has the node's current session still answers a ping. The daemon
        that asks for a new session, whose description is ``newcomer``, is then a clone of that host.
        """
        if self._queries is None:
            return
        try:
            await self._queries.ask(node_id, PING, None, at_most_s=ANSWER_TIMEOUT_S)
        except PyswarmError:
            return
        log.warning("refused a second daemon of a node", node=node_id, hostname=newcomer.hostname)
        raise NodeConflict(f"another host is node {node_id}")

    def report(self, node_id: str, addr: str, hostname: str) -> None:
        """Records that the host ``hostname`` at ``addr`` is still running. It was refused a session because it is
        a clone that uses the identity of the node ``node_id``.
        """
        host = RefusedHost(one_line(addr, _MAX_CHARS), one_line(hostname, _MAX_CHARS))
        reports = [(other, at_s) for other, at_s in self._reported_s.get(node_id, {}).items() if other != host]
        reports.append((host, self._clock.monotonic()))
        self._reported_s[node_id] = dict(reports[-_MAX_PER_NODE:])

    def refused(self) -> Mapping[str, list[RefusedHost]]:
        """Returns the hosts that were refused as clones of a node, and have reported within ``REPORT_LASTS_S``
        that they still run, by the ID of the node whose identity they use.
        """
        since_s = self._clock.monotonic() - REPORT_LASTS_S
        found = {
            node_id: sorted(host for host, at_s in hosts.items() if at_s > since_s)
            for node_id, hosts in self._reported_s.items()
        }
        self._reported_s = {node_id: hosts for node_id, hosts in self._reported_s.items() if found[node_id]}
        return {node_id: hosts for node_id, hosts in found.items() if hosts}
