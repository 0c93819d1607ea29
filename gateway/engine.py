"""The gateway's client of Docker Engines. It forwards the requests that the cluster does not serve, and sends the
gateway's own requests.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Any

import aiohttp
import msgspec
from aiohttp import web
from multidict import CIMultiDict
from yarl import URL

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import PyswarmError, Unavailable
from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.common.runtime.limited_client_response import LimitedClientResponse
from pyswarm.gateway import exec_attach, versions
from pyswarm.gateway.versions import COMMON_API, Api, ApiVersions

#: Headers that belong to one connection and are not passed on (RFC 9110, 7.6.1).
_HOP_BY_HOP = frozenset(
    {"connection", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade", "host"}
    # Answered by the gateway's own HTTP server.
    | {"expect"}
)
_CHUNK_BYTES = 64 * 1024
_CONNECT_TIMEOUT_S = 5.0
#: The default timeout for the gateway's own requests.
_ASK_TIMEOUT_S = 10.0
_MAX_LINE_BYTES = 4 * 1024 * 1024
_MAX_ERROR_CHARS = 1000
#: How long an engine's cached API versions count as current. An engine may be upgraded at any time, so after this
#: time it is asked again when a client negotiates its version.
_VERSIONS_KNOWN_FOR_S = 10.0
#: How long to wait for an engine that hangs: when its versions were known before, and when they were not.
_VERSIONS_TIMEOUT_S, _FIRST_VERSIONS_TIMEOUT_S = 0.5, 2.0
#: The most engines for which the gateway keeps sessions and cached data. Each node that is replaced brings a new
#: engine.
MAX_ENGINES = 1000


class EngineErrorResponse(PyswarmError):
    """An error response of a Docker Engine, whose status and message are passed on to the client."""

    def __init__(self, status: int, message: str) -> None:
        # Each of a registry's errors has a line.
        super().__init__(" ".join(message.split()))
        self.http_status = status  # type: ignore[misc]

    @property
    def is_about_certificate(self) -> bool:
        """Whether the engine has not accepted the certificate of a server, such as a registry."""
        return "x509: " in str(self)


def is_bridge_warning(warning: str) -> bool:
    """Returns whether a warning in an engine's ``/info`` says that packets on bridges bypass iptables."""
    return warning.startswith("WARNING: bridge-nf-call-")


