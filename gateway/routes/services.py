"""The endpoints ``/services`` and ``/tasks`` of Docker's API."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress

from aiohttp import web

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.security.registry_auth import AUTH_HEADER
from pyswarm.common.text import excerpt
from pyswarm.common.types import Network, Service, ServiceSpec, ServiceStatus
from pyswarm.common.types.status import ServiceReplicas
from pyswarm.gateway.backend import ASKED, BACKEND, Route, flag, json_response, version_of
from pyswarm.gateway.docker_json import filters
from pyswarm.gateway.docker_json import service_views as views
from pyswarm.gateway.docker_json.bridge_ids import on_engine_networks
from pyswarm.gateway.docker_json.docker_fields import EXTRAS
from pyswarm.gateway.docker_json.fields import decode_json
from pyswarm.gateway.docker_json.image_requests import is_from_file, names_image
from pyswarm.gateway.docker_json.kept_options import completed_spec, known_api, with_fixed_addresses
from pyswarm.gateway.docker_json.specs import needs_present, read_service, to_service_spec
from pyswarm.gateway.docker_json.task_cache import TaskCache
from pyswarm.gateway.docker_json.views import Json
from pyswarm.proto.control import calls
from pyswarm.proto.control.base_client import Filters
from pyswarm.proto.control.client import ControlClient
from pyswarm.proto.v1 import control_pb2 as pb

#: The first version of Docker's API with a service's networks in its task template.
_TEMPLATE_API = (1, 25)
#: How many objects are converted before other requests get their turn: about 10 ms.
_OBJECTS_PER_TURN = 100
_CONTENT_TYPE = "application/json"

TASK_CACHE = web.AppKey("task_cache", TaskCache)

#: A list in consecutive parts, each with one or more objects in JSON, which commas separate.
Parts = AsyncGenerator[bytes, None]


async def _list_response(request: web.Request, parts: Parts) -> web.StreamResponse:
    """Sends all objects in ``parts`` as one JSON array, a part at a time, as all tasks of a large swarm would take
    up gigabytes.

    Only a response of several parts is chunked. If a later part cannot be fetched, the connection breaks off,
    which clients notice.
    """
    first = await anext(parts, b"")
    second = await anext(parts, None)
    if second is None:
        return web.Response(body=b"[" + first + b"]\n", content_type=_CONTENT_TYPE)
    response = web.StreamResponse(headers={"Content-Type": _CONTENT_TYPE})
    response.enable_chunked_encoding()
    await response.prepare(request)
    await response.write(b"[" + first + b"," + second)
    try:
        async for part in parts:
            await response.write(b"," + part)
    except Exception:
        # Otherwise the error's response would be written into the list, on a connection that stays open.
        if request.transport is not None:
            request.transport.close()
        raise
    await response.write_eof(b"]\n")
    return response


def _shown(request: web.Request, view: Json) -> Json:
    """Returns a service's JSON in the form that the request's API version expects."""
    return view if request[ASKED] >= _TEMPLATE_API else views.with_networks_beside(view)


async def _replicas(request: web.Request, control: ControlClient, wanted: Filters) -> dict[str, ServiceReplicas]:
    """Returns the replicas by service ID if the query has ``replicas``. A leader of the previous release refuses
    the request, and the result is then empty.
    """
    if flag(request, "replicas"):
        with suppress(InvalidArgument):
            return {found.service_id: found for found in await control.list_replicas(wanted)}
    return {}


async def listing(request: web.Request) -> web.Response:
    """Lists the services. With ``status`` in the query, each service has its numbers of running and desired
    tasks, and with ``replicas`` the states of its replicas.
    """
    wanted = filters.parse(request.query.get("filters"), filters.SERVICES)
    control = await request.app[BACKEND].reader(request)
    # In this order, a client that sees the replicas after a rollback also sees the rollback's status.
    replicas = await _replicas(request, control, wanted)
    services = await control.list_services(wanted)
    statuses = {}
    if flag(request, "status"):
        found = {status.service_id: status for status in await control.service_statuses(wanted)}
        # A service that was created between the two requests has no task yet.
        statuses = {s.id: views.service_status(found.get(s.id, ServiceStatus())) for s in services}
    shown = (views.service(s, statuses.get(s.id), replicas=replicas.get(s.id)) for s in services)
    return json_response([_shown(request, view) for view in shown])


async def create(request: web.Request) -> web.Response:
    """Creates a service."""
    backend = request.app[BACKEND]
    control = await backend.control()
    sent = read_service(decode_json(await request.read()))
    given, warnings = to_service_spec(sent), list(sent.warnings)

    async def store(spec: ServiceSpec) -> Service:
        asked = pb.CreateRequest(spec=encode_spec(spec), registry_auth=request.headers.get(AUTH_HEADER, ""))
        return await control.fetch(calls.CREATE_SERVICE, asked, warnings.append)

    service = await on_engine_networks(backend, given, store)
    return json_response({"ID": service.id, "Warnings": warnings or None, **_about_image(service)}, 201)


async def inspect(request: web.Request) -> web.Response:
    """Shows a service. ``insertDefaults`` in the query adds default values if it is true, and removes some if it
    is false. ``replicas`` adds the states of its replicas.
    """
    control = await request.app[BACKEND].control()
    service = await control.get_service(request.match_info["ref"])
    replicas = await _replicas(request, control, {"id": [service.id]})
    defaults = flag(request, "insertDefaults")
    view = views.service(service, defaults=defaults, replicas=replicas.get(service.id))
    if "insertDefaults" in request.query and not defaults:
        view = views.without_defaults(view, service.spec)
    return json_response(_shown(request, view))


async def update(request: web.Request) -> web.Response:
    """Replaces a service's spec, or rolls the service back to its previous spec."""
    backend = request.app[BACKEND]
    control = await backend.control()
    option = request.query.get("rollback", "")
    if option not in ("", "none", "previous"):
        raise InvalidArgument(f"unrecognized rollback option {excerpt(option)}")
    rollback = option == "previous"
    auth_from = request.query.get("registryAuthFrom", "")
    if auth_from not in ("", "spec", "previous-spec"):
        raise InvalidArgument(f"invalid registryAuthFrom '{excerpt(auth_from)}'")
    version = version_of(request)
    ref, sent = request.match_info["ref"], read_service(decode_json(await request.read()))
    # pyswarm's client sends this parameter with an update that may remove an option.
    knows_all_fields = "resolveImage" in request.query
    present = await control.get_service(ref) if rollback or not knows_all_fields or needs_present(sent) else None
    warnings = list(sent.warnings)
    if present is None or rollback or knows_all_fields:
        given = to_service_spec(sent, present.spec if present is not None else None)
    else:
        client_api = known_api(request.headers.get("User-Agent", ""), request[ASKED])
        given, about_kept = completed_spec(sent, present.spec, client_api)
        warnings += about_kept
        if present.endpoint.fixed_addresses:
            given = with_fixed_addresses(given, sent, present.spec, await control.list_networks())
    if rollback and present is not None and present.previous_spec is None:
        raise FailedPrecondition(f"service {present.spec.name} does not have a previous spec")
    resolve_image = not rollback and names_image(
        request, sent.value, given, present.spec if present is not None else None
    )

    async def store(spec: ServiceSpec) -> Service:
        asked = pb.UpdateRequest(
            ref=ref,
            version=version,
            spec=encode_spec(spec),
            rollback=rollback,
            registry_auth=request.headers.get(AUTH_HEADER, ""),
            registry_auth_from=auth_from,
            resolve_image=resolve_image,
            restart=flag(request, "restart"),
            is_from_file=is_from_file(sent.value),
        )
        return await control.fetch(calls.UPDATE_SERVICE, asked, warnings.append)

    service = await on_engine_networks(backend, given, store)
    return json_response({"Warnings": warnings or None, **_about_image(service)})


