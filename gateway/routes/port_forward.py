"""The endpoint that forwards a connection to a TCP port inside a task's container. Such connections take the same
way as those of ``docker exec``, and need the same rights.
"""

from aiohttp import web

from pyswarm.common.errors import InvalidArgument, Unavailable
from pyswarm.common.text import excerpt, is_number
from pyswarm.gateway import exec_attach
from pyswarm.gateway.auth.rights import may_use_engine
from pyswarm.gateway.backend import BACKEND, Route
from pyswarm.gateway.container_location import container_of
from pyswarm.gateway.users.user_containers import visible_task
from pyswarm.proto.enginedata import port_path


async def forward_port(request: web.Request) -> web.StreamResponse:
    """Turns the request's connection into a raw tunnel to the query's ``port`` inside a task's container. Without
    a port, only checks that the caller could connect.
    """
    port = request.query.get("port")
    if port is not None and not (is_number(port) and len(port) <= 5 and 0 < int(port) < 1 << 16):
        raise InvalidArgument(f'invalid port "{excerpt(port)}": it must be between 1 and 65535')
    # The node would take a body for data of the connection.
    if request.body_exists:
        raise InvalidArgument("the request to forward a port has no body")
    task, control = await visible_task(request), await request.app[BACKEND].control()
    if not may_use_engine(request):
        await control.create_exec(task.container_name)
    # The manager's link is used even for a task on this host, as only the agent can enter containers.
    link = await control.reach_engine(task.node_id)
    try:
        return await exec_attach.forward(
            request, link.removeprefix("unix://"), port_path(container_of(task), int(port or 0))
        )
    except (OSError, TimeoutError) as exc:
        raise Unavailable(f"the node of task {task.name} cannot be reached") from exc


ROUTES = (Route("POST", "/pyswarm/containers/{ref}/port-forward", forward_port, "operator"),)
