"""The endpoints that ``compose up --move-in`` needs in order to take a project over from Docker Compose: a list of
the hosts' containers and networks that pyswarm did not create, and an admin's access to any node's engine and
firewall rules.

The engines of other nodes are reached over the connections that the manager relays, as ``docker exec`` does.
"""

import asyncio

import msgspec
from aiohttp import web
from msgspec.structs import replace

from pyswarm.common.docker.foreign import (
    ForeignContainer,
    ForeignHost,
    ForeignQuery,
    foreign_container,
    foreign_network,
)
from pyswarm.common.docker.ownership import COMPOSE_PROJECT_LABEL
from pyswarm.common.errors import Leaderless, OutcomeUnknown, PyswarmError
from pyswarm.common.nodes.control import NodeInfo
from pyswarm.common.services.host_ports import listening_against_mesh
from pyswarm.common.types import Node, User
from pyswarm.gateway.auth.rights import USER, RoleRefused, may_use_engine
from pyswarm.gateway.backend import BACKEND, Backend, Route, json_response
from pyswarm.gateway.container_location import engine_of
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

#: How many engines are asked at once.
_MAX_ASKED = 64


async def listing(request: web.Request) -> web.Response:
    """Returns, for each node, the containers and networks that pyswarm did not create. The request's body, a
    ``ForeignQuery``, selects the containers, for example by Compose project or volume. An operator gets no
    networks, and only the name, the state and a few other details of each container.
    """
    backend = request.app[BACKEND]
    query = convert(decode_json(await request.read()), ForeignQuery, "the query")
    is_admin = may_use_engine(request)
    if not is_admin:
        query = _permitted(query, request[USER])
    info = await backend.node.info()
    nodes = await (await backend.control(info)).list_nodes()
    limit = asyncio.Semaphore(_MAX_ASKED)

    async def ask(node: Node) -> ForeignHost:
        async with limit:
            host = await _contents(backend, info, node)
        containers = tuple(filter(query.selects, host.containers))
        if is_admin:
            listening = () if host.error else listening_against_mesh(node.description)
            return replace(host, containers=containers, listening=listening)
        return replace(
            host, containers=tuple(_redacted(container, query) for container in containers), networks=()
        )

    return json_response(msgspec.to_builtins(await asyncio.gather(*map(ask, nodes))))


def _permitted(query: ForeignQuery, user: User) -> ForeignQuery:
    """Returns an operator's query restricted to the volumes and paths that the operator's project could mount.
    Raises RoleRefused unless the query names a project that the user may deploy.
    """
    if not query.project or (user.stacks and query.project not in user.stacks):
        raise RoleRefused(f"user {user.name} may ask only for the containers of a stack that they may deploy")
    volumes = tuple(name for name in query.volumes if not user.stacks or name.startswith(f"{query.project}_"))
    return replace(query, volumes=volumes, paths=query.paths if "bind" in user.allowed else ())


def _redacted(container: ForeignContainer, query: ForeignQuery) -> ForeignContainer:
    """Returns a container with only what an operator may see: its name, its state, and the mounts that the query
    asks about. Labels other than the queried project's name are dropped, as they may hold passwords.
    """
    labels = {COMPOSE_PROJECT_LABEL: query.project} if container.project == query.project else {}
    return ForeignContainer("", container.name, container.state, labels=labels, mounts=query.shared_by(container))


async def _contents(backend: Backend, info: NodeInfo, node: Node) -> ForeignHost:
    """Returns the containers and networks on a node that pyswarm did not create, or the reason why they cannot be
    listed.
    """
    host = ForeignHost(node.id, node.display_name)
    if node.status.is_away and node.id != info.node_id:
        return replace(host, error="it is down")
    try:
        engine = await engine_of(backend, info, node.id)
        containers = await backend.engine.get_json(engine, "/containers/json?all=1")
        networks = await backend.engine.get_json(engine, "/networks")
        found = replace(
            host,
            containers=tuple(filter(None, map(foreign_container, containers))),
            networks=tuple(filter(None, map(foreign_network, networks))),
        )
        return msgspec.convert(msgspec.to_builtins(found), ForeignHost)
    except (Leaderless, OutcomeUnknown):
        raise  # An election says nothing about the host, and the client asks again.
    except PyswarmError as exc:
        return replace(host, error=str(exc))
    except (msgspec.MsgspecError, AttributeError, KeyError, TypeError):
        return replace(host, error="its response is invalid")


async def engine(request: web.Request) -> web.StreamResponse:
    """Forwards a request to the Docker Engine of the node whose ID is in the path."""
    backend = request.app[BACKEND]
    url = await engine_of(backend, await backend.node.info(), request.match_info["id"])
    return await backend.engine.forward(request, url, path=f"/{request.raw_path.partition('/engine/')[2]}")


async def iptables(request: web.Request) -> web.Response:
    """Returns the table ``filter`` of the node whose ID is in the path, as ``iptables -S`` prints it."""
    control = await request.app[BACKEND].control()
    rules = await control.call(calls.GET_HOST_RULES, pb.HostReportRequest(node=request.match_info["id"]))
    return json_response({"Rules": rules.listing.decode(errors="replace")})


ROUTES = (
    Route("POST", "/pyswarm/stacks/foreign", listing, "operator"),
    Route("GET", "/pyswarm/nodes/{id}/iptables", iptables),
    *(Route(method, "/pyswarm/nodes/{id}/engine/{path:.+}", engine) for method in ("GET", "POST", "DELETE")),
)
