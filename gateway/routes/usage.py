"""``/pyswarm/usage`` and ``/pyswarm/metrics``: what services and nodes use, and their Prometheus metrics."""

import msgspec
from aiohttp import web
from prometheus_client.exposition import CONTENT_TYPE_LATEST

from pyswarm.common.types.usage import Usage, UsageHistory
from pyswarm.gateway.backend import BACKEND, Route, json_response
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


async def current(request: web.Request) -> web.Response:
    """Returns what each service and node uses now."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.GET_USAGE, pb.Empty())
    return json_response(msgspec.msgpack.decode(reply.object, type=Usage))


async def history(request: web.Request) -> web.Response:
    """Returns the last hour of a ``service``, a ``stack`` or a ``node``."""
    control, query = await request.app[BACKEND].control(), request.query
    wanted = pb.UsageHistoryRequest(service=query.get("service"), stack=query.get("stack"), node=query.get("node"))
    reply = await control.call(calls.GET_USAGE_HISTORY, wanted)
    return json_response(msgspec.msgpack.decode(reply.object, type=UsageHistory))


async def metrics(request: web.Request) -> web.Response:
    """Returns the metrics of what the caller may see, in Prometheus's text format."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.GET_METRICS, pb.Empty())
    return web.Response(body=reply.text, headers={"Content-Type": CONTENT_TYPE_LATEST})


ROUTES = (
    Route("GET", "/pyswarm/usage", current, "viewer"),
    Route("GET", "/pyswarm/usage/history", history, "viewer"),
    Route("GET", "/pyswarm/metrics", metrics, "viewer"),
)
