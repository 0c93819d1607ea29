"""Serves one repository to a local restic, in its REST protocol on a loopback port."""

import asyncio
import hmac
import re
import secrets
import socket
from base64 import b64encode
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager, suppress
from ipaddress import IPv4Network
from typing import Any, TypeVar, get_args

import msgspec
from aiohttp import web

from pyswarm.common.backupstores.requests import FileType, Send, StoreRequest, read_file
from pyswarm.common.backupstores.stray_keys import StrayKeyFilter
from pyswarm.common.errors import InvalidArgument, NotFound, PyswarmError
from pyswarm.common.network.resolver import RESOLVER_SOCKET_PORT
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.http_runner import HttpLimits, LimitedServer

T = TypeVar("T")

#: For how long a request is retried while the store or the leader is away. Only the pauses count, as each attempt
#: takes long on a slow link. restic's own retries would end without the reason.
RETRY_FOR_S = 120.0
_FIRST_PAUSE_S, _LONGEST_PAUSE_S = 1.0, 10.0
#: restic has five connections, and closes an idle one after 90 s.
_HTTP_LIMITS = HttpLimits(64, request_timeout_s=60.0, idle_timeout_s=120.0, has_streams=True)
#: The listeners' addresses. Other programs use those at the beginning of the loopback network.
_LOOPBACK = IPv4Network("127.128.0.0/10")
_VERBS = {"HEAD": "size", "GET": "get", "POST": "put", "DELETE": "delete"}
_RANGE = re.compile(r"bytes=([0-9]{1,12})-([0-9]{0,12})")
LIST_TYPE = "application/vnd.x.restic.rest.v2"


class ServedRepository:
    """The URL and password with which a restic on this host uses a repository that ``serve_repository`` serves."""

    def __init__(self, url: str, password: str, failure: "asyncio.Future[PyswarmError]") -> None:
        self.url = url
        self.password = password
        self._failure = failure

    @property
    def env(self) -> dict[str, str]:
        """The environment variables that lead restic to this repository."""
        return {"RESTIC_REPOSITORY": self.url, "RESTIC_PASSWORD": self.password}

    async def guard(self, work: Coroutine[Any, Any, T]) -> T:
        """Runs ``work``, which uses restic with this repository, and returns its result. If one of restic's
        requests to the backup store fails despite retries, cancels ``work`` and raises that request's error. A
        missing file is no such failure.

        restic's exit code is not enough: ``restic forget`` ends with 0 although the backup store refused.
        """
        task = asyncio.ensure_future(work)
        try:
            await asyncio.wait((task, self._failure), return_when=asyncio.FIRST_COMPLETED)
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        if self._failure.done():
            raise self._failure.result()
        return task.result()


@asynccontextmanager
async def serve_repository(send: Send, password: str, clock: Clock) -> AsyncIterator[ServedRepository]:
    """Serves a repository to restic on a loopback port until the block ends, and passes each request to ``send``.

    ``password`` is restic's password for the repository. Other users of the host can connect to the port too, so
    the URL has a random login of its own. restic does not see the keys that an interrupted ``init`` has left.
    """
    login = f"restic:{secrets.token_hex(16)}"
    handler = _Handler(StrayKeyFilter(send, password).send, login, clock)
    runner = web.ServerRunner(LimitedServer(handler.handle, _HTTP_LIMITS, access_log=None), shutdown_timeout=0.1)
    await runner.setup()
    try:
        await web.SockSite(runner, _listener()).start()
        addr, port = runner.addresses[0]
        yield ServedRepository(f"rest:http://{login}@{addr}:{port}/", password, handler.failure)
    finally:
        await runner.cleanup()


def _listener() -> socket.socket:
    """Returns a socket that listens on the resolver's port, which no service can publish, at a random loopback
    address. A service may publish any other port. In mode ``host`` its task could then not start, and in mode
    ``ingress`` it would get restic's connections.
    """
    try:
        return socket.create_server(
            (str(_LOOPBACK[secrets.randbelow(_LOOPBACK.num_addresses)]), RESOLVER_SOCKET_PORT)
        )
    except OSError:  # the port is taken, or this process is not privileged
        return socket.create_server(("127.0.0.1", 0))


class _Handler:
    """Answers restic's HTTP requests by passing them to ``send``, which carries them out in the backup store. The
    future ``failure`` gets the first error, other than a missing file, that retries did not overcome.
    """

    def __init__(self, send: Send, login: str, clock: Clock) -> None:
        self._send = send
        self._authorization = b"Basic " + b64encode(login.encode())
        self._clock = clock
        self.failure: asyncio.Future[PyswarmError] = asyncio.get_running_loop().create_future()

    async def handle(self, http: web.BaseRequest) -> web.StreamResponse:
        given = http.headers.get("Authorization", "").encode(errors="replace")
        if not hmac.compare_digest(given, self._authorization):
            return web.Response(status=401)
        if http.method == "POST" and http.path == "/":
            return web.Response()  # directories are made with their first file
        try:
            request = parse_request(http.method, http.path, http.headers.get("Range", ""))
            result = await self._send_with_retries(request, await read_file(http.content.iter_any()))
        except NotFound:
            return web.Response(status=404)
        except PyswarmError as exc:
            if not self.failure.done():
                self.failure.set_result(exc)
            return web.Response(status=exc.http_status, text=str(exc))
        if request.verb == "size":
            return web.Response(headers={"Content-Length": result.decode()})
        if request.verb == "list":
            return web.Response(body=result, content_type=LIST_TYPE)
        # ``web.Response`` would copy the file, to join it with the header.
        response = web.StreamResponse(status=206 if "Range" in http.headers else 200)
        response.content_length = len(result)
        with suppress(ConnectionError):  # restic has ended
            await response.prepare(http)
            await response.write(result)
        return response

    async def _send_with_retries(self, request: StoreRequest, body: bytes) -> bytes:
        paused_s, pause_s = 0.0, _FIRST_PAUSE_S
        while True:
            try:
                return await self._send(request, body)
            except PyswarmError as exc:
                if not exc.retryable or paused_s >= RETRY_FOR_S:
                    raise
            await self._clock.sleep(pause_s)
            paused_s, pause_s = paused_s + pause_s, min(pause_s * 1.5, _LONGEST_PAUSE_S)


def parse_request(method: str, path: str, byte_range: str) -> StoreRequest:
    """Converts an HTTP request of restic's REST protocol to a ``StoreRequest``. Raises InvalidArgument."""
    file_type, _, name = path.removeprefix("/").partition("/")
    if method not in _VERBS or file_type not in get_args(FileType):
        raise InvalidArgument("this is not a request of restic's REST protocol")
    verb = "list" if method == "GET" and file_type != "config" and not name else _VERBS[method]
    fields: dict[str, object] = {"verb": verb, "type": file_type, "name": name}
    if found := _RANGE.fullmatch(byte_range):
        fields |= {"offset": int(found[1]), "length": int(found[2]) - int(found[1]) + 1 if found[2] else 0}
    try:
        return msgspec.convert(fields, StoreRequest)
    except msgspec.ValidationError as exc:
        raise InvalidArgument(f"restic asked for an impossible range: {exc}") from exc
