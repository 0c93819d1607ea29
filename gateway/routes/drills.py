"""The endpoints of restore drills. ``common/types/drill.py`` declares the request and the plan."""

from typing import Any

import msgspec
from aiohttp import web

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.services.drill_summary import drill_summary
from pyswarm.common.services.rehearsal_verdict import update_command, verdict
from pyswarm.common.types.drill import DrillRequest, DrillResult
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


async def drill(request: web.Request) -> web.Response:
    """Starts a drill of a project, and returns its plan. With ``plan`` in the query, nothing is started. With
    ``all``, the services with large data take part. With ``pull``, the drill rehearses the known newer images.
    """
    options = encode_spec(DrillRequest(includes_large=flag(request, "all"), is_rehearsal=flag(request, "pull")))
    call = calls.PLAN_DRILL if flag(request, "plan") else calls.DRILL_PROJECT
    control = await request.app[BACKEND].control()
    asked = pb.ProjectDataRequest(name=request.match_info["name"], options=options)
    return json_response(await control.fetch(call, asked))


async def listing(request: web.Request) -> web.Response:
    """Lists the last drill of each project."""
    control = await request.app[BACKEND].control()
    found = await control.fetch(calls.LIST_DRILLS, pb.ListDrillsRequest(stale=flag(request, "stale")))
    return json_response([_result_json(drills.id, drills.last) for drills in found])


async def last_rehearsal(request: web.Request) -> web.Response:
    """Returns a project's last rehearsal of an update."""
    control = await request.app[BACKEND].control()
    info = await control.fetch(calls.GET_REHEARSAL, pb.ProjectDataRequest(name=request.match_info["name"]))
    last = info.rehearsal
    return json_response(
        {
            **_result_json(last.id, last.result),
            "UpdateID": last.update_id,
            "IsCurrent": info.is_current,
            "Verdict": verdict(last),
            "Command": update_command(last, is_stack=info.is_stack) if last.result.outcome == "passed" else "",
        }
    )


def _result_json(project: str, last: DrillResult) -> dict[str, Any]:
    return {
        "Project": project,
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
    Route("GET", "/pyswarm/projects/{name}/rehearsal", last_rehearsal, "viewer"),
)
