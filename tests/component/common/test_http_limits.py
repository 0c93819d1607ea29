"""HTTP servers close idle connections, and keep streams."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, closing

from aiohttp import web

from pyswarm.common.runtime.http_runner import HttpLimits, HttpRunner

Connect = Callable[[bytes], Awaitable[asyncio.StreamReader]]
PAGE, STREAM = (b"GET /%b HTTP/1.1\r\nHost: a\r\n\r\n" % path for path in (b"page", b"stream"))
LONG_S = 600.0


@asynccontextmanager
async def serving(limits: HttpLimits) -> AsyncIterator[tuple[Connect, asyncio.Event]]:
    """Streams are silent until the event is set."""
    go_on = asyncio.Event()

    async def page(_request: web.Request) -> web.Response:
        return web.Response(text="end")

    async def stream(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        await go_on.wait()
        await response.write(b"end")
        return response

    app = web.Application()
    app.add_routes([web.get("/page", page), web.get("/stream", stream)])
    runner = HttpRunner(app, limits, handler_cancellation=True, shutdown_timeout=0.1)
    await runner.setup()
    async with AsyncExitStack() as stack, asyncio.timeout(30):
        stack.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, "127.0.0.1", 0).start()

        async def connect(request: bytes) -> asyncio.StreamReader:
            reader, writer = await asyncio.open_connection(*runner.addresses[0])
            stack.enter_context(closing(writer)).write(request)
            if request in (PAGE, STREAM):
                await reader.readuntil(b"\r\n\r\n")
            return reader

        yield connect, go_on


async def test_a_silent_stream_outlasts_connections_without_a_request() -> None:
    async with serving(HttpLimits(9, 0.5, 0.5, has_streams=True)) as (connect, go_on):
        stream = await connect(STREAM)
        idle = [await connect(request) for request in (b"", PAGE[:-2], PAGE)]
        assert [await reader.read() for reader in idle] == [b"", b"", b"end"]
        go_on.set()
        await stream.readuntil(b"end")


async def test_a_full_server_closes_idle_connections_for_a_new_client_but_no_stream() -> None:
    async with serving(HttpLimits(3, LONG_S, LONG_S, has_streams=True)) as (connect, go_on):
        stream = await connect(STREAM)
        idle = [await connect(b"") for _ in range(10)]
        await (await connect(PAGE)).readuntil(b"end")
        assert [await reader.read() for reader in idle[:-1]] == [b""] * 9
        go_on.set()
        await stream.readuntil(b"end")


async def test_without_streams_an_unfinished_request_holds_no_place() -> None:
    async with serving(HttpLimits(1, LONG_S, LONG_S, has_streams=False)) as (connect, _):
        slow = await connect(STREAM)
        await (await connect(PAGE)).readuntil(b"end")
        assert await slow.read() == b""
