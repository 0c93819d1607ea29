"""``/pyswarm/domains``: the domains of services, and their certificates."""

import msgspec
from aiohttp import web

from pyswarm.common.types.domain_status import DomainStatus
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


async def listing(request: web.Request) -> web.Response:
    """Lists the domains with their state."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.LIST_DOMAINS, pb.ListDomainsRequest(stale=flag(request, "stale")))
    return json_response([msgspec.msgpack.decode(data, type=DomainStatus) for data in reply.objects])


async def root_certificate(request: web.Request) -> web.Response:
    """Returns the root certificate of the swarm's own CA for domains."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.GET_DOMAIN_CA, pb.Empty())
    return json_response({"Certificate": reply.certificate.decode()})


async def renew(request: web.Request) -> web.Response:
    """Has a name's certificate replaced now, and does not wait for that."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.RENEW_DOMAIN, pb.RenewDomainRequest(name=request.query.get("name", "")))
    return json_response({"Warnings": list(reply.warnings)})


ROUTES = (
    Route("GET", "/pyswarm/domains", listing, "viewer"),
    Route("GET", "/pyswarm/domains/ca", root_certificate, "viewer"),
    Route("POST", "/pyswarm/domains/renew", renew, "operator"),
)
