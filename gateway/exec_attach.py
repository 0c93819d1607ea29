"""Relays raw streams between a client and an engine: attach, exec and the sessions of a build.

The engine takes such a connection over ("hijacks" it): after its first response there is no more HTTP, only bytes
in both directions, each of which ends separately. ``docker run -i`` relies on that: its standard input ends long
before the output does. Clients wait for the first response before they send anything; the HTTP server would have
taken earlier data for the next request.
"""

import asyncio
import http.client
import io
import re
from contextlib import suppress
from typing import cast

from aiohttp import web

from pyswarm.common.errors import Unavailable
from pyswarm.common.system.hangup import Hangup

_STREAMS = re.compile(r"^(/v[0-9.]+)?/(containers/[^/]+/attach(/ws)?|exec/[^/]+/start|session|grpc)$")
_RAW_TYPES = ("application/vnd.docker.raw-stream", "application/vnd.docker.multiplexed-stream")
#: Headers that are rewritten, or do not concern the engine: by now the body was read, and ``Expect`` answered.
_REPLACED = frozenset({b"host", b"content-length", b"transfer-encoding", b"expect"})
_CONNECT_TIMEOUT_S = 5.0
_MAX_ANSWER_BYTES = 1024 * 1024
#: How long a client may go on sending data that nobody reads before its connection is closed. If it were closed at
#: once, the client's kernel would report a reset instead of the end of the output. The engine has the same time
#: for data from a client that went away.
_LINGER_S = 2.0


def is_stream(request: web.Request) -> bool:
    """Returns whether the request is for attach, exec or a build session, for which the engine may turn the
    connection into a raw stream.
    """
    return _STREAMS.match(request.path) is not None


class HijackedResponse(web.StreamResponse):
    """A placeholder response that sends nothing. A handler returns it after it has written to the connection
    directly, bypassing the HTTP server.
    """

    def __init__(self) -> None:
        super().__init__()
        self.force_close()

    async def prepare(self, request: web.BaseRequest) -> None:
        """Does nothing, as the engine's own headers were already sent over the hijacked connection."""

    async def write_eof(self, data: bytes | bytearray | memoryview = b"") -> None:
        """Does nothing, as the hijacked connection has already ended."""


class _End(asyncio.Protocol):
    """One of the two connections of a tunnel between a client and an engine. It passes received data on to the
    other connection, with flow control.
    """

    def __init__(self, closed: asyncio.Event) -> None:
        self.transport: asyncio.Transport | None = None
        self.other: _End | None = None
        self.ended = False
        self._closed = closed
        self._discard = False
        self._hangup: Hangup | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        if not self._discard and self.other is not None:
            self.other.write(data)

    def write(self, data: bytes) -> None:
        """Sends data to this connection's peer, unless the connection is closing."""
        if self.transport is not None and not self.transport.is_closing():
            self.transport.write(data)

    def pause_writing(self) -> None:
        if self.other is not None:
            self.other.read(False)

    def resume_writing(self) -> None:
        if self.other is not None:
            self.other.read(True)

    def read(self, on: bool) -> None:
        """Resumes or pauses reading from this connection. While it is paused, data stays in the kernel, which
        slows the sender down.
        """
        if self.transport is None or self.transport.is_closing() or self.transport.is_reading() is on:
            return
        if on:
            self.transport.resume_reading()
        else:
            self.transport.pause_reading()

    def eof_received(self) -> bool:
        self.ended = True
        if self.other is None:
            return True
        if self._discard or self.other.ended or self._await_hangup():
            self.other.finish()
            return False
        self.other.end()
        # The other direction stays open.
        return True

    def _await_hangup(self) -> bool:
        """Returns whether the peer has closed its socket, rather than only finished sending. It also starts to
        watch the socket, and aborts the connection if the peer closes it later.
        """
        if self.transport is None:
            return True
        self._hangup = Hangup(self.transport.get_extra_info("socket"), self._hung_up)
        return self._hangup.is_closed

    def _hung_up(self) -> None:
        self._forget_hangup()
        if self.transport is not None:
            self.transport.abort()

    def _forget_hangup(self) -> None:
        if self._hangup is not None:
            self._hangup.stop()

    def end(self) -> None:
        """Half-closes this connection, which tells its peer that no more data will be sent."""
        if self.transport is not None and not self.transport.is_closing():
            # The peer may have vanished meanwhile; connection_lost reports that.
            with suppress(OSError):
                self.transport.write_eof()

    def finish(self) -> None:
        """Sends the buffered data and closes this connection, because the tunnel's other connection has ended."""
        if self.transport is not None:
            self.transport.close()

    def connection_lost(self, exc: BaseException | None) -> None:
        self.transport = None
        self._forget_hangup()
        if self.other is not None:
            self.other.finish()
        if self.other is None or self.other.transport is None:
            self._closed.set()


class _ClientEnd(_End):
    """The tunnel's connection to the client. It is taken over from the HTTP server, which is still told when the
    connection ends.
    """

    def __init__(self, closed: asyncio.Event, server: asyncio.Protocol) -> None:
        super().__init__(closed)
        self._server = server

    def finish(self) -> None:
        if self.transport is None or self.transport.is_closing() or self._discard:
            return
        if self.ended:
            self.transport.close()
            return
        self._discard = True
        self.end()
        self.read(True)
        asyncio.get_running_loop().call_later(_LINGER_S, self.transport.close)

    def connection_lost(self, exc: BaseException | None) -> None:
        super().connection_lost(exc)
        self._server.connection_lost(exc)  # type: ignore[arg-type]


