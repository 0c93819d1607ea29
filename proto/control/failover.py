"""Decides which manager a call of Control, the managers' gRPC service for users' requests, goes to, and when the
call is retried.
"""

from collections.abc import Sequence

import grpc
import grpc.aio

from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import (
    ONLY_A_WORKER,
    NotAManager,
    OutcomeUnknown,
    PermissionDenied,
    PyswarmError,
    Unavailable,
    causes_of,
)
from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.common.security.origin import origin_metadata
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.proto.control.calls import Call, Reply, Request
from pyswarm.proto.control.streams import control_calls
from pyswarm.proto.errors import answered, error_from_rpc, was_never_sent
from pyswarm.proto.multiplex.caller import ServiceCalls

#: How long a call is retried at most while no manager can be reached. The time is meant to be enough for the
#: daemon to restart a dead manager process, even on a busy host.
RESTART_TIMEOUT_S = 10.0
RETRY_S = 0.1


class ManagerCalls:
    """Sends calls of Control, the managers' gRPC service for users' requests, to the first reachable manager of
    ``addrs``, and retries them where that is safe.
    """

    def __init__(
        self,
        identity: TLSIdentity,
        addrs: Sequence[str],
        clock: Clock | None = None,
        retry_timeout_s: float = RESTART_TIMEOUT_S,
    ) -> None:
        self._identity = identity
        self._addrs = addrs
        self._clock = clock or SystemClock()
        self._retry_timeout_s = retry_timeout_s
        self._managers: dict[str, ServiceCalls] = {}

    async def close(self) -> None:
        """Closes all connections; the next call opens new ones."""
        managers, self._managers = list(self._managers.values()), {}
        for calls in managers:
            await calls.close()

    async def call(self, call: Call[Request, Reply], request: Request, timeout_s: float) -> Reply:
        """Sends a call to each manager in turn until one answers, and returns the reply or raises that manager's
        error.

        If no manager can be reached, it retries for a while, as a dead manager is soon restarted. A call that may
        have arrived but got no answer raises OutcomeUnknown, unless ``call.fails_over`` says that it is safe to
        repeat. Such a safe call is repeated, except after a timeout, which raises Unavailable.
        """
        deadline_s = self._clock.monotonic() + min(self._retry_timeout_s, timeout_s)
        while True:
            failure: PyswarmError = Unavailable("no manager of the swarm is known")
            for addr in self._addrs:
                try:
                    reply: Reply = await self._calls_to(addr).call(
                        call.name, request, timeout_s, origin_metadata()
                    )
                    return reply
                except grpc.aio.AioRpcError as exc:
                    failure = _for_user(error_from_rpc(exc, addr))
                    if answered(exc) or (call.fails_over and exc.code() is grpc.StatusCode.DEADLINE_EXCEEDED):
                        raise failure from exc
                    if not was_never_sent(exc) and not call.fails_over:
                        raise OutcomeUnknown(
                            f"{failure}; the change may or may not have been stored: check before trying again"
                        ) from exc
            if self._clock.monotonic() >= deadline_s:
                raise failure
            await self._clock.sleep(RETRY_S)

    def _calls_to(self, addr: str) -> ServiceCalls:
        calls = self._managers.get(addr)
        if calls is None:
            calls = self._managers[addr] = control_calls(self._identity.channel(addr))
        return calls


def _for_user(error: PyswarmError) -> PyswarmError:
    """Returns NotAManager if ``error`` says that a worker may not make the call, and otherwise ``error`` itself.
    Such a refusal means that this node was demoted and does not know it yet.
    """
    if isinstance(error, PermissionDenied) and ErrorCause.CALLER_IS_WORKER in causes_of(error):
        return NotAManager(ONLY_A_WORKER)
    return error
