"""The endpoints for ``docker exec``, ``inspect``, ``logs``, ``cp`` and the like, which on a manager also reach the
containers of services on other hosts.

This host's engine is asked first. If it has no such container, a task of the cluster may have it. The request then
goes to the engine of that node, by way of the manager. Requests to start, stop or remove a container stay on this
host, as the cluster starts, stops and removes its tasks' containers itself.

For viewers and operators, ``user_containers`` serves inspect and stats instead, and for operators also exec. Their
other requests for a container's engine are refused.
"""

import signal
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any
from urllib.parse import quote

import msgspec
from aiohttp import web

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import SERVICE_NAME_LABEL
from pyswarm.common.docker.ownership import task_of_container
from pyswarm.common.errors import InvalidArgument, Unavailable
from pyswarm.common.runtime.recent import remember
from pyswarm.gateway.auth.rights import may_use_engine
from pyswarm.gateway.backend import ASKED, BACKEND, Route, json_response
from pyswarm.gateway.container_location import EXEC_CREATE_TIMEOUT_S, locate
from pyswarm.gateway.docker_json.container_networks import with_cluster_ids, with_engine_ids
from pyswarm.gateway.engine import EngineErrorResponse
from pyswarm.gateway.users import user_containers
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

#: How many exec instances on other hosts are remembered; the oldest are forgotten first.
_MAX_EXECS = 10_000
#: The timeout for inspecting a container before its start. A busy engine answers late, and the start itself has no
#: timeout.
_INSPECT_TIMEOUT_S = 120.0

_Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


async def listing(request: web.Request) -> web.StreamResponse:
    """Lists the containers of this host. Their overlay networks are shown with the swarm's network IDs, and not
    with those of the engine's local bridges.
    """
    backend = request.app[BACKEND]
    engine, path = (await backend.node.info()).engine, ""
    given = request.query.get("filters", "")
    if (translated := await with_engine_ids(backend, engine, given)) != given:
        path = f"/containers/json?{request.rel_url.update_query(filters=translated).raw_query_string}"
    return await backend.engine.forward(
        request, engine, path=path, rewrite=partial(with_cluster_ids, backend, engine)
    )


async def enter(request: web.Request) -> web.StreamResponse:
    """Forwards a request about a container to the engine that has it: this host's engine or, on a manager, the
    engine of the node that runs the container's task.
    """
    backend, ref = request.app[BACKEND], request.match_info["ref"]
    info = await backend.node.info()

    def rewrite(engine: str) -> Callable[[bytes], Awaitable[bytes]] | None:
        return partial(with_cluster_ids, backend, engine) if request.path.endswith("/json") else None

    try:
        if info.is_manager and request.method == "PUT":
            # An upload is read only once, so the engine is asked first whether it has the container.
            await backend.engine.get_json(info.engine, f"/containers/{quote(ref, safe='')}/json")
            return await backend.engine.forward(request, info.engine)
        return await backend.engine.forward(
            request, info.engine, try_other_nodes=info.is_manager, rewrite=rewrite(info.engine)
        )
    except EngineErrorResponse as exc:
        location = await locate(backend, info, ref) if exc.http_status == 404 else None
        if location is None:
            raise
    action = request.raw_path.partition("/containers/")[2].partition("/")[2]
    path = f"/containers/{location.container}/{action}"
    return await backend.engine.forward(request, location.engine, path=path, rewrite=rewrite(location.engine))


async def start(request: web.Request) -> web.StreamResponse:
    """Forwards a request to start or restart a container to this host's engine.

    While this node is in a swarm, refuses the stopped container of a task: beside that task's replacement, it
    would be a second writer of their volumes.
    """
    backend, ref = request.app[BACKEND], request.match_info["ref"]
    info = await backend.node.info()
    if info.local_state != "inactive":
        path = f"/containers/{quote(ref, safe='')}/json"
        _require_no_stopped_task(
            await backend.engine.ask_json(info.engine, "GET", path, timeout_s=_INSPECT_TIMEOUT_S)
        )
    return await backend.forward(request)


