"""Ends some of a gRPC server's open calls and spares the rest, which gRPC's own ``stop`` cannot do."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import grpc
import grpc.aio

from pyswarm.proto.intercept import behind

#: How long to wait until a call's final status is sent. The status waits behind messages that the caller has not
#: read, and may never read.
_STATUS_TIMEOUT_S = 1.0

if TYPE_CHECKING:
    _Interceptor = grpc.aio.ServerInterceptor[Any, Any]
else:  # generic only in the type stubs
    _Interceptor = grpc.aio.ServerInterceptor


class OpenCalls(_Interceptor):
    """A gRPC interceptor that tracks a server's open calls, so that ``end`` can abort them. Calls whose method
    begins with ``spared_prefix`` are not tracked.
    """

    def __init__(self, spared_prefix: str) -> None:
        self._spared_prefix = spared_prefix
        self._contexts: dict[asyncio.Task[Any], Any] = {}

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Any]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Any:
        """Returns the method's handler, wrapped so that each call is tracked while it runs. The handler of a
        spared method is returned unchanged.
        """
        handler = await continuation(handler_call_details)
        if handler is None or handler_call_details.method.startswith(self._spared_prefix):
            return handler
        return behind(self._record, handler)

    async def _record(self, _request: Any, context: Any) -> None:
        if (task := asyncio.current_task()) is not None:
            self._contexts[task] = context
            task.add_done_callback(self._contexts.pop)

    async def end(self, grace_s: float) -> None:
        """Waits up to ``grace_s`` for the tracked calls to finish, and then aborts the calls that are still open.

        Their callers get the status of a broken connection, and not a refusal, as a change may have been made.
        """
        if self._contexts:
            await asyncio.wait(self._contexts, timeout=grace_s)
        await asyncio.gather(*(_end(task, context) for task, context in self._contexts.items()))


async def _end(task: asyncio.Task[Any], context: Any) -> None:
    # ``abort`` raises AbortError when it has succeeded, and other errors of gRPC if the call has ended meanwhile.
    with suppress(grpc.aio.BaseError, TimeoutError):
        async with asyncio.timeout(_STATUS_TIMEOUT_S):
            await context.abort(grpc.StatusCode.UNAVAILABLE, "it is restarting")
    task.cancel()
