"""Access to the daemon, which knows this node, and to the local manager, which knows the cluster."""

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

#: Asking the daemon takes as long as the rest of a short command, so hundreds of requests per second share an
#: answer.
KNOWN_FOR_S = 0.2

#: Returns a client of the manager on this node.
Connect = Callable[[NodeInfo], Awaitable[ControlClient]]


class ClusterAccess:
    """The daemon's ``node`` control, and a client of the manager while this node is one."""

    def __init__(self, node: NodeControl, connect: Connect, clock: Clock | None = None) -> None:
        self.node = node
        self._connect = connect
        self._clock = clock or SystemClock()
        self._known: NodeInfo | None = None
        self._known_since_s = 0.0
        self._forgot_at_s = float("-inf")

    async def control(self, info: NodeInfo | None = None) -> ControlClient:
        """A client of the local manager; raises NotAManager with Docker's text when there is none."""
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
        """Forgets the daemon's last answer, as this node may not be a manager any more."""
        self._known, self._forgot_at_s = None, self._clock.monotonic()

    def _recent(self) -> NodeInfo | None:
        """The daemon's answer of a moment ago, if this node was a manager then. If it was demoted since, the
        manager itself refuses."""
        return self._known if self._clock.monotonic() - self._known_since_s < KNOWN_FOR_S else None

    async def _ask(self) -> NodeInfo:
        asked_at_s = self._clock.monotonic()
        info = await self.node.info()
        if asked_at_s > self._forgot_at_s:
            self._known, self._known_since_s = info if info.is_manager else None, asked_at_s
        return info
