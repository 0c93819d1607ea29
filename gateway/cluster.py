"""Gives the gateway access to this host's daemon, which knows the node, and to the local manager, which knows the
cluster.
"""

from collections.abc import Awaitable, Callable

from pyswarm.common.errors import ONLY_A_WORKER, NotAManager, SwarmLocked, Unavailable
from pyswarm.common.nodes.control import NodeControl, NodeInfo
from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.proto.control.client import ControlClient

#: Docker's message, whose first sentence clients recognise. The commands are pyswarm's, as ``docker`` may be
#: connected to the engine itself, and would start Docker's own swarm there.
NO_SWARM = (
    'This node is not a swarm manager. Use "pyswarm swarm init" or "pyswarm swarm join" '
    "to connect this node to swarm and try again."
)

#: How long the daemon's information about this node is cached. Asking the daemon takes as long as the rest of a
#: short command, so hundreds of requests per second share an answer.
KNOWN_FOR_S = 0.2

#: Returns a client of the manager on this node.
Connect = Callable[[NodeInfo], Awaitable[ControlClient]]


class ClusterAccess:
    """Provides the daemon's client as ``node``, and a client of the local manager while this node is a manager."""

    def __init__(self, node: NodeControl, connect: Connect, clock: Clock | None = None) -> None:
        self.node = node
        self._connect = connect
        self._clock = clock or SystemClock()
        self._known: NodeInfo | None = None
        self._known_since_s = 0.0
        self._forgot_at_s = float("-inf")

    async def control(self, info: NodeInfo | None = None) -> ControlClient:
        """Returns a client of the local manager.

        Raises NotAManager with Docker's message if this node is no manager, SwarmLocked if its manager is locked,
        and Unavailable if its manager cannot run.
        """
        if info is None:
            info = self._recent() or await self._ask()
        if info.is_manager:
            return await self._connect(info)
        if info.local_state == "error" and info.role == "manager":
            raise Unavailable(info.error)
        if info.local_state == "locked":
            raise SwarmLocked
        raise NotAManager(ONLY_A_WORKER if info.local_state == "active" else NO_SWARM)

    def forget(self) -> None:
        """Drops the cached information about this node, as the node may no longer be a manager."""
        self._known, self._forgot_at_s = None, self._clock.monotonic()

    def _recent(self) -> NodeInfo | None:
        """Returns the cached information about this node if it is younger than ``KNOWN_FOR_S`` and shows an active
        manager, and otherwise None.
        """
        return self._known if self._clock.monotonic() - self._known_since_s < KNOWN_FOR_S else None

    async def _ask(self) -> NodeInfo:
        asked_at_s = self._clock.monotonic()
        info = await self.node.info()
        if asked_at_s > self._forgot_at_s:
            self._known = info if info.is_manager else None
            self._known_since_s = asked_at_s
        return info