class EngineProxy:
    """Forwards clients' requests, and sends the gateway's own requests, to Docker Engines.

    The methods' parameter ``engine`` is the engine's ``unix://`` URL. That is the socket of this host's engine, or
    a socket that the manager relays to another node's engine.
    """

    def __init__(self, clock: Clock | None = None) -> None:
        self._clock = clock or SystemClock()
        self._sessions: dict[str, aiohttp.ClientSession] = {}
        self._spoken: dict[str, ApiVersions] = {}
        self._asked_until_s: dict[str, float] = {}
        self._asking = asyncio.Lock()

    def _session(self, engine: str) -> aiohttp.ClientSession:
        session = self._sessions.get(engine)
        if session is None:
            if len(self._sessions) >= MAX_ENGINES:
                self._forget(next(iter(self._sessions)))
            path = engine.removeprefix("unix://")
            session = self._sessions[engine] = aiohttp.ClientSession(
                # Each request gets its own connection, as a connection from before a restart of the engine would
                # fail the next request.
                connector=aiohttp.UnixConnector(path, limit=0, force_close=True),
                auto_decompress=False,
                response_class=LimitedClientResponse,
                timeout=aiohttp.ClientTimeout(total=None, sock_connect=_CONNECT_TIMEOUT_S),
                skip_auto_headers=("User-Agent", "Accept", "Accept-Encoding", "Content-Type"),
            )
        return session

    def _forget(self, engine: str) -> None:
        # Closing the session would end its open responses, and it has no idle connections.
        self._sessions.pop(engine).detach()
        self._spoken.pop(engine, None)
        self._asked_until_s.pop(engine, None)

    async def spoken(self, engine: str, *, current: bool = False) -> ApiVersions:
        """Returns the range of API versions that the engine supports, or an assumed range (only 1.41) if the
        engine has not told it.

        The range is cached. With ``current``, the engine is asked again if the cached range is some seconds old.
        """
        if self._versions_are_due(engine, current):
            async with self._asking:
                if self._versions_are_due(engine, current):
                    await self._ask_versions(engine)
        return self._spoken.get(engine, versions.UNKNOWN)

    def _versions_are_due(self, engine: str, current: bool) -> bool:
        until_s = self._asked_until_s.get(engine, 0.0)
        return (current or engine not in self._spoken) and self._clock.monotonic() >= until_s

    async def _ask_versions(self, engine: str) -> None:
        is_known, wait_s = engine in self._spoken, _VERSIONS_KNOWN_FOR_S
        timeout = aiohttp.ClientTimeout(total=_VERSIONS_TIMEOUT_S if is_known else _FIRST_VERSIONS_TIMEOUT_S)
        try:
            async with self._session(engine).get("http://engine/version", timeout=timeout) as reply:
                version_info = msgspec.json.decode(await reply.read())
            oldest = versions.parse(version_info.get("MinAPIVersion") or versions.shown(versions.OLDEST_API))
            self._spoken[engine] = ApiVersions(oldest, versions.parse(version_info["ApiVersion"]))
        except TimeoutError:
            # Not every client has to wait for a hanging engine; one that is only starting will answer soon.
            wait_s = _VERSIONS_KNOWN_FOR_S if is_known else _FIRST_VERSIONS_TIMEOUT_S
        except (aiohttp.ClientError, OSError, msgspec.DecodeError, AttributeError, KeyError, ValueError):
            wait_s = 0.0  # a refusal is quick, so the next client can ask again
        self._asked_until_s[engine] = self._clock.monotonic() + wait_s

    def _check_version_header(self, engine: str, reply: aiohttp.ClientResponse) -> None:
        """Drops the engine's cached API versions if the ``Api-Version`` header of its response shows that they
        have changed.
        """
        newest, known = reply.headers.get("Api-Version"), self._spoken.get(engine)
        if newest and known is not None and newest != versions.shown(known.newest):
            del self._spoken[engine]
            self._asked_until_s.pop(engine, None)

    async def _prefix(self, engine: str, wanted: Api) -> str:
        """Returns the path prefix, such as ``/v1.41``, of the engine's API version that is nearest to
        ``wanted``.
        """
        return f"/v{versions.shown((await self.spoken(engine)).nearest(wanted))}"

    async def get_json(self, engine: str, path: str, api: Api = COMMON_API) -> Any:
        """Sends ``GET path`` to the engine, and returns the decoded JSON. Raises Unavailable if the engine does
        not answer, and EngineErrorResponse if it answers with an error.
        """
        return await self.ask_json(engine, "GET", path, api=api)

    async def ask_json(
        self,
        engine: str,
        method: str,
        path: str,
        body: Any = None,
        *,
        timeout_s: float = _ASK_TIMEOUT_S,
        api: Api = COMMON_API,
    ) -> Any:
        """Sends a request to the engine, and returns the decoded JSON of its response, or None for an empty
        response.

        ``body``, if given, is sent as JSON. The request uses the version ``api``, or the nearest version that the
        engine supports. Raises Unavailable if the engine does not answer, and EngineErrorResponse if it answers
        with an error.
        """
        url = URL(f"http://engine{await self._prefix(engine, api)}{path}", encoded=True)
        timeout = aiohttp.ClientTimeout(total=timeout_s)
        data = None if body is None else msgspec.json.encode(body)
        headers = None if body is None else {"Content-Type": "application/json"}
        try:
            async with self._session(engine).request(
                method, url, timeout=timeout, data=data, headers=headers
            ) as reply:
                self._check_version_header(engine, reply)
                answer = await reply.read()
        except (aiohttp.ClientError, OSError, TimeoutError) as exc:
            raise _no_answer(engine, exc) from exc
        if reply.status >= 400:
            raise _engine_error(reply.status, answer)
        return msgspec.json.decode(answer) if answer else None

    async def lines(self, engine: str, path: str, api: Api = COMMON_API) -> AsyncGenerator[bytes, None]:
        """Sends ``GET path`` to the engine, and yields the lines of its streamed response as they arrive. Raises
        Unavailable if the engine does not answer or a line is too long, and EngineErrorResponse if it answers with
        an error.
        """
        url = URL(f"http://engine{await self._prefix(engine, api)}{path}", encoded=True)
        rest = b""
        try:
            async with self._session(engine).get(url) as reply:
                if reply.status >= 400:
                    raise EngineErrorResponse(reply.status, (await reply.text())[:_MAX_ERROR_CHARS])
                async for data in reply.content.iter_any():
                    *lines, rest = (rest + data).split(b"\n")
                    for line in lines:
                        yield line + b"\n"
                    if len(rest) > _MAX_LINE_BYTES:
                        raise Unavailable("the Docker Engine of this node sent a line that is too long")
        except (aiohttp.ClientError, OSError) as exc:
            raise _no_answer(engine, exc) from exc

    async def forward(
        self,
        request: web.Request,
        engine: str,
        body: bytes | None = None,
        limit: AbstractAsyncContextManager[None] | None = None,
        *,
        path: str = "",
        try_other_nodes: bool = False,
        rewrite: Callable[[bytes], Awaitable[bytes]] | None = None,
    ) -> web.StreamResponse:
        """Forwards a client's request to an engine, and streams the response back.

        The API version in the request's path is changed only if the engine does not support it. A path without a
        version gets the newest version that both the engine and the gateway support. Raises Unavailable if the
        engine does not answer.

        - ``body`` is the request's body, if it was already read.
        - ``limit`` is a context manager that ends the response early by raising TimeoutError.
        - ``path`` replaces the request's path and query.
        - With ``try_other_nodes``, a 404 is raised as EngineErrorResponse, so that the caller can look for the
          object elsewhere.
        - ``rewrite`` transforms the whole body of a response with status 200.

        ``body``, ``limit`` and ``rewrite`` are ignored for raw streams, such as those of attach and exec.
        """
        asked, request_path = versions.split(request.raw_path)
        versioned_path = await self._prefix(engine, asked or versions.NEWEST_API) + (path or request_path)
        if exec_attach.is_stream(request):
            return await _forward_raw_stream(request, engine, versioned_path, try_other_nodes)
        async with await self._send_request(request, engine, versioned_path, body) as reply:
            if try_other_nodes and reply.status == 404:
                raise _engine_error(404, await reply.read())
            if rewrite is not None and reply.status == 200:
                return await _rewritten(engine, reply, rewrite)
            return await _stream_response(request, reply, limit)

    async def _send_request(
        self, request: web.Request, engine: str, path: str, body: bytes | None
    ) -> aiohttp.ClientResponse:
        """Sends a client's request to the engine, and returns the response as soon as its headers have arrived.

        The request's body is streamed unless ``body`` has it. Raises Unavailable if the engine does not answer.
        """
        headers = CIMultiDict((k, v) for k, v in request.headers.items() if k.lower() not in _HOP_BY_HOP)
        data: Any = body
        if body is not None:
            headers.popall("Content-Length", None)
        elif request.body_exists:
            data = request.content.iter_chunked(_CHUNK_BYTES)
        url = URL(f"http://engine{path}", encoded=True)
        try:
            reply = await self._session(engine).request(
                request.method, url, headers=headers, data=data, allow_redirects=False
            )
        except (aiohttp.ClientError, OSError) as exc:
            raise _no_answer(engine, exc) from exc
        self._check_version_header(engine, reply)
        return reply

    async def close(self) -> None:
        """Closes all connections."""
        for session in self._sessions.values():
            await session.close()
        self._sessions.clear()


