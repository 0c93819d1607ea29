"""An aiohttp server and runner that limit the number of open connections and their idle time, for HTTP
applications that others can reach.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from aiohttp import web
from aiohttp.http import RawRequestMessage
from multidict import CIMultiDict, CIMultiDictProxy

from pyswarm.common.runtime.connection_limit import ConnectionLimit


class HttpLimits(NamedTuple):
    """The limits of an HTTP server: how many connections it keeps open, and for how long."""

    max_open: int
    #: The time from a connection's start to the end of its first request's header.
    request_timeout_s: float
    #: The time from a response to the next request; aiohttp itself waits for about an hour at most. Without
    #: ``has_streams``, this time also limits each request, from the end of its header.
    idle_timeout_s: float
    #: Whether a request may take any time. Otherwise its connection counts as idle from the header on, so that
    #: a stranger who sends or reads slowly holds no place.
    has_streams: bool
    #: The most connections from one source address; None means ``max_open``.
    max_open_each: int | None = None


class LimitedConnection(web.RequestHandler):
    """One connection of a ``LimitedServer``. It counts against the server's limit of connections, and closes
    itself when it is idle for too long.
    """

    def __init__(self, server: "LimitedServer", **options: Any) -> None:
        super().__init__(server, **options)
        self._limits, self._open = server.limits, server.open
        self._timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        peer = transport.get_extra_info("peername")
        if self._open.admit(self, peer[0] if isinstance(peer, tuple) else "", self._drop):
            self._drop_after(self._limits.request_timeout_s)

    def connection_lost(self, exc: BaseException | None) -> None:
        self._drop_after(None)
        self._open.release(self)
        super().connection_lost(exc)

    async def _handle_request(self, *args: Any) -> tuple[web.StreamResponse, bool]:
        # A middleware would not do: the response is sent after it has returned.
        if self._limits.has_streams:
            self._drop_after(None)
            self._open.set_busy(self)
        else:
            self._become_idle()
        try:
            return await super()._handle_request(*args)
        finally:
            self._become_idle()

    def _become_idle(self) -> None:
        if self.transport is not None:
            self._open.set_idle(self)
            self._drop_after(self._limits.idle_timeout_s)

    def _drop_after(self, timeout_s: float | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None if timeout_s is None else self._loop.call_later(timeout_s, self._drop)

    def _drop(self) -> None:
        if self.transport is not None and not self._limits.has_streams:
            self.transport.abort()
        # This still sends the end of a response that is read slowly.
        self.force_close()


class LimitedServer(web.Server):
    """An aiohttp server that closes the connections that exceed ``limits`` in number or in idle time."""

    def __init__(
        self,
        handler: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]],
        limits: HttpLimits,
        connection: type[LimitedConnection] = LimitedConnection,
        **options: Any,
    ) -> None:
        super().__init__(handler, **options)
        self.limits = limits
        self.open = ConnectionLimit(limits.max_open, limits.max_open_each)
        self._connection = connection

    def __call__(self) -> web.RequestHandler:
        return self._connection(self, loop=self._loop, **self._kwargs)


class HttpRunner(web.AppRunner):
    """An aiohttp runner that serves an application within ``limits``, and replaces the bytes of a header that
    are not UTF-8.

    aiohttp leaves surrogates in such a header, on which all code fails that encodes the value. That includes
    aiohttp's own answer to ``Expect``, which comes before any middleware.
    """

    def __init__(
        self,
        app: web.Application,
        limits: HttpLimits,
        connection: type[LimitedConnection] = LimitedConnection,
        **options: Any,
    ) -> None:
        super().__init__(app, access_log=None, **options)
        self._limits, self._connection = limits, connection

    async def _make_server(self) -> web.Server:
        plain = await super()._make_server()
        make_request = plain.request_factory

        def with_text_headers(message: RawRequestMessage, *rest: Any) -> web.BaseRequest:
            if not all(value.isascii() for _, value in message.raw_headers):
                headers = CIMultiDict((name, _text(value)) for name, value in message.headers.items())
                message = message._replace(headers=CIMultiDictProxy(headers))
            return make_request(message, *rest)

        return LimitedServer(
            plain.request_handler,
            self._limits,
            self._connection,
            request_factory=with_text_headers,
            **self._kwargs,
        )


def _text(value: str) -> str:
    """Returns a header's value with U+FFFD for each byte that is not UTF-8, which aiohttp keeps as a surrogate."""
    return value.encode(errors="surrogateescape").decode(errors="replace")
