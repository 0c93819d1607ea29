"""Wraps the handler of a gRPC method, unary or streaming, so that a check that may refuse the call runs first."""

import inspect
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import Any

import grpc

#: A function that is awaited before each message of a streamed response. It may abort the call.
Check = Callable[[], Awaitable[None]]
#: A function that gets a call's request, or the iterator over its requests, and its context. It may abort the
#: call, or return a ``Check``.
Admit = Callable[[Any, Any], Awaitable[Check | None]]


def behind(admit: Admit, handler: Any) -> Any:
    """Returns a gRPC method handler that awaits ``admit(request, context)``, which may abort the call, before it
    runs ``handler``. If ``admit`` returns a function, that function is awaited before each message that the
    handler yields, and may abort the call too.
    """
    inner = handler.unary_unary or handler.unary_stream or handler.stream_unary or handler.stream_stream

    async def reply(request: Any, context: Any) -> Any:
        await admit(request, context)
        return await inner(request, context)

    async def stream(request: Any, context: Any) -> AsyncIterator[Any]:
        check = await admit(request, context)
        async with aclosing(inner(request, context)) as messages:
            async for message in messages:
                if check is not None:
                    await check()
                yield message

    request_kind = "stream" if handler.request_streaming else "unary"
    response_kind = "stream" if handler.response_streaming else "unary"
    make = getattr(grpc, f"{request_kind}_{response_kind}_rpc_method_handler")
    return make(
        stream if inspect.isasyncgenfunction(inner) else reply,
        handler.request_deserializer,
        handler.response_serializer,
    )
