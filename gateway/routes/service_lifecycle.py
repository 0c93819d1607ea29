"""The endpoints that act on a service without changing its spec, which Docker's API does not have: stop, start,
promote, signal, pull, and the move of a task. One more endpoint plans a rebalancing of the swarm's tasks.
"""

from aiohttp import web

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt, is_number
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

_MAX_DIGITS = 9


async def stop(request: web.Request) -> web.Response:
    """Stops a service, and does not wait for its tasks to end. The query's ``t`` overrides the grace period, in
    seconds, unless the service is stopped already; 0 kills the tasks in either case.
    """
    timeout_s = _number(request, "t") if "t" in request.query else None
    control = await request.app[BACKEND].control()
    asked = pb.StopServiceRequest(ref=request.match_info["ref"], timeout_s=timeout_s)
    return json_response({"Warnings": list((await control.call(calls.STOP_SERVICE, asked)).warnings)})


async def start(request: web.Request) -> web.Response:
    """Starts a stopped service, and does not wait for its tasks."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.START_SERVICE, pb.StartServiceRequest(ref=request.match_info["ref"]))
    return json_response({"Warnings": list(reply.warnings)}) if reply.warnings else web.Response(status=204)


async def promote(request: web.Request) -> web.Response:
    """Lets a service's update go on from its canaries to all replicas, and does not wait for them. The query's
    ``force`` overrides the verdict on the canaries' requests.
    """
    asked = pb.PromoteServiceRequest(ref=request.match_info["ref"], force=flag(request, "force"))
    await (await request.app[BACKEND].control()).call(calls.PROMOTE_SERVICE, asked)
    return web.Response(status=204)


async def send_signal(request: web.Request) -> web.Response:
    """Sends the signal with the number ``signal`` to a service's containers."""
    asked = pb.SignalServiceRequest(ref=request.match_info["ref"], signal=_number(request, "signal"))
    await (await request.app[BACKEND].control()).call(calls.SIGNAL_SERVICE, asked)
    return web.Response(status=204)


async def pull(request: web.Request) -> web.Response:
    """Records the query's ``image``, the service's image pinned to a digest, so that a later ``compose up`` can
    deploy that digest. The service's tasks are not changed.
    """
    asked = pb.PullServiceRequest(ref=request.match_info["ref"], image=request.query.get("image", ""))
    await (await request.app[BACKEND].control()).call(calls.PULL_SERVICE, asked)
    return web.Response(status=204)


async def plan_rebalance(request: web.Request) -> web.Response:
    """Returns the moves of tasks that would spread them evenly over the nodes, without moving anything."""
    control = await request.app[BACKEND].control()
    return json_response(await control.fetch(calls.PLAN_REBALANCE, pb.Empty()))


async def move(request: web.Request) -> web.Response:
    """Starts to move the service's replica with the number in the query's ``slot`` to the query's ``node``, and
    returns the ID of the new task.
    """
    slot, node = _number(request, "slot"), request.query.get("node", "")
    asked = pb.MoveTaskRequest(ref=request.match_info["ref"], slot=slot, node=node)
    control = await request.app[BACKEND].control()
    task = await control.fetch(calls.MOVE_TASK, asked)
    return json_response({"ID": task.id})


def _number(request: web.Request, name: str) -> int:
    text = request.query.get(name, "")
    if not is_number(text) or len(text) > _MAX_DIGITS:
        raise InvalidArgument(f"invalid {name} '{excerpt(text)}': it must have up to {_MAX_DIGITS} digits")
    return int(text)


ROUTES = (
    Route("POST", "/pyswarm/services/{ref}/stop", stop, "operator"),
    Route("POST", "/pyswarm/services/{ref}/start", start, "operator"),
    Route("POST", "/pyswarm/services/{ref}/promote", promote, "operator"),
    Route("POST", "/pyswarm/services/{ref}/signal", send_signal, "operator"),
    Route("POST", "/pyswarm/services/{ref}/pull", pull, "operator"),
    Route("POST", "/pyswarm/services/{ref}/move", move),
    Route("GET", "/pyswarm/rebalance", plan_rebalance),
)
