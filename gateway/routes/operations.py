"""The endpoints ``/pyswarm/operations``, for long operations on volumes, and the endpoints that start a volume's
move, or a node's drain or failover.
"""

from typing import Any

import msgspec
from aiohttp import web

from pyswarm.common.types.operation import Operation, OperationProgress, OperationStatus
from pyswarm.common.volumes.names import on_host
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


def operation_json(op: Operation, progress: OperationProgress | None = None) -> dict[str, Any]:
    """Returns a long-running operation on volumes, such as a backup or a move, and its progress as the API's
    JSON.
    """
    progress = progress or OperationProgress()
    return {
        "ID": op.id,
        "CreatedAt": msgspec.to_builtins(op.created_at),
        "UpdatedAt": msgspec.to_builtins(op.updated_at),
        "Kind": op.spec.kind,
        "Name": op.spec.name,
        "Labels": op.spec.labels,
        "IsForDeployment": op.spec.is_for_deployment,
        "State": op.state.value,
        "Causes": [cause.value for cause in op.causes],
        "Step": op.step,
        "Progress": {
            "DoneBytes": progress.done_bytes,
            "TotalBytes": progress.total_bytes,
            "BytesPerSecond": progress.bytes_per_second,
            "WaitsFor": progress.waits_for,
        },
        "Result": op.result,
        "Warnings": op.warnings,
        "Error": op.error,
    }


def _status_json(status: OperationStatus) -> dict[str, Any]:
    found = operation_json(status.operation, status.progress)
    return found if status.display_name in ("", found["Name"]) else found | {"DisplayName": status.display_name}


async def _listed(request: web.Request, ref: str) -> list[dict[str, Any]]:
    control = await request.app[BACKEND].control()
    found = await control.fetch(calls.LIST_OPERATIONS, pb.OperationRequest(ref=ref, stale=flag(request, "stale")))
    return [_status_json(status) for status in found]


async def listing(request: web.Request) -> web.Response:
    """Lists the long-running operations on volumes, such as backups and moves, the newest first."""
    return json_response(await _listed(request, ""))


async def inspect(request: web.Request) -> web.Response:
    """Shows one long-running operation on volumes, such as a backup or a move, with its progress."""
    return json_response((await _listed(request, request.match_info["ref"]))[0])


async def cancel(request: web.Request) -> web.Response:
    """Cancels an operation on volumes, and returns it. The operation ends only once the nodes have cleaned up."""
    control = await request.app[BACKEND].control()
    wanted = pb.OperationRequest(ref=request.match_info["ref"])
    return json_response(operation_json(await control.fetch(calls.CANCEL_OPERATION, wanted)))


async def move_volume(request: web.Request) -> web.Response:
    """Starts to move the named volume to the node in the query's ``to``, and returns the background operation that
    does so. The query's ``node`` selects the volume if several nodes have a volume of that name.
    """
    control = await request.app[BACKEND].control()
    ref = on_host(request.query.get("node", ""), request.match_info["name"])
    wanted = pb.MoveVolumeRequest(ref=ref, target=request.query.get("to", ""))
    return json_response(operation_json(await control.fetch(calls.MOVE_VOLUME, wanted)))


async def drain_node(request: web.Request) -> web.Response:
    """Starts an operation that moves a node's volumes to other nodes and then drains the node. Returns the
    operation.
    """
    control = await request.app[BACKEND].control()
    wanted = pb.OperationRequest(ref=request.match_info["ref"])
    return json_response(operation_json(await control.fetch(calls.DRAIN_NODE, wanted)))


async def fail_over_node(request: web.Request) -> web.Response:
    """Starts an operation that fails a lost node's services and volumes over to other nodes, and returns it. The
    query's ``token``, if given, identifies the failover plan that the user has confirmed; no failover is started
    if that plan has changed.
    """
    control = await request.app[BACKEND].control()
    wanted = pb.FailoverRequest(
        ref=request.match_info["ref"], token=request.query.get("token", ""), consistent=flag(request, "consistent")
    )
    return json_response(operation_json(await control.fetch(calls.FAILOVER_NODE, wanted)))


ROUTES = (
    Route("GET", "/pyswarm/operations", listing, "viewer"),
    Route("GET", "/pyswarm/operations/{ref}", inspect, "viewer"),
    Route("POST", "/pyswarm/operations/{ref}/cancel", cancel, "operator"),
    Route("POST", "/pyswarm/volumes/{name}/move", move_volume),
    Route("POST", "/pyswarm/nodes/{ref}/drain", drain_node),
    Route("POST", "/pyswarm/nodes/{ref}/failover", fail_over_node),
)