async def _forward_raw_stream(
    request: web.Request, engine: str, path: str, try_other_nodes: bool
) -> web.StreamResponse:
    """Forwards a request whose connection the engine may hijack, as for attach and exec. With ``try_other_nodes``,
    a 404 is raised as EngineErrorResponse."""
    try:
        answer = await exec_attach.forward(request, engine.removeprefix("unix://"), path)
    except (OSError, TimeoutError) as exc:
        raise _no_answer(engine, exc) from exc
    if try_other_nodes and answer.status == 404 and isinstance(answer, web.Response):
        raise _engine_error(404, answer.body if isinstance(answer.body, bytes) else b"")
    return answer


async def _stream_response(
    request: web.Request, reply: aiohttp.ClientResponse, limit: AbstractAsyncContextManager[None] | None
) -> web.StreamResponse:
    """Streams the engine's ``reply`` to the client, until the reply ends or the context manager ``limit`` raises
    TimeoutError. If the reply breaks off, the client's connection is aborted.
    """
    response = _response_with_headers_of(reply, request.method)
    await response.prepare(request)
    try:
        async with limit or nullcontext():
            async for chunk in reply.content.iter_any():
                await response.write(chunk)
    except aiohttp.ClientError:
        # The status was sent already, so the error can only be shown by cutting the answer short.
        response.force_close()
        if request.transport is not None:
            request.transport.abort()
        return response
    except TimeoutError:
        reply.close()
    await response.write_eof()
    if not request.content.is_eof():
        # The engine answered without waiting for the whole request.
        reply.close()
        response.force_close()
    return response


def _response_with_headers_of(reply: aiohttp.ClientResponse, method: str) -> web.StreamResponse:
    """Returns a response for the client with the status and the end-to-end headers of the engine's ``reply``. It
    is chunked if it has a body of unknown length."""
    response = web.StreamResponse(status=reply.status, reason=reply.reason)
    for name, value in reply.headers.items():
        if name.lower() not in _HOP_BY_HOP:
            response.headers.add(name, value)
    if "Content-Length" not in reply.headers and method != "HEAD" and reply.status not in (204, 304):
        response.enable_chunked_encoding()
    return response


async def _rewritten(
    engine: str, reply: aiohttp.ClientResponse, rewrite: Callable[[bytes], Awaitable[bytes]]
) -> web.Response:
    """Reads the engine's whole response, and returns it with its body transformed by ``rewrite``."""
    try:
        body = await reply.read()
    except (aiohttp.ClientError, OSError) as exc:
        raise _no_answer(engine, exc) from exc
    headers = {k: v for k, v in reply.headers.items() if k.lower() not in (*_HOP_BY_HOP, "content-length")}
    return web.Response(body=await rewrite(body), headers=headers)


def _engine_error(status: int, answer: bytes) -> EngineErrorResponse:
    """Returns the exception for an engine's error response, with the message from the response's body."""
    try:
        decoded = msgspec.json.decode(answer) if answer else None
    except UNREADABLE_DATA:
        decoded = {"message": answer.decode(errors="replace")[:_MAX_ERROR_CHARS].strip()}
    match decoded:
        case {"message": str(message)} if message:
            return EngineErrorResponse(status, message)
    return EngineErrorResponse(status, f"the engine answered {status}")


def _no_answer(engine: str, exc: BaseException) -> PyswarmError:
    reason = getattr(exc, "strerror", None) or str(exc) or type(exc).__name__
    return Unavailable(f"the Docker Engine of this node ({engine}) does not answer: {reason}")
