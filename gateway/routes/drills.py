"""The endpoints of restore drills. ``common/types/drill.py`` declares the request and the plan."""

from typing import Any

import msgspec
from aiohttp import web

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.services.drill_summary import drill_summary
from pyswarm.common.types.drill import DrillPlan, DrillRequest, ProjectDrills
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


async def drill(request: web.Request) -> web.Response:
    """Starts a drill of a project, and returns its plan. With ``plan`` in the query, nothing is started. With
    ``all``, the services with large data take part.
    """
    options = encode_spec(DrillRequest(includes_large=flag(request, "all")))
    call = calls.PLAN_DRILL if flag(request, "plan") else calls.DRILL_PROJECT
    control = await request.app[BACKEND].control()
    reply = await control.call(call, pb.ProjectDataRequest(name=request.match_info["name"], options=options))
    return json_response(msgspec.to_builtins(msgspec.msgpack.decode(reply.object, type=DrillPlan)))


async def listing(request: web.Request) -> web.Response:
    """Lists the last drill of each project."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.LIST_DRILLS, pb.ListDrillsRequest(stale=flag(request, "stale")))
    found = (msgspec.msgpack.decode(encoded, type=ProjectDrills) for encoded in reply.objects)
    return json_response([_last_drill_json(drills) for drills in found])


def _last_drill_json(drills: ProjectDrills) -> dict[str, Any]:
    last = drills.last
    return {
        "Project": drills.id,
        "At": msgspec.to_builtins(last.at),
        "Outcome": last.outcome,
        "Partial": last.is_partial,
        "Summary": drill_summary(last),
        "Level": last.report.level.value,
        "Error": last.report.error,
        "Plan": msgspec.to_builtins(last.plan),
        "Services": msgspec.to_builtins(last.report.services),
    }


ROUTES = (
    Route("POST", "/pyswarm/projects/{name}/drill", drill, "operator"),
    Route("GET", "/pyswarm/drills", listing, "viewer"),
)
