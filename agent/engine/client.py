"""The connection to an engine: API versions, timeouts, and the translation of aiodocker's errors."""

import asyncio
import json
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any

import aiodocker
import aiohttp
from aiodocker.exceptions import DockerError
from aiohttp.http_exceptions import LineTooLong

from pyswarm.agent.engine.errors import EngineError, EngineUnavailable
from pyswarm.agent.engine.versions import API, choose_api
from pyswarm.common.docker.registry_refusals import is_from_registry
from pyswarm.common.runtime.limited_client_response import LimitedClientResponse
from pyswarm.common.text import one_line

CALL_TIMEOUT_S = 30.0
CONNECT_TIMEOUT_S = 5.0
_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT_S)
#: aiodocker's own status for "no connection".
_NOT_CONNECTED = 900

Observe = Callable[[str, float], None]
_OnReply = Callable[[aiohttp.ClientResponse], Awaitable[None]]


class EngineClient:
    """A client for the API of the engine at a ``unix://`` or ``tcp://`` URL. ``observe`` is called with the name
    and the duration in seconds of each block that the method ``call`` wraps.
    """

    def __init__(self, url: str, *, call_timeout_s: float = CALL_TIMEOUT_S) -> None:
        self.url = url
        self._call_timeout_s = call_timeout_s
        self._docker: aiodocker.Docker | None = None
        self.api = API
        #: The engine's own version; empty until the engine was asked.
        self.engine_version = ""
        self.observe: Observe = lambda _name, _seconds: None

    @property
    def base_url(self) -> str:
        """The HTTP URL that precedes the API's paths, including the API version."""
        host = "http://engine" if self.url.startswith("unix://") else self.url.replace("tcp://", "http://", 1)
        return "{}/v{}.{}".format(host, *self.api)

    def session(self) -> aiohttp.ClientSession:
        """Returns a new aiohttp session for the engine, which shares no connections with the aiodocker client. It
        opens a connection for each request, and does not limit their number.
        """
        return self._session(limit=0, force_close=True)

    def _session(self, on_reply: _OnReply | bool = False, **pooling: Any) -> aiohttp.ClientSession:
        connector = (
            aiohttp.UnixConnector(self.url.removeprefix("unix://"), **pooling)
            if self.url.startswith("unix://")
            else aiohttp.TCPConnector(**pooling)
        )
        return aiohttp.ClientSession(
            connector=connector, timeout=_TIMEOUT, response_class=LimitedClientResponse, raise_for_status=on_reply
        )

    async def connect(self) -> socket.socket:
        """Opens a raw socket to the engine's API, on which the caller speaks HTTP itself. Raises EngineUnavailable
        if the engine accepts no connection.
        """
        unix = self.url.startswith("unix://")
        sock = socket.socket(socket.AF_UNIX if unix else socket.AF_INET, socket.SOCK_STREAM)
        sock.setblocking(False)
        host, _, port = self.url.removeprefix("tcp://").rpartition(":")
        address: Any = self.url.removeprefix("unix://") if unix else (host, int(port))
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                await asyncio.get_running_loop().sock_connect(sock, address)
        except OSError as exc:  # This includes TimeoutError.
            sock.close()
            raise cannot_connect(self.url) from exc
        except asyncio.CancelledError:
            sock.close()
            raise
        return sock

    @property
    def docker(self) -> aiodocker.Docker:
        """The aiodocker client. It is created at first use, because it belongs to the running event loop."""
        if self._docker is None:
            session = self._session(_raise_for_error)
            self._docker = aiodocker.Docker(
                "unix://localhost" if self.url.startswith("unix://") else self.url,
                connector=session.connector,
                session=session,
                timeout=_TIMEOUT,
                api_version="v{}.{}".format(*self.api),
            )
        return self._docker

    async def negotiate(self, *, timeout_s: float | None = None) -> Mapping[str, Any]:
        """Asks the engine which API versions it supports, and chooses the version for later calls. Returns the
        response to ``GET /version``.
        """
        async with self.call("version", timeout_s=timeout_s):
            # With aiodocker's own negotiation, concurrent calls would use the engine's newest version meanwhile.
            answer: Mapping[str, Any] = await self.docker._query_json("version", versioned_api=False)
            newest = str(answer.get("ApiVersion", "1.41"))
            self.api = choose_api(newest, str(answer.get("MinAPIVersion", newest)))
            self.docker.api_version = "v{}.{}".format(*self.api)
            self.engine_version = str(answer.get("Version", ""))
            return answer

    @asynccontextmanager
    async def call(self, name: str, *, timeout_s: float | None = None) -> AsyncIterator[None]:
        """Wraps a block of calls to the engine: measures its duration, cancels it after ``timeout_s`` or the
        default timeout, and translates timeouts and the errors of aiodocker and of the connection into
        EngineError.
        """
        limit_s = self._call_timeout_s if timeout_s is None else timeout_s
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        try:
            async with asyncio.timeout(limit_s):
                yield
        except TimeoutError as exc:
            raise EngineUnavailable(f"the engine did not answer within {limit_s:g} s ({name})") from exc
        except DockerError as exc:
            raise _engine_error(exc, self.url) from exc
        except LineTooLong as exc:
            raise EngineError(f"the engine sent a line that is too long ({name})") from exc
        except (aiohttp.ClientError, OSError, EOFError, ValueError) as exc:
            raise EngineUnavailable(f"the connection to the engine at {self.url} broke: {exc}") from exc
        finally:
            self.observe(name, loop.time() - started_s)

    async def close(self) -> None:
        """Closes the aiodocker client and its connections. Sessions and sockets that were handed out stay open."""
        if self._docker is not None:
            docker, self._docker = self._docker, None
            with suppress(asyncio.CancelledError):
                await docker.close()
                await docker.session.close()


class EngineRefusal(EngineError):
    """The engine answered with an error; ``status`` is its HTTP status."""

    def __init__(self, message: str, status: int) -> None:
        super().__init__(message)
        self.status = status


async def _raise_for_error(reply: aiohttp.ClientResponse) -> None:
    """Raises DockerError for an error response. aiodocker itself would raise KeyError or TypeError for JSON
    without a message, as a proxy before the engine may send.
    """
    if not reply.ok:
        raise DockerError(reply.status, error_text((await reply.read()).decode(errors="replace")))


def _engine_error(exc: DockerError, url: str) -> EngineError:
    """Returns the EngineError that corresponds to an error of aiodocker."""
    if exc.status == _NOT_CONNECTED:
        return cannot_connect(url)
    return error_of_reply(exc.status, error_text(exc.message))


def error_of_reply(status: int, text: str) -> EngineError:
    """Returns the error for the engine's reply with this HTTP status and error text."""
    if (status == 503 or "shutting down" in text.lower()) and not is_from_registry(text):
        return EngineUnavailable(f"the engine cannot serve now: {text}")
    return EngineRefusal(text, status)


def cannot_connect(url: str) -> EngineUnavailable:
    """Returns the error to raise when the engine at ``url`` accepts no connection."""
    path = url.removeprefix("unix://")
    if url.startswith("unix://") and not os.path.exists(path):
        return EngineUnavailable(
            f"cannot connect to the Docker Engine at {url}: there is no such socket; is the engine running?"
        )
    return EngineUnavailable(f"cannot connect to the Docker Engine at {url}; is the engine running?")


def error_text(message: str) -> str:
    """Returns the engine's error message on one line, unpacked from JSON if necessary."""
    if message.startswith("{"):
        with suppress(ValueError, RecursionError):
            message = str(json.loads(message).get("message") or message)
    return " ".join(one_line(message, len(message)).split())
