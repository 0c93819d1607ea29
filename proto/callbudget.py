"""Rate-limits the calls of each node, to keep a single agent from overloading a manager with calls.

- Each call that a worker may make has an estimated cost in processor time. The messages within a stream are not
  counted.
- A node may use a tenth of a processor in the long run, and may save up one second for a burst.
- A call beyond that budget waits, so that only its own node is slowed down.
- A call that would wait longer than ``MAX_WAIT_S`` is refused, but only after that time, as a refusal costs
  processor time too.
- Heartbeats have a separate budget.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import grpc
import grpc.aio
from google.protobuf.message import Message
from prometheus_client import CollectorRegistry, Counter

from pyswarm.common.errors import PyswarmError, Unavailable
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.recent import remember
from pyswarm.common.security.tls import peer_identity
from pyswarm.proto.errors import abort_with
from pyswarm.proto.intercept import behind
from pyswarm.proto.roles import ROLES

log = get_logger("callbudget")

#: The part of one processor that a node may use in the long run, and the processor time that it can save up.
SHARE = 0.1
SAVED_S = 1.0
#: What a call costs, in seconds of processor time, and what each MiB of its request adds.
CALL_S = 0.0005
MIB_S = 0.02
#: The costs of the calls that count more than ``CALL_S``, for example because they store something, sign, or are
#: answered with all that a node has to run.
EXPENSIVE_CALLS_S = {
    "/pyswarm.v1.Dispatcher/Session": 0.005,
    "/pyswarm.v1.Dispatcher/Assignments": 0.005,
    "/pyswarm.v1.Dispatcher/Attach": 0.005,
    "/pyswarm.v1.Dispatcher/Leave": 0.005,
    "/pyswarm.v1.SynchronousVolumes/Report": 0.005,
    "/pyswarm.v1.SynchronousVolumes/Fence": 0.005,
    "/pyswarm.v1.CA/Renew": 0.005,
    # The leader may ask all nodes for the image.
    "/pyswarm.v1.Images/Describe": 0.05,
    # A page of the overlay's map, half of it etcd's work, and up to a MiB of changes.
    "/etcdserverpb.KV/Range": 0.003,
    "/etcdserverpb.Watch/Watch": 0.005,
}
HEARTBEAT = "/pyswarm.v1.Dispatcher/Heartbeat"
MAX_WAIT_S = 5.0
#: The least time between two warnings in the log about the same budget of a throttled node.
WARN_INTERVAL_S = 60.0
#: The most budgets that are kept. That is more than two for each node of the largest swarm, so only the budgets of
#: former nodes are dropped.
_MAX_BUDGETS = 10_000
_MIB = 1024 * 1024


class CallBudget:
    """The rate limit of one node's calls: a token bucket that holds estimated processor time."""

    def __init__(self) -> None:
        #: The time at which the node's share will have paid for all of its calls so far.
        self._earned_at_s = 0.0
        self.warned_at_s = float("-inf")

    def wait_s(self, cost_s: float, now_s: float) -> float | None:
        """Charges a call of ``cost_s`` to the budget, and returns how many seconds the call must wait. Returns
        None, and charges nothing, if the wait would exceed ``MAX_WAIT_S``.
        """
        earned_at_s = max(self._earned_at_s, now_s - SAVED_S / SHARE) + cost_s / SHARE
        if earned_at_s - now_s > MAX_WAIT_S:
            return None
        self._earned_at_s = earned_at_s
        return max(earned_at_s - now_s, 0.0)


def cost_s(method: str, request: object) -> float:
    """Returns a call's estimated cost in seconds of processor time, from its method and the size of its request. A
    stream's messages do not count, as they are not known when it is opened.
    """
    size = request.ByteSize() if isinstance(request, Message) else 0
    return EXPENSIVE_CALLS_S.get(method, CALL_S) + MIB_S * size / _MIB


if TYPE_CHECKING:
    _Interceptor = grpc.aio.ServerInterceptor[Any, Any]
else:  # generic only in the type stubs
    _Interceptor = grpc.aio.ServerInterceptor


class CallBudgetInterceptor(_Interceptor):
    """A gRPC interceptor that delays or refuses the calls of a node that exceeds its rate limit. It comes after
    ``RoleInterceptor``, so that it counts only the calls that have passed the check of the caller.
    """

    def __init__(self, clock: Clock, collectors: CollectorRegistry) -> None:
        self._clock = clock
        #: The budgets by node ID and by whether they are for heartbeats. Heartbeats have their own budget, so that
        #: a busy node is not taken for dead.
        self._budgets: dict[tuple[str, bool], CallBudget] = {}
        self._held = Counter(
            "pyswarm_node_calls_held_total",
            "Calls that waited or were refused because their node asked for too much",
            registry=collectors,
        )

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Any]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Any:
        """Returns the gRPC method's handler with the calling node's rate limit in front of it. Only methods that
        workers may call are limited.
        """
        handler = await continuation(handler_call_details)
        method = handler_call_details.method
        if handler is None or "worker" not in ROLES.get(method, ()):
            return handler
        return behind(partial(self._admit, method), handler)

    async def _admit(self, method: str, request: Any, context: Any) -> None:
        try:
            await self._take_turn(peer_identity(context).node_id, method == HEARTBEAT, cost_s(method, request))
        except PyswarmError as exc:
            await abort_with(context, exc)

    async def _take_turn(self, node_id: str, is_heartbeat: bool, cost: float) -> None:
        """Waits until the node's rate limit allows a call that costs ``cost`` seconds of processor time.
        Heartbeats have a limit of their own. If the wait would exceed ``MAX_WAIT_S``, raises Unavailable after
        that time.
        """
        budget = self._budgets.get((node_id, is_heartbeat)) or CallBudget()
        remember(self._budgets, (node_id, is_heartbeat), budget, _MAX_BUDGETS)
        now_s = self._clock.monotonic()
        wait_s = budget.wait_s(cost, now_s)
        if wait_s == 0:
            return
        self._held.inc()
        if now_s - budget.warned_at_s > WARN_INTERVAL_S:
            budget.warned_at_s = now_s
            log.warning("a node exceeded its rate limit; throttling its calls", node=node_id)
        await self._clock.sleep(MAX_WAIT_S if wait_s is None else wait_s)
        if wait_s is None:
            raise Unavailable(
                f"node {node_id} sends more than this manager takes from one node: "
                f"about {SHARE / CALL_S:.0f} calls a second; send fewer, and try again in {MAX_WAIT_S:.0f} s"
            )
