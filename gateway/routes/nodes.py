"""The endpoints ``/nodes``, which list, inspect, update and remove the swarm's nodes."""

from aiohttp import web

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response, version_of
from pyswarm.gateway.docker_json import filters, views
from pyswarm.gateway.docker_json.certificates import ShownCertificates
from pyswarm.gateway.docker_json.fields import decode_json
from pyswarm.gateway.docker_json.specs import node_spec
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


async def listing(request: web.Request) -> web.Response:
    """Lists the nodes that match the query's ``filters``."""
    wanted = filters.parse(request.query.get("filters"), filters.NODES)
    control = await request.app[BACKEND].reader(request)
    certificates = ShownCertificates(await control.get_cluster())
    nodes = await control.list_nodes(wanted)
    return json_response([views.node(node, certificates.of_node(node)) for node in nodes])


async def inspect(request: web.Request) -> web.Response:
    """Shows a node."""
    control = await request.app[BACKEND].control()
    node = await control.get_node(request.match_info["ref"])
    certificates = ShownCertificates(await control.get_cluster())
    return json_response(views.node(node, certificates.of_node(node)))


async def update(request: web.Request) -> web.Response:
    """Changes a node's spec, such as its availability, labels or role."""
    control = await request.app[BACKEND].control()
    ref, version = request.match_info["ref"], version_of(request)
    spec = node_spec(decode_json(await request.read()), (await control.get_node(ref)).spec)
    asked = pb.UpdateRequest(ref=ref, version=version, spec=encode_spec(spec))
    await control.call(calls.UPDATE_NODE, asked)
    return web.Response()


async def remove(request: web.Request) -> web.Response:
    """Removes a node from the cluster; its certificate is refused from then on."""
    control = await request.app[BACKEND].control()
    asked = pb.RemoveRequest(ref=request.match_info["ref"], force=flag(request, "force"))
    reply = await control.call(calls.REMOVE_NODE, asked)
    return json_response({"Warnings": list(reply.warnings)}) if reply.warnings else web.Response()


ROUTES = (
    Route("GET", "/nodes", listing, "viewer"),
    Route("GET", "/nodes/{ref}", inspect, "viewer"),
    Route("DELETE", "/nodes/{ref}", remove),
    Route("POST", "/nodes/{ref}/update", update),
)
