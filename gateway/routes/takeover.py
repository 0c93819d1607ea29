"""The endpoints with which a client hands over the services and logs of a Docker Swarm."""

import msgspec
from aiohttp import web

from pyswarm.common.security.registry_auth import AUTH_HEADER
from pyswarm.common.types.takeover import FormerService, ServiceStart
from pyswarm.gateway.backend import BACKEND, Route, json_response
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.gateway.docker_json.specs import member, service_spec
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


async def adopt(request: web.Request) -> web.Response:
    """Prepares the service with the body's ``Spec`` and ``VirtualIPs``, and the ID in the path. With ``Start``,
    starts the service instead.
    """
    control = await request.app[BACKEND].control()
    raw = decode_json(await request.read())
    start = member(raw, "Start")
    former = FormerService(
        id=request.match_info["id"],
        spec=service_spec(member(raw, "Spec")),
        start=None if start is None else convert(start, ServiceStart, "start of a service"),
        virtual_ips=convert(member(raw, "VirtualIPs") or {}, dict[str, str], "virtual IPs of a service"),
    )
    auth = request.headers.get(AUTH_HEADER, "")
    asked = pb.AdoptServiceRequest(service=msgspec.msgpack.encode(former), registry_auth=auth)
    reply = await control.call(calls.ADOPT_SERVICE, asked)
    return json_response({"Warnings": list(reply.warnings)})


async def save_logs(request: web.Request) -> web.Response:
    """Saves the logs of the containers of Docker Swarm on this host whose IDs are the keys of ``Stacks``."""
    raw = decode_json(await request.read())
    stacks = convert(member(raw, "Stacks"), dict[str, str], "stacks of containers")
    return json_response({"Failures": await request.app[BACKEND].node.save_former_logs(stacks)})


ROUTES = (
    Route("POST", "/pyswarm/move-in/services/{id}", adopt),
    Route("POST", "/pyswarm/move-in/logs", save_logs),
)
