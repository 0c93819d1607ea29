"""A server that stops ends its calls, except those that it spares."""

import asyncio
import math
from collections.abc import AsyncIterator
from typing import Any

import grpc
import grpc.aio
import pytest

from pyswarm.proto.errors import answered
from pyswarm.proto.open_calls import OpenCalls


async def echo(requests: AsyncIterator[bytes], _context: Any) -> AsyncIterator[bytes]:
    async for request in requests:
        yield request


async def test_spared_calls_continue_and_the_others_end_as_with_a_broken_connection() -> None:
    calls = OpenCalls(spared_prefix="/Shells/")
    methods = {"Echo": grpc.stream_stream_rpc_method_handler(echo)}
    handlers = [grpc.method_handlers_generic_handler(service, methods) for service in ("Shells", "Sessions")]
    server = grpc.aio.server(handlers=handlers, interceptors=(calls,))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel, asyncio.timeout(30):
        shell, session = (channel.stream_stream(f"/{service}/Echo")() for service in ("Shells", "Sessions"))
        for call in (shell, session):
            await call.write(b"before")
            assert await call.read() == b"before"
        stopping = asyncio.ensure_future(server.stop(grace=math.inf))
        await calls.end(grace_s=0.01)
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await session.read()
        assert (caught.value.code(), answered(caught.value)) == (grpc.StatusCode.UNAVAILABLE, False)
        await shell.write(b"after")
        assert await shell.read() == b"after"
        await shell.done_writing()
        await stopping