def _require_no_stopped_task(container: Any) -> None:
    name, labels = container["Name"].lstrip("/"), container["Config"].get("Labels") or {}
    if task_of_container(name, labels) and not container["State"]["Running"]:
        service = labels[SERVICE_NAME_LABEL]
        raise EngineErrorResponse(
            409,
            f"cannot start container {name}: the swarm replaces the stopped containers of service {service}, and "
            f"two must not write to its volumes; {quoted_command('pyswarm service ps', service)} on a manager "
            "shows its tasks",
        )


async def create_exec(request: web.Request) -> web.StreamResponse:
    """Creates an exec instance in a container on this host or, on a manager, on any node. The node of a remote
    instance is remembered for the requests that follow.
    """
    backend, ref = request.app[BACKEND], request.match_info["ref"]
    body = await request.read()
    info = await backend.node.info()
    try:
        return await backend.engine.forward(request, info.engine, body, try_other_nodes=info.is_manager)
    except EngineErrorResponse:
        location = await locate(backend, info, ref)
        if location is None:
            raise
    path = f"/containers/{location.container}/exec"
    try:
        created = await backend.engine.ask_json(
            location.engine, "POST", path, msgspec.Raw(body), api=request[ASKED], timeout_s=EXEC_CREATE_TIMEOUT_S
        )
    except Unavailable as exc:
        raise Unavailable(f"the engine that has container {ref} does not answer") from exc
    remember(backend.execs_elsewhere, str(created["Id"]), location.task.node_id, _MAX_EXECS)
    return json_response(created, 201)


async def with_exec(request: web.Request) -> web.StreamResponse:
    """Forwards a request to start, resize or inspect an exec instance to the engine that has the instance."""
    backend = request.app[BACKEND]
    node_id = backend.execs_elsewhere.get(request.match_info["id"])
    if node_id is None:
        return await backend.forward(request)
    control = await backend.control()
    return await backend.engine.forward(request, await control.reach_engine(node_id))


async def signal_exec(request: web.Request) -> web.StreamResponse:
    """Sends a signal to the process of an exec instance, for which Docker's API has no endpoint."""
    backend, exec_id = request.app[BACKEND], request.match_info["id"]
    name = request.query.get("signal", "").upper().removeprefix("SIG")
    if f"SIG{name}" not in signal.Signals.__members__:
        raise InvalidArgument(f"invalid signal: {name or 'it is missing'}")
    info = await backend.node.info()
    if may_use_engine(request):
        node_id = backend.execs_elsewhere.get(exec_id, info.node_id)
    else:
        node_id = user_containers.node_of_exec(request)
    control = await backend.control(info)
    asked = pb.SignalExecRequest(node_id=node_id, exec_id=exec_id, signal=signal.Signals[f"SIG{name}"])
    await control.call(calls.SIGNAL_EXEC, asked)
    return web.Response(status=204)


def _by_role(for_admins: _Handler, for_others: _Handler) -> _Handler:
    async def handle(request: web.Request) -> web.StreamResponse:
        return await (for_admins if may_use_engine(request) else for_others)(request)

    return handle


_with_exec = _by_role(with_exec, user_containers.with_exec)

ROUTES = (
    Route("GET", "/containers/json", listing),
    Route("POST", "/pyswarm/exec/{id}/kill", signal_exec, "operator"),
    Route("POST", "/containers/{ref}/exec", _by_role(create_exec, user_containers.create_exec), "operator"),
    Route("POST", "/exec/{id}/start", _with_exec, "operator"),
    Route("POST", "/exec/{id}/resize", _with_exec, "operator"),
    Route("GET", "/exec/{id}/json", _with_exec, "operator"),
    Route("GET", "/containers/{ref}/json", _by_role(enter, user_containers.inspect), "viewer"),
    Route("GET", "/containers/{ref}/stats", _by_role(enter, user_containers.stats), "viewer"),
    *(Route("GET", f"/containers/{{ref}}/{what}", enter) for what in ("top", "logs", "changes")),
    *(Route(method, "/containers/{ref}/archive", enter) for method in ("HEAD", "GET", "PUT")),
    Route("GET", "/containers/{ref}/export", enter),
    *(Route("POST", f"/containers/{{ref}}/{what}", enter) for what in ("attach", "resize")),
    *(Route("POST", f"/containers/{{ref}}/{what}", start) for what in ("start", "restart")),
)
