"""``/pyswarm/status``: what is broken in the swarm."""

import msgspec
from aiohttp import web

from pyswarm.common.types.status import SwarmStatus
from pyswarm.gateway.backend import BACKEND, Route, json_response
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


async def swarm_status(request: web.Request) -> web.Response:
    """Returns the problems with their causes and remedies, also without a leader."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.GET_STATUS, pb.Empty())
    return json_response(msgspec.msgpack.decode(reply.object, type=SwarmStatus))


ROUTES = (Route("GET", "/pyswarm/status", swarm_status, "viewer"),)
