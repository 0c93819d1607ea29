"""``/pyswarm/support``: a host's part of the archive for a bug report."""

import asyncio

from aiohttp import web

from pyswarm.common.host_report import collect_report
from pyswarm.gateway.backend import BACKEND, Route, json_response
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


async def host_report(request: web.Request) -> web.Response:
    """Returns the report of ``node``. Without one it is this host's, which needs neither a leader nor a swarm."""
    backend = request.app[BACKEND]
    if node := request.query.get("node"):
        control = await backend.control()
        report = (await control.call(calls.GET_HOST_REPORT, pb.HostReportRequest(node=node))).report
    else:
        report = await asyncio.to_thread(collect_report, backend.run_dir)
    return json_response({"Report": report.decode(errors="replace")})


ROUTES = (Route("GET", "/pyswarm/support", host_report),)
