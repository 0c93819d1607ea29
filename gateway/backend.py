"""What all handlers work with: the backend, and small helpers."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any, Literal, NamedTuple, TypeVar

import msgspec
from aiohttp import web

from pyswarm.common.errors import ERROR_HEADER, InvalidArgument, PyswarmError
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
    """An endpoint; its path has no version prefix."""

    method: str
    path: str
    handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    #: The least role that a user needs.
    role: Literal["viewer", "operator", "admin"] = "admin"


class Backend:
    """Gives handlers access to the daemon, the manager and the engine."""

    def __init__(
        self, access: ClusterAccess, engine: EngineProxy, tasks: TaskGroupOwner, clock: Clock | None = None
    ) -> None:
        self._access = access
        self._tasks = tasks
        self._engine_url = ""
        self._endless: set[asyncio.Timeout] = set()
        self._stopping = False
        #: The nodes of the processes (``docker exec``) that were created in containers on other hosts, by id.
        self.execs_elsewhere: dict[str, str] = {}
        #: For each engine, the id of the cluster's network behind each of its networks; empty for its own.
        self.network_ids: dict[str, dict[str, str]] = {}
        self.engine = engine
        self.callers = Callers()
        #: Where this host serves the API to the swarm's users; 0: not at all.
        self.users_port = 0
        #: The daemon's directory of sockets and pid files.
        self.run_dir = ""
        self.clock = clock or SystemClock()
        self.revocations = Revocations(self.caller, tasks, self.clock)

    @property
    def node(self) -> NodeControl:
        """The daemon's control of this node."""
        return self._access.node

    async def control(self, info: NodeInfo | None = None) -> ControlClient:
        """The local manager; raises NotAManager."""
        return await self._access.control(info)

    async def caller(self) -> User:
        """The user of the present request. Raises PermissionDenied for a certificate that was revoked."""
        return await (await self.control()).caller()

    async def reader(self, request: web.Request, info: NodeInfo | None = None) -> ControlClient:
        """The local manager for a list. With ``stale`` in the query it answers even without a leader."""
        control = await self.control(info)
        return control.reading(stale=True) if flag(request, "stale") else control

    async def leave(self, force: bool) -> tuple[str, ...]:
        """Takes this node out of its cluster; returns warnings for the user."""
        try:
            return await self.node.leave(force)
        finally:
            self._access.forget()

    async def spoken(self, *, current: bool = False) -> ApiVersions:
        """The versions of Docker's API that this host's engine supports (see ``EngineProxy.spoken``)."""
        if not self._engine_url:
            try:
                # Asked once: a daemon uses only one engine, and this gateway ends with the daemon.
                self._engine_url = (await self.node.info()).engine
            except PyswarmError:
                return UNKNOWN
        return await self.engine.spoken(self._engine_url, current=current)

    async def forward(
        self, request: web.Request, body: bytes | None = None, *, endless: bool = False
    ) -> web.StreamResponse:
        """Lets the engine answer; ``endless``: the answer may go on until this gateway stops.

        Raises PermissionDenied for a user who may not use the engine.
        """
        require_engine_rights(request)
        info = await self.node.info()
        limit = self.until_stopped(None) if endless else None
        return await self.engine.forward(request, info.engine, body, limit)

    @asynccontextmanager
    async def until_stopped(self, timeout_s: float | None) -> AsyncIterator[None]:
        """Raises TimeoutError within an endless answer when this gateway stops, or after ``timeout_s``, so that
        the answer can be ended properly before its connection is closed."""
        async with asyncio.timeout(0 if self._stopping else timeout_s) as limit:
            self._endless.add(limit)
            try:
                yield
            finally:
                self._endless.discard(limit)

    async def stop(self) -> None:
        """Ends all endless answers."""
        self._stopping = True
        for limit in self._endless:
            limit.reschedule(asyncio.get_running_loop().time())

    async def to_the_end(self, coro: Coroutine[Any, Any, T], name: str) -> T:
        """Runs ``coro`` even if the client goes away meanwhile, as a join must not be left half done."""
        return await self._tasks.to_the_end(coro, name)


BACKEND = web.AppKey("backend", Backend)
#: The newest API version that the client was offered, and the one that its request uses.
OFFERED = web.RequestKey[Api]("offered", tuple)
ASKED = web.RequestKey[Api]("asked", tuple)

encode = msgspec.json.Encoder().encode


def json_response(value: Any, status: int = 200) -> web.Response:
    """A response in Docker's JSON, which ends in a newline."""
    return web.Response(body=encode(value) + b"\n", status=status, content_type="application/json")


def error_response(status: int, message: str, code: str = "") -> web.Response:
    """An error in Docker's form; its ``code`` (``common.errors``), if any, is added in a header."""
    response = json_response({"message": message}, status)
    if code:
        response.headers[ERROR_HEADER] = code
    return response


def flag(request: web.Request, name: str) -> bool:
    """A boolean of the query, parsed as Docker does."""
    return request.query.get(name, "").lower() not in ("", "0", "no", "false", "none")


def version_of(request: web.Request) -> int:
    """The ``version`` that every update must have in its query."""
    text = request.query.get("version", "")
    # Eighteen digits fit into the integer that carries it to the manager.
    if not is_number(text) or len(text) > 18:
        raise InvalidArgument(f"invalid version number '{text}'" if text else "the object's version is missing")
    return int(text)
