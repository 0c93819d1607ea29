"""What all request handlers share: the ``Backend``, through which they reach the daemon, the manager and the
Docker Engine, the type ``Route``, and helpers for JSON responses and query parameters.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager
from typing import Any, Literal, NamedTuple, TypeVar

import msgspec
from aiohttp import web

from pyswarm.common.causes import ErrorCause
from pyswarm.common.error_length import with_short_quotes
from pyswarm.common.errors import CAUSES_HEADER, ERROR_HEADER, InvalidArgument, PyswarmError, encode_causes
from pyswarm.common.nodes.control import NodeControl, NodeInfo
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.common.text import is_number
from pyswarm.common.types import User
from pyswarm.gateway.auth.callers import Callers
from pyswarm.gateway.auth.revocation import Revocations
from pyswarm.gateway.auth.rights import require_engine_rights
from pyswarm.gateway.cluster import ClusterAccess
from pyswarm.gateway.engine import EngineProxy
from pyswarm.gateway.versions import UNKNOWN, Api, ApiVersions
from pyswarm.proto.control.client import ControlClient

T = TypeVar("T")


class Route(NamedTuple):
    """An endpoint of the API: its method, its path without the version prefix, its handler, and the role that it
    requires.
    """

    method: str
    path: str
    handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    #: The lowest role that may call the endpoint.
    role: Literal["viewer", "operator", "admin"] = "admin"


class Backend:
    """Gives the API's request handlers access to this host's ``pyswarmd``, its manager process and its Docker
    Engine.
    """

    def __init__(
        self, access: ClusterAccess, engine: EngineProxy, tasks: TaskGroupOwner, clock: Clock | None = None
    ) -> None:
        self._access = access
        self._tasks = tasks
        self._engine_url = ""
        self._endless: set[asyncio.Timeout] = set()
        self._stopping = False
        #: The node IDs of the exec instances (``docker exec``) that callers with all rights, such as admins, have
        #: created in containers on other hosts, by exec ID.
        self.execs_elsewhere: dict[str, str] = {}
        #: For each engine, the cluster network's ID by the engine's own network ID. The value is empty for a
        #: network that only the engine has.
        self.network_ids: dict[str, dict[str, str]] = {}
        self.engine = engine
        self.callers = Callers()
        #: The TCP port at which this host serves the API to the swarm's users; 0 if it does not.
        self.users_port = 0
        #: The daemon's directory of sockets and pid files.
        self.run_dir = ""
        self.clock = clock or SystemClock()
        self.revocations = Revocations(self.caller, tasks, self.clock)

    @property
    def node(self) -> NodeControl:
        """The client through which the gateway asks this host's daemon about the node, and changes its
        membership.
        """
        return self._access.node

    async def control(self, info: NodeInfo | None = None) -> ControlClient:
        """Returns a client of this host's manager. Raises NotAManager if the node is no manager. Passing the
        node's ``info`` saves a request to the daemon.
        """
        return await self._access.control(info)

    async def caller(self) -> User:
        """Asks the manager for the user who sent the present request, and returns that user. Raises
        PermissionDenied for a revoked certificate.
        """
        return await (await self.control()).caller()

    async def reader(self, request: web.Request, info: NodeInfo | None = None) -> ControlClient:
        """Returns a client of this host's manager for reading lists. If the request's query parameter ``stale`` is
        true, the manager answers from its own copy of the state, even without a leader.
        """
        control = await self.control(info)
        return control.reading(stale=True) if flag(request, "stale") else control

    async def leave(self, force: bool) -> tuple[str, ...]:
        """Takes this node out of its cluster; returns warnings for the user."""
        try:
            return await self.node.leave(force)
        finally:
            self._access.forget()

    async def spoken(self, *, current: bool = False) -> ApiVersions:
        """Returns the range of Docker API versions that this host's engine supports, or an assumed range (only
        1.41) if that is not known. With ``current``, a cached range is refreshed if it is some seconds old.
        """
        if not self._engine_url:
            try:
                # The URL is fetched only once: a daemon uses only one engine, and this gateway ends with the
                # daemon.
                self._engine_url = (await self.node.info()).engine
            except PyswarmError:
                return UNKNOWN
        return await self.engine.spoken(self._engine_url, current=current)

    async def forward(
        self, request: web.Request, body: bytes | None = None, *, endless: bool = False
    ) -> web.StreamResponse:
        """Forwards a request to this host's Docker Engine, and streams the response back.

        ``body`` is the request's body if it was already read. ``endless`` marks a response that may never end by
        itself, and is ended when this gateway stops. Raises PermissionDenied for a viewer or an operator, except
        for an operator's lookup of an image in a registry.
        """
        require_engine_rights(request)
        info = await self.node.info()
        limit = self.until_stopped(None) if endless else None
        return await self.engine.forward(request, info.engine, body, limit)

    @asynccontextmanager
    async def until_stopped(self, timeout_s: float | None) -> AsyncIterator[None]:
        """Interrupts the block with TimeoutError when this gateway stops, or after ``timeout_s``. An endless
        response uses it in order to end properly before its connection is closed.
        """
        async with asyncio.timeout(0 if self._stopping else timeout_s) as limit:
            self._endless.add(limit)
            try:
                yield
            finally:
                self._endless.discard(limit)

    async def stop(self) -> None:
        """Ends all endless responses, such as streams of events, because the gateway is shutting down."""
        self._stopping = True
        for limit in self._endless:
            limit.reschedule(asyncio.get_running_loop().time())

    async def to_the_end(self, coro: Coroutine[Any, Any, T], name: str) -> T:
        """Runs ``coro`` to completion even if the client disconnects meanwhile, and returns its result. It is for
        work that must not be left half done, such as a join.
        """
        return await self._tasks.to_the_end(coro, name)


BACKEND = web.AppKey("backend", Backend)
#: The keys for the newest API version that the client was offered, and for the version that its request uses.
OFFERED = web.RequestKey[Api]("offered", tuple)
ASKED = web.RequestKey[Api]("asked", tuple)

encode = msgspec.json.Encoder().encode


def json_response(value: Any, status: int = 200) -> web.Response:
    """Returns a response with ``value`` as JSON, followed by a newline as in Docker's responses."""
    return web.Response(body=encode(value) + b"\n", status=status, content_type="application/json")


def error_response(status: int, message: str, code: str = "", causes: Sequence[ErrorCause] = ()) -> web.Response:
    """Returns an error response in Docker's JSON format. The error's ``code`` (``common.errors``) and its
    causes, if given, are added in headers.
    """
    response = json_response({"message": with_short_quotes(message)}, status)
    if code:
        response.headers[ERROR_HEADER] = code
    if causes:
        response.headers[CAUSES_HEADER] = encode_causes(causes)
    return response


def flag(request: web.Request, name: str) -> bool:
    """Returns the boolean query parameter ``name``, parsed as Docker does. An absent parameter is false."""
    return request.query.get(name, "").strip().lower() not in ("", "0", "no", "false", "none")


def version_of(request: web.Request) -> int:
    """Returns the query parameter ``version``: the version of the object that an update is based on. Raises
    InvalidArgument if it is missing or invalid.
    """
    text = request.query.get("version", "")
    # Eighteen digits fit into the integer that carries it to the manager.
    if not is_number(text) or len(text) > 18:
        raise InvalidArgument(f"invalid version number '{text}'" if text else "the object's version is missing")
    return int(text)
