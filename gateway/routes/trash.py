"""The endpoints for the trash, in which hosts keep deleted volumes."""

from aiohttp import web

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.types.undelete import UndeleteRequest
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.gateway.docker_json import filters
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.gateway.docker_json.volumes import trash_json
from pyswarm.proto.control import calls
from pyswarm.proto.control.base_client import filter_values
from pyswarm.proto.v1 import control_pb2 as pb


async def listing(request: web.Request) -> web.Response:
    """Lists the deleted volumes of all nodes that pass the query's ``filters``."""
    control = await request.app[BACKEND].control()
    wanted = filters.parse(request.query.get("filters"), filters.VOLUMES)
    warnings: list[str] = []
    asked = pb.VolumesRequest(filters=filter_values(wanted))
    entries = await control.fetch(calls.LIST_TRASH, asked, warnings.append)
    return json_response({"Entries": [trash_json(entry) for entry in entries], "Warnings": warnings})


def _removal(request: web.Request) -> pb.VolumesRequest:
    return pb.VolumesRequest(
        name=request.match_info["name"],
        node=request.query.get("node", ""),
        force=flag(request, "force"),
        all_nodes=flag(request, "all"),
    )


async def purge_entries(request: web.Request) -> web.Response:
    """Deletes the entries ``NAME``, or the entry ``NAME@ID``, from the trash of the only node that has any, of the
    query's ``node``, or with ``all`` of all nodes.
    """
    control = await request.app[BACKEND].control()
    await control.call(calls.PURGE_TRASH, _removal(request))
    return web.Response(status=204)


async def purge_volume(request: web.Request) -> web.Response:
    """Removes the named volume without keeping its data in the trash. The query is that of a removal."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.PURGE_VOLUME, _removal(request))
    return json_response({"Warnings": list(reply.warnings)})


async def undelete(request: web.Request) -> web.Response:
    """Brings the deleted volumes back that the body names."""
    wanted = convert(decode_json(await request.read()), UndeleteRequest, "the request")
    control = await request.app[BACKEND].control()
    asked = pb.UndeleteVolumesRequest(name=" ".join(wanted.volumes), options=encode_spec(wanted))
    return json_response(await control.fetch(calls.UNDELETE_VOLUMES, asked))


ROUTES = (
    Route("GET", "/pyswarm/trash", listing),
    Route("POST", "/pyswarm/trash/undelete", undelete),
    Route("DELETE", "/pyswarm/trash/{name}", purge_entries),
    Route("POST", "/pyswarm/volumes/{name}/purge", purge_volume),
)
