"""The failover of a volume to its standby."""

import msgspec
from aiohttp import web

from pyswarm.common.types.replication import FailoverPlan
from pyswarm.gateway.backend import BACKEND, Route, json_response
from pyswarm.gateway.routes.operations import operation_response
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


def _request(request: web.Request) -> pb.FailoverRequest:
    ref = f"{request.query.get('node', '')}/{request.match_info['name']}".removeprefix("/")
    return pb.FailoverRequest(ref=ref, token=request.query.get("token", ""))


async def plan(request: web.Request) -> web.Response:
    """Says what a failover would do, and how old the copies are."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.PLAN_FAILOVER, _request(request))
    return json_response(msgspec.to_builtins(msgspec.msgpack.decode(reply.object, type=FailoverPlan)))


async def fail_over(request: web.Request) -> web.Response:
    """Starts the failover. With a plan's ``token``, it is refused if the volume or its standby has moved since."""
    control = await request.app[BACKEND].control()
    return operation_response(await control.call(calls.FAILOVER_VOLUME, _request(request)))


ROUTES = (
    Route("GET", "/pyswarm/volumes/{name}/failover", plan, "operator"),
    Route("POST", "/pyswarm/volumes/{name}/failover", fail_over, "operator"),
)