class _EngineEnd(_End):
    """The tunnel's connection to the engine. It buffers the engine's data until it is known whether the engine
    hijacks the connection.
    """

    def __init__(self, closed: asyncio.Event) -> None:
        super().__init__(closed)
        self._kept = bytearray()
        self._changed = asyncio.Event()

    def data_received(self, data: bytes) -> None:
        if self.other is not None:
            super().data_received(data)
            return
        self._kept += data
        if len(self._kept) >= _MAX_ANSWER_BYTES:
            self.read(False)
        self._changed.set()

    def eof_received(self) -> bool:
        self._changed.set()
        return super().eof_received()

    def connection_lost(self, exc: BaseException | None) -> None:
        self.ended = True
        self._changed.set()
        super().connection_lost(exc)

    async def head(self) -> bytes:
        """Waits for the status line and headers of the engine's response, and returns them. They also stay in the
        buffer.
        """
        while (end := self._kept.find(b"\r\n\r\n")) < 0:
            await self._more()
        return bytes(self._kept[: end + 4])

    async def everything(self) -> bytes:
        """Half-closes the connection, waits until the engine closes it, and returns all data that the engine has
        sent.
        """
        self.end()
        while not self.ended:
            await self._more()
        return bytes(self._kept)

    async def _more(self) -> None:
        if self.ended or len(self._kept) >= _MAX_ANSWER_BYTES:
            raise Unavailable("the Docker Engine of this node closed the connection during its response")
        self._changed.clear()
        await self._changed.wait()

    def join(self, client: "_ClientEnd") -> None:
        """Links this connection with the client's, so that data flows between them. The buffered data is sent to
        the client first.
        """
        self.other, client.other = client, self
        client.write(bytes(self._kept))
        self._kept.clear()
        if self.transport is None:
            client.finish()
        elif self.ended:
            # The end of the stream is handled again, as the client was not linked when it arrived.
            self.eof_received()
        else:
            self.read(True)


async def forward(request: web.Request, socket_path: str, path: str) -> web.StreamResponse:
    """Forwards a request for a raw stream to the engine at ``socket_path``.

    If the engine hijacks the connection, relays bytes in both directions until both have ended. Otherwise returns
    the engine's ordinary response. Raises OSError or TimeoutError when the engine cannot be reached, and
    Unavailable if its response is incomplete, malformed or too long.
    """
    body = await request.read()
    closed = asyncio.Event()
    engine = _EngineEnd(closed)
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(_CONNECT_TIMEOUT_S):
        transport, _ = await loop.create_unix_connection(lambda: engine, socket_path)
    try:
        engine.write(_request_bytes(request, path, body))
        head = await engine.head()
        if not _is_hijacked(head):
            return _as_response(request, await engine.everything())
        await _tunnel(request, engine, closed)
        return HijackedResponse()
    finally:
        transport.close()
        loop.call_later(_LINGER_S, transport.abort)


async def _tunnel(request: web.Request, engine: _EngineEnd, closed: asyncio.Event) -> None:
    transport, server = request.transport, request.protocol
    if transport is None:
        raise ConnectionResetError("the client is gone")
    client = _ClientEnd(closed, server)
    client.connection_made(transport)
    transport.set_protocol(client)
    client.read(True)
    try:
        engine.join(client)
        await closed.wait()
    finally:
        if client.transport is not None:
            client.transport.close()


def _request_bytes(request: web.Request, path: str, body: bytes) -> bytes:
    lines = [f"{request.method} {path} HTTP/1.1".encode(), b"Host: engine"]
    lines += [b": ".join(pair) for pair in request.raw_headers if pair[0].lower() not in _REPLACED]
    lines += [b"Content-Length: %d" % len(body), b"", body]
    return b"\r\n".join(lines)


def _is_hijacked(head: bytes) -> bool:
    status, _, headers = head.decode("latin-1").partition("\r\n")
    number = status.split(" ")[1:2]
    return number == ["101"] or (number == ["200"] and any(kind in headers.lower() for kind in _RAW_TYPES))


class _BufferedSocket:
    """A stand-in for a socket, from which ``http.client`` can parse a response that is already in memory."""

    def __init__(self, data: bytes) -> None:
        self._data = data

    def makefile(self, _mode: str) -> io.BytesIO:
        """Returns the response's bytes as a file object."""
        return io.BytesIO(self._data)


def _as_response(request: web.Request, raw_response: bytes) -> web.Response:
    """Parses the raw bytes of an engine's ordinary HTTP response, which is mostly an error, into a response for
    the client.
    """
    try:
        answer = http.client.HTTPResponse(_BufferedSocket(raw_response), method=request.method)  # type: ignore[arg-type]
        answer.begin()
        body = answer.read()
    except http.client.HTTPException as exc:
        raise Unavailable("the Docker Engine of this node closed the connection during its response") from exc
    response = web.Response(status=answer.status, reason=answer.reason, body=body)
    if kind := answer.getheader("Content-Type"):
        response.headers["Content-Type"] = kind
    return response
