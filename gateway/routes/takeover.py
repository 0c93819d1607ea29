"""The endpoints with which a client hands over the services and logs of a Docker Swarm."""

from typing import Any

import msgspec
from aiohttp import web

from pyswarm.common.security.registry_auth import AUTH_HEADER
from pyswarm.common.types import Object
from pyswarm.common.types.takeover import FormerService, ServiceStart
from pyswarm.gateway.backend import BACKEND, Route, json_response
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.gateway.docker_json.specs import read_service, to_service_spec
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class _Adoption(Object, frozen=True):
    """The body of a request to prepare or start a service of Docker Swarm."""

    #: The service's spec in Docker's JSON.
    spec: Any = None
    start: ServiceStart | None = None
    virtual_ips: dict[str, str] = {}


class _FormerLogs(Object, frozen=True):
    """The body of a request to save logs. ``stacks`` has the stack of each container, by the container's ID."""

    stacks: dict[str, str] = {}


async def adopt(request: web.Request) -> web.Response:
    """Prepares the service with the body's ``Spec`` and ``VirtualIPs``, and the ID in the path. With ``Start``,
    starts the service instead.
    """
    control = await request.app[BACKEND].control()
    given = convert(decode_json(await request.read()), _Adoption, "service of Docker Swarm")
    sent = read_service(given.spec)
    former = FormerService(
        id=request.match_info["id"], spec=to_service_spec(sent), start=given.start, virtual_ips=given.virtual_ips
    )
    auth = request.headers.get(AUTH_HEADER, "")
    asked = pb.AdoptServiceRequest(service=msgspec.msgpack.encode(former), registry_auth=auth)
    reply = await control.call(calls.ADOPT_SERVICE, asked)
    return json_response({"Warnings": [*sent.warnings, *reply.warnings]})


async def save_logs(request: web.Request) -> web.Response:
    """Saves the logs of the containers of Docker Swarm on this host whose IDs are the keys of ``Stacks``."""
    stacks = convert(decode_json(await request.read()), _FormerLogs, "stacks of containers").stacks
    return json_response({"Failures": await request.app[BACKEND].node.save_former_logs(stacks)})


ROUTES = (
    Route("POST", "/pyswarm/move-in/services/{id}", adopt),
    Route("POST", "/pyswarm/move-in/logs", save_logs),
)
