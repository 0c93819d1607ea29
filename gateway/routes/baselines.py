"""The endpoints with which ``compose up`` sends the edits in a project's directory to the volume that holds its
copy.

A volume's baseline is the list of files that were last sent to it. Request bodies are such lists in a binary
encoding.
"""

import msgspec
from aiohttp import web

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import is_number
from pyswarm.common.types.operation import Operation
from pyswarm.gateway.backend import BACKEND, Route, json_response
from pyswarm.gateway.routes.operations import operation_json
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


async def _asked(request: web.Request) -> pb.BaselineRequest:
    version = request.query.get("version", "0")
    if not is_number(version) or len(version) > 20 or int(version) >= 2**64:
        raise InvalidArgument("invalid version of the baseline")
    return pb.BaselineRequest(name=request.match_info["name"], version=int(version), content=await request.read())


async def inspect(request: web.Request) -> web.Response:
    """Returns the baseline of the named volume: the list of the files that ``compose up`` last sent to it from a
    project's directory.
    """
    control = await request.app[BACKEND].control()
    return json_response(await control.fetch(calls.GET_BASELINE, await _asked(request)))


async def compare(request: web.Request) -> web.Response:
    """Returns how the files in a volume differ from the expected files, which the request's body lists."""
    reply = await (await request.app[BACKEND].control()).call(calls.COMPARE_FILES, await _asked(request))
    return json_response(msgspec.to_builtins({"Differences": reply.object}))


async def record(request: web.Request) -> web.Response:
    """Replaces a volume's baseline with the request's body. The query's ``version`` must be that of the present
    baseline.
    """
    await (await request.app[BACKEND].control()).call(calls.RECORD_VOLUME, await _asked(request))
    return web.Response(status=204)


async def sync(request: web.Request) -> web.Response:
    """Starts a background operation that writes the files edited in a project's directory to their volume, and
    replaces the volume's baseline. Returns the operation, to which the client then uploads the files as an
    archive.
    """
    reply = await (await request.app[BACKEND].control()).call(calls.SYNC_VOLUME, await _asked(request))
    operation = msgspec.msgpack.decode(reply.operation, type=Operation)
    return json_response({**operation_json(operation), "NodeID": reply.node_id})


ROUTES = (
    Route("GET", "/pyswarm/volumes/{name}/baseline", inspect, "operator"),
    Route("POST", "/pyswarm/volumes/{name}/baseline", record, "operator"),
    Route("POST", "/pyswarm/volumes/{name}/compare", compare, "operator"),
    Route("POST", "/pyswarm/volumes/{name}/sync", sync, "operator"),
)