def _about_image(service: Service) -> Json:
    """Returns the response field that tells the client that the swarm itself copies the service's image between
    nodes, or an empty dict if it does not.
    """
    return {EXTRAS: {"ImageFromSwarm": True}} if service.spec.pyswarm.image_key else {}


async def remove(request: web.Request) -> web.Response:
    """Removes a service and its tasks."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.REMOVE_SERVICE, pb.RemoveRequest(ref=request.match_info["ref"]))
    return json_response({"Warnings": list(reply.warnings)}) if reply.warnings else web.Response()


async def tasks(request: web.Request) -> web.StreamResponse:
    """Lists tasks; the filter ``node`` accepts ``self`` for this node."""
    backend = request.app[BACKEND]
    wanted = filters.parse(request.query.get("filters"), filters.TASKS)
    info = await backend.node.info()
    control = await backend.reader(request, info)
    if "node" in wanted:
        wanted["node"] = [info.node_id if ref == "self" else ref for ref in wanted["node"]]
    async with aclosing(_task_parts(control, wanted, request.app[TASK_CACHE])) as parts:
        return await _list_response(request, parts)


async def _task_parts(control: ControlClient, wanted: Filters, cache: TaskCache) -> Parts:
    async with aclosing(control.encoded_tasks(wanted)) as pages:
        async for page in pages:
            convert = cache.converter(await _networks(control) if page else {})
            for start in range(0, len(page), _OBJECTS_PER_TURN):
                yield b",".join(map(convert, page[start : start + _OBJECTS_PER_TURN]))
                await asyncio.sleep(0)


async def task(request: web.Request) -> web.Response:
    """Shows a task."""
    control = await request.app[BACKEND].control()
    found = await control.get_task(request.match_info["ref"])
    return json_response(views.task(found, await _networks(control) if found.networks else {}))


async def _networks(control: ControlClient) -> dict[str, Network]:
    return {network.id: network for network in await control.list_networks()}


ROUTES = (
    Route("GET", "/services", listing, "viewer"),
    Route("POST", "/services/create", create, "operator"),
    Route("GET", "/services/{ref}", inspect, "viewer"),
    Route("POST", "/services/{ref}/update", update, "operator"),
    Route("DELETE", "/services/{ref}", remove, "operator"),
    Route("GET", "/tasks", tasks, "viewer"),
    Route("GET", "/tasks/{ref}", task, "viewer"),
)
