"""Builds the gateway's HTTP application. It routes requests regardless of their API version prefix, adds Docker's
headers to every response, and turns errors into JSON.
"""

from collections.abc import Awaitable, Callable

from aiohttp import web

from pyswarm.common.causes import ErrorCause
from pyswarm.common.docker.raw_errors import SERVER
from pyswarm.common.errors import Leaderless, PermissionDenied, PyswarmError, causes_of
from pyswarm.common.runtime.http_runner import HttpLimits, HttpRunner
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.quotas import CONNECTIONS, EVENT_WATCHERS, REQUESTS, Quota
from pyswarm.common.security.origin import ORIGIN
from pyswarm.gateway import versions
from pyswarm.gateway.auth.rights import USER, RoleRefused, require_role
from pyswarm.gateway.backend import ASKED, BACKEND, OFFERED, Backend, error_response
from pyswarm.gateway.docker_json.task_cache import TaskCache
from pyswarm.gateway.header_limit import HeaderLimitConnection
from pyswarm.gateway.routes import (
    backup,
    backup_stores,
    baselines,
    cluster_volumes,
    containers,
    drills,
    events,
    extensions,
    foreign,
    images,
    logs,
    monitoring,
    network_connect,
    network_prune,
    networks,
    nodes,
    notify,
    operations,
    port_forward,
    project_data,
    projects,
    registries,
    secrets_configs,
    service_lifecycle,
    services,
    stacks,
    swarm,
    system,
    takeover,
    trash,
    users,
    volume_backups,
    volumes,
    zones,
)
from pyswarm.gateway.users import user_containers
from pyswarm.gateway.users.refusals import audit_refusal

log = get_logger("gateway")

_MAX_BODY_BYTES = 4 * 1024 * 1024
#: The first path elements that the engine serves. Any other path without a route gets a 404.
_ENGINE_PATHS = frozenset(
    {
        "auth", "build", "commit", "containers", "distribution", "events", "exec", "grpc", "images", "info",
        "networks", "plugins", "session", "system", "volumes",
    }
)  # fmt: skip
#: Clients request these paths to choose the API version that they use from then on.
_NEGOTIATING = ("/_ping", "/version")
#: The HTTP server's limits. Its connection limit exceeds the quotas of TCP connections and of requests together,
#: so that a client over a quota still gets an error that names the quota. The idle timeout is long because clients
#: keep their connection while they build an image or prompt their user.
HTTP_LIMITS = HttpLimits(
    CONNECTIONS.total + REQUESTS.total + 100, request_timeout_s=60.0, idle_timeout_s=3600.0, has_streams=True
)
_HEADERS = {
    "Docker-Experimental": "false",
    "Ostype": "linux",
    "Server": SERVER,
}

#: The modules with the endpoints that the gateway serves itself.
ROUTES = (
    system,
    swarm,
    backup,
    backup_stores,
    baselines,
    projects,
    nodes,
    service_lifecycle,
    services,
    logs,
    events,
    networks,
    network_connect,
    containers,
    port_forward,
    network_prune,
    secrets_configs,
    extensions,
    foreign,
    monitoring,
    takeover,
    stacks,
    volume_backups,
    volumes,
    cluster_volumes,
    trash,
    zones,
    operations,
    images,
    users,
    project_data,
    drills,
    notify,
    registries,
)

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


def make_app(backend: Backend) -> web.Application:
    """Creates the aiohttp application for Docker's API. Its handlers reach the daemon, the manager and the Docker
    Engine through ``backend``.
    """
    app = web.Application(middlewares=[_errors], client_max_size=_MAX_BODY_BYTES)
    app[BACKEND] = backend
    app[user_containers.EXECS] = {}
    app[events.WATCHERS] = Quota(EVENT_WATCHERS)
    app[services.TASK_CACHE] = TaskCache(backend.clock)
    app.on_response_prepare.append(_headers)
    app.on_shutdown.append(_stop)
    app.router.add_route("*", "/{tail:.*}", _Router().answer)
    return app


def make_runner(app: web.Application, shutdown_s: float) -> web.AppRunner:
    """Creates the aiohttp runner that serves the application. A handler is cancelled when its client disconnects,
    and request bodies are not decompressed.
    """
    return HttpRunner(
        app,
        HTTP_LIMITS,
        HeaderLimitConnection,
        handler_cancellation=True,
        shutdown_timeout=shutdown_s,
        auto_decompress=False,
    )


