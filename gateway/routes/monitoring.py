"""The endpoints for monitoring: the swarm's problems and timeline, plans for a lost host, resource usage,
metrics, the audit trail, and a host's part of a bug report.
"""

import asyncio

from aiohttp import web

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.nodes.host_report import collect_report
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.gateway.docker_json import filters
from pyswarm.gateway.docker_json.query_times import moment_of, nanoseconds
from pyswarm.gateway.streams.events import shown
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

_FILTERS = frozenset({"event", "from", "id", "manager", "name", "result", "type", "who"})


async def swarm_status(request: web.Request) -> web.Response:
    """Returns the swarm's problems with their causes and remedies. It also works without a leader."""
    control = await request.app[BACKEND].control()
    return json_response(await control.fetch(calls.GET_STATUS, pb.Empty()))


async def timeline(request: web.Request) -> web.Response:
    """Returns what has happened after the query's ``since``, in the swarm or to the service, stack or node
    ``name``.
    """
    asked = pb.TimelineRequest(name=request.query.get("name"), since_s=float(moment_of(request, "since") or 0))
    control = await request.app[BACKEND].control()
    return json_response(await control.fetch(calls.LIST_TIMELINE, asked))


async def host_loss(request: web.Request) -> web.Response:
    """Returns what the loss of each host would mean and how to recover from it, or only the plan for the query's
    ``node``.
    """
    control = await request.app[BACKEND].control()
    asked = pb.HostLossRequest(node=request.query.get("node"), consistent=flag(request, "consistent"))
    return json_response(await control.fetch(calls.PLAN_HOST_LOSS, asked))


async def usage(request: web.Request) -> web.Response:
    """Returns the current resource usage of each service and node."""
    control = await request.app[BACKEND].control()
    return json_response(await control.fetch(calls.GET_USAGE, pb.Empty()))


async def usage_history(request: web.Request) -> web.Response:
    """Returns the resource usage in the last hour of the ``service``, ``stack`` or ``node`` in the query."""
    control, query = await request.app[BACKEND].control(), request.query
    wanted = pb.UsageHistoryRequest(service=query.get("service"), stack=query.get("stack"), node=query.get("node"))
    return json_response(await control.fetch(calls.GET_USAGE_HISTORY, wanted))


async def metrics(request: web.Request) -> web.Response:
    """Returns the swarm's metrics for the objects that the requesting user may see, in Prometheus's text
    format.
    """
    # Imported here, as the library takes time and memory, and a gateway needs it only for this.
    from prometheus_client.exposition import CONTENT_TYPE_LATEST

    control = await request.app[BACKEND].control()
    reply = await control.call(calls.GET_METRICS, pb.Empty())
    return web.Response(body=reply.text, headers={"Content-Type": CONTENT_TYPE_LATEST})


async def audit(request: web.Request) -> web.Response:
    """Returns the audit trail, oldest first: the changes that were requested, including those that were
    refused.
    """
    wanted = filters.parse(request.query.get("filters"), _FILTERS)
    since, until = (nanoseconds(moment_of(request, name)) for name in ("since", "until"))
    if until and until < since:
        raise InvalidArgument("`since` time cannot be after `until` time")
    wanted |= {name: [str(time_ns)] for name, time_ns in (("since", since), ("until", until)) if time_ns}
    control = await request.app[BACKEND].control()
    lines = [shown(event) for event in await control.read_audit(wanted)]
    return web.Response(body=b"".join(lines), content_type="application/x-ndjson")


async def host_report(request: web.Request) -> web.Response:
    """Returns a host's diagnostic report for a bug report. The host is the query's ``node``, or else this host,
    which needs neither a leader nor a swarm.
    """
    backend = request.app[BACKEND]
    if node := request.query.get("node"):
        control = await backend.control()
        report = (await control.call(calls.GET_HOST_REPORT, pb.HostReportRequest(node=node))).report
    else:
        report = await asyncio.to_thread(collect_report, backend.run_dir)
    return json_response({"Report": report.decode(errors="replace")})


ROUTES = (
    Route("GET", "/pyswarm/status", swarm_status, "viewer"),
    Route("GET", "/pyswarm/timeline", timeline, "viewer"),
    Route("GET", "/pyswarm/host-loss", host_loss, "viewer"),
    Route("GET", "/pyswarm/usage", usage, "viewer"),
    Route("GET", "/pyswarm/usage/history", usage_history, "viewer"),
    Route("GET", "/pyswarm/metrics", metrics, "viewer"),
    Route("GET", "/pyswarm/audit", audit),
    Route("GET", "/pyswarm/support", host_report),
)
