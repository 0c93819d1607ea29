"""The container endpoints for viewers and operators, who may use only the containers of the tasks that they can
see.

No container name or ID that such a user sends reaches an engine unchecked. A container is looked up through the
managers, and an exec instance among the instances that the same user created through this gateway.
"""

import re
from typing import NamedTuple

import msgspec
from aiohttp import web

from pyswarm.common.errors import InvalidArgument, NotFound
from pyswarm.common.ids import ID_LENGTH
from pyswarm.common.runtime.recent import remember
from pyswarm.common.text import excerpt
from pyswarm.common.types import Task, User
from pyswarm.common.types.user import MAX_USERS
from pyswarm.gateway.auth.revocation import lost_rights
from pyswarm.gateway.auth.rights import USER, RoleRefused
from pyswarm.gateway.backend import ASKED, BACKEND, json_response
from pyswarm.gateway.container_location import EXEC_CREATE_TIMEOUT_S, container_of, engine_of, task_of
from pyswarm.gateway.docker_json.fields import decode_json, read
from pyswarm.gateway.users.refusals import audit_refusal

#: How many exec instances of each user are remembered; the oldest are forgotten first.
MAX_EXECS = 1000
#: The id of a container, or the name of a task's container.
_CONTAINER = re.compile(rf"[0-9a-f]{{12,64}}|.+\.[0-9a-z]{{{ID_LENGTH}}}")


class _ExecConfig(msgspec.Struct, rename="pascal", omit_defaults=True):
    """The body of a request to create an exec instance.

    The engine gets this struct encoded again, and never the client's JSON: it might read ``"privileged"`` or a
    repeated key differently from the gateway's check.
    """

    cmd: tuple[str, ...] = ()
    env: tuple[str, ...] = ()
    user: str = ""
    working_dir: str = ""
    privileged: bool = False
    tty: bool = False
    console_size: tuple[int, ...] = ()
    attach_stdin: bool = False
    attach_stdout: bool = False
    attach_stderr: bool = False
    detach: bool = False
    detach_keys: str = ""


class _Exec(NamedTuple):
    """An exec instance that a user has created: its node, and the user's rights at that time."""

    node_id: str
    user: User


#: The users' exec instances, by user name and then by exec ID.
EXECS = web.AppKey("user_execs", dict[str, dict[str, _Exec]])


async def inspect(request: web.Request) -> web.Response:
    """Answers a viewer's or operator's inspection of a task's container with only the fields that ``docker exec``
    needs. The engine's full response would reveal details of the host.
    """
    task = await visible_task(request)
    return json_response(
        {
            "Id": container_of(task),
            "Name": f"/{task.container_name}",
            "State": {"Running": task.status.has_process},
            "Config": {"Image": task.spec.container_spec.image, "Tty": task.spec.container_spec.tty},
        }
    )


async def stats(request: web.Request) -> web.StreamResponse:
    """Forwards a request for the resource usage of a task's container to the engine that has it, if the caller can
    see the task.
    """
    task = await visible_task(request)
    path = f"/containers/{container_of(task)}/stats?{request.rel_url.raw_query_string}"
    return await request.app[BACKEND].engine.forward(request, await _engine(request, task.node_id), path=path)


async def create_exec(request: web.Request) -> web.Response:
    """Creates an exec instance in a task's container for an operator, if the leader allows it. A privileged
    instance is refused.
    """
    backend, user = request.app[BACKEND], request[USER]
    config = read(decode_json(await request.read()), _ExecConfig, "exec").value
    if config.privileged:
        raise RoleRefused(f"user {user.name} has the role {user.role}, and exec --privileged needs the role admin")
    task = await visible_task(request)
    await (await backend.control()).create_exec(task.container_name)
    created = await backend.engine.ask_json(
        await _engine(request, task.node_id),
        "POST",
        f"/containers/{container_of(task)}/exec",
        config,
        api=request[ASKED],
        timeout_s=EXEC_CREATE_TIMEOUT_S,
    )
    execs = request.app[EXECS].get(user.name, {})
    remember(execs, str(created["Id"]), _Exec(task.node_id, user), MAX_EXECS)
    remember(request.app[EXECS], user.name, execs, MAX_USERS)
    return json_response(created, 201)


async def with_exec(request: web.Request) -> web.StreamResponse:
    """Starts, resizes or inspects one of the user's exec instances."""
    node_id = node_of_exec(request)
    # After any other upgrade, the engine would read further requests from the connection.
    if any(protocol != "tcp" for protocol in request.headers.getall("Upgrade", ())):
        raise InvalidArgument("the connection of an exec instance can only be upgraded to tcp")
    return await request.app[BACKEND].engine.forward(request, await _engine(request, node_id))


def node_of_exec(request: web.Request) -> str:
    """Returns the ID of the node that has the request's exec instance. Raises NotFound unless this user created
    the instance with the same certificate, and has lost no rights since.
    """
    user, exec_id = request[USER], request.match_info["id"]
    found = request.app[EXECS].get(user.name, {}).get(exec_id)
    if found is None or found.user.certificate != user.certificate or lost_rights(found.user, user):
        raise NotFound(f"No such exec instance: {excerpt(exec_id)}")
    return found.node_id


async def visible_task(request: web.Request) -> Task:
    """Returns the task whose container the request's path names. Raises NotFound unless the caller can see the
    task.
    """
    ref = request.match_info["ref"]
    task = await task_of(await request.app[BACKEND].control(), ref)
    if task is None:
        # A refused inspection is audited too, because "docker exec" gives up after it. But that is done only for
        # what looks like a container, as "docker inspect" also asks here for any other object.
        if request.method == "POST" or _CONTAINER.fullmatch(ref):
            await audit_refusal(request, NotFound.code)
        raise NotFound(f"No such container: {excerpt(ref)}")
    return task


async def _engine(request: web.Request, node_id: str) -> str:
    backend = request.app[BACKEND]
    return await engine_of(backend, await backend.node.info(), node_id)
