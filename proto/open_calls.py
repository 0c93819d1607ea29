"""Ends some of a server's open calls and spares the others, which gRPC's own ``stop`` cannot do."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import grpc
import grpc.aio

from pyswarm.proto.intercept import behind

#: A status waits behind the messages that its caller has not read yet, which may never happen.
_STATUS_TIMEOUT_S = 1.0

if TYPE_CHECKING:
    _Interceptor = grpc.aio.ServerInterceptor[Any, Any]
else:  # generic only in the type stubs
    _Interceptor = grpc.aio.ServerInterceptor


class OpenCalls(_Interceptor):
    """Keeps track of all calls except those whose method begins with ``spared_prefix``."""

    def __init__(self, spared_prefix: str) -> None:
        self._spared_prefix = spared_prefix
        self._contexts: dict[asyncio.Task[Any], Any] = {}

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Any]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Any:
        """Records each call for as long as it is served."""
        handler = await continuation(handler_call_details)
        if handler is None or handler_call_details.method.startswith(self._spared_prefix):
            return handler
        return behind(self._record, handler)

    async def _record(self, _request: Any, context: Any) -> None:
        if (task := asyncio.current_task()) is not None:
            self._contexts[task] = context
            task.add_done_callback(self._contexts.pop)

    async def end(self, grace_s: float) -> None:
        """Ends the calls that are still open after ``grace_s`` seconds.

        Their callers get the status of a broken connection, not a refusal, as a change may have been made.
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