async def _headers(request: web.Request, response: web.StreamResponse) -> None:
    response.headers.update(_HEADERS)
    response.headers["Api-Version"] = versions.shown(request.get(OFFERED, versions.COMMON_API))


@web.middleware
async def _errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Runs a handler, and turns its exceptions into JSON error responses in Docker's format."""
    try:
        return await handler(request)
    except Leaderless as exc:
        # The cause may be known to this host's daemon, with a hint about what to do.
        node_info = await request.app[BACKEND].node.info()
        text = f"{exc} On this host: {node_info.error}." if node_info.error else str(exc)
        return error_response(exc.http_status, text, exc.code)
    except PyswarmError as exc:
        return error_response(exc.http_status, str(exc), exc.code, causes_of(exc))
    except web.HTTPNotFound:
        return error_response(404, "page not found", causes=[ErrorCause.UNKNOWN_ROUTE])
    except web.HTTPException as exc:
        return error_response(exc.status, exc.text or exc.reason)
    except (ConnectionError, TimeoutError) as exc:
        return error_response(503, f"the request could not be completed: {str(exc) or type(exc).__name__}")
    except Exception as exc:
        # The last resort: the error is logged, and users only see its type.
        log.exception("request failed", method=request.method, path=request.path)
        return error_response(500, f"internal error: {type(exc).__name__}; see the log of pyswarmd")


async def _stop(app: web.Application) -> None:
    await app[BACKEND].stop()


class _Router:
    """Authenticates each request and passes it to the handler of its path, ignoring the API version prefix. A
    request without a handler goes to the Docker Engine if its path is one of the engine's, and otherwise gets a
    404.
    """

    def __init__(self) -> None:
        self._requests = Quota(REQUESTS)
        self._routes = web.UrlDispatcher()
        self._roles = {
            self._routes.add_route(route.method, route.path, route.handler): route.role
            for routes in ROUTES
            for route in routes.ROUTES
        }

    async def answer(self, request: web.Request) -> web.StreamResponse:
        """Identifies the sender of a request, and answers it. The request is refused if too many are in progress,
        as each may hold megabytes of memory.
        """
        backend = request.app[BACKEND]
        origin = backend.callers.origin_of(request)
        ORIGIN.set(origin)
        with self._requests.slot(origin):
            if origin.certificate:
                return await self._as_user(request, backend)
            return await self._routed(request, backend)

    async def _as_user(self, request: web.Request, backend: Backend) -> web.StreamResponse:
        """Answers a request that comes with the certificate of one of the swarm's users. If the certificate is
        revoked or the user's role is too low, adds the refusal to the audit trail. Aborts the request if the user
        loses rights while it runs.
        """
        try:
            user = request[USER] = await backend.caller()
        except PermissionDenied:
            await audit_refusal(request)
            raise
        if request.transport is None:
            raise ConnectionResetError("the client is gone")
        try:
            with backend.revocations.watching(user, request.transport):
                return await self._routed(request, backend)
        except RoleRefused:
            await audit_refusal(request)
            raise

    async def _routed(self, request: web.Request, backend: Backend) -> web.StreamResponse:
        """Checks the request's API version and the caller's role, and calls the path's handler. Without a handler,
        forwards the request to the Docker Engine, or answers 404 if the path is none of the engine's.
        """
        asked, path = versions.split(request.rel_url.raw_path)
        offered = request[OFFERED] = (await backend.spoken(current=path in _NEGOTIATING)).offered
        if refusal := versions.refusal(asked or offered, offered):
            return error_response(400, refusal)
        request[ASKED] = asked or offered
        plain = request.clone(rel_url=request.rel_url.with_path(path, encoded=True)) if asked else request
        found = await self._routes.resolve(plain)
        if found.http_exception is None:
            require_role(request, self._roles[found.route])
            request.match_info.update(found)
            return await found.handler(request)
        # Anything that the cluster does not serve goes to the engine.
        if path.split("/")[1] not in _ENGINE_PATHS:
            return error_response(404, "page not found", causes=[ErrorCause.UNKNOWN_ROUTE])
        return await backend.forward(request)
