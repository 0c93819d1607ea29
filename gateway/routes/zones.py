"""The endpoints ``/pyswarm/zones``, for the DNS zones in which the swarm keeps the records of its domains."""

import msgspec
from aiohttp import web

from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class _NewZone(msgspec.Struct, rename="pascal"):
    name: str = ""
    provider: str = ""
    secret: str = ""
    server: str = ""


async def listing(request: web.Request) -> web.Response:
    """Lists the DNS zones that the swarm manages, each with the hosts that its records point to."""
    control = await request.app[BACKEND].control()
    asked = pb.ListDomainsRequest(stale=flag(request, "stale"))
    return json_response(await control.fetch(calls.LIST_ZONES, asked))


async def add(request: web.Request) -> web.Response:
    """Adds a DNS zone, or changes the settings of an existing zone, once its provider has answered. It does not
    wait until the zone's records are written.
    """
    zone = convert(decode_json(await request.read()), _NewZone, "zone")
    control = await request.app[BACKEND].control()
    await control.call(
        calls.ADD_ZONE,
        pb.AddZoneRequest(ref=zone.name, provider=zone.provider, secret=zone.secret, server=zone.server),
    )
    return web.Response(status=204)


async def remove(request: web.Request) -> web.Response:
    """Stops managing a DNS zone. Its records stay at the provider."""
    control = await request.app[BACKEND].control()
    await control.call(calls.REMOVE_ZONE, pb.RemoveRequest(ref=request.match_info["name"]))
    return web.Response(status=204)


ROUTES = (
    Route("GET", "/pyswarm/zones", listing, "viewer"),
    Route("POST", "/pyswarm/zones", add),
    Route("DELETE", "/pyswarm/zones/{name}", remove),
)
