"""The endpoints ``/pyswarm/projects``, for a Compose project's deployment lock, its history of deployments, and
its rollback.
"""

import msgspec
from aiohttp import web

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt, is_number
from pyswarm.common.types import Object
from pyswarm.common.types.deployment import DeploymentNote
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

_MAX_NUMBER_CHARS = 9


class _NewDeployment(Object, frozen=True):
    note: DeploymentNote = DeploymentNote()
    backups: tuple[str, ...] = ()


class _Declaration(Object, frozen=True):
    names: tuple[str, ...] = ()


class _DataRollback(Object, frozen=True):
    backups: tuple[str, ...] = ()


class _LockRelease(Object, frozen=True):
    shown_notices: tuple[str, ...] = ()


def _name_and_token(request: web.Request) -> tuple[str, str]:
    """Returns the Compose project's name from the request's path, and from the query the token that identifies the
    client's hold on the project's deployment lock.
    """
    return request.match_info["name"], request.query.get("token", "")


async def lock(request: web.Request) -> web.Response:
    """Takes or renews the lock that lets only one command at a time deploy a Compose project. If another command
    holds the lock, the response's ``Holder`` describes that command.
    """
    (name, token), query = _name_and_token(request), request.query
    asked = pb.LockProjectRequest(name=name, token=token, store=flag(request, "store"))
    asked.command, asked.client = query.get("command", ""), query.get("client", "")
    reply = await (await request.app[BACKEND].control()).call(calls.LOCK_PROJECT, asked)
    optional = {"IsHalfDone": reply.is_half_done, "ShownNotices": list(reply.shown_notices)}
    return json_response({"Holder": reply.holder} | {key: value for key, value in optional.items() if value})


async def unlock(request: web.Request) -> web.Response:
    """Releases a project's deployment lock, if it is held with the query's ``token``. The optional body has the
    keys of the notices that the command has printed (``ShownNotices``), which later holders of the lock get.
    """
    name, token = _name_and_token(request)
    shown = convert(decode_json(await request.read()), _LockRelease, "lock").shown_notices
    control = await request.app[BACKEND].control()
    await control.call(calls.UNLOCK_PROJECT, pb.LockProjectRequest(name=name, token=token, shown_notices=shown))
    return web.Response(status=204)


async def history(request: web.Request) -> web.Response:
    """Lists a Compose project's deployments, the oldest first."""
    control = await request.app[BACKEND].control()
    found = await control.fetch(calls.LIST_DEPLOYMENTS, pb.DeploymentRequest(name=request.match_info["name"]))
    return json_response([_in_full(info) | {"Note": _in_full(info.note)} for info in found])


def _in_full(obj: Object) -> dict[str, object]:
    """Returns all fields of ``obj`` by their JSON names, including the fields that have their default values."""
    return dict(zip(obj.__struct_encode_fields__, msgspec.structs.astuple(obj), strict=True))


async def begin(request: web.Request) -> web.Response:
    """Adds a deployment to a Compose project's history. The body has the client's description of the deployment
    (``Note``), and the ``Backups`` that were taken before it. Nothing is recorded if the project is too large.
    """
    (name, token), new = (
        _name_and_token(request),
        convert(decode_json(await request.read()), _NewDeployment, "deployment"),
    )
    asked = pb.DeploymentRequest(name=name, token=token, note=encode_spec(new.note), backups=new.backups)
    asked.is_from_files = flag(request, "fromFiles")
    await (await request.app[BACKEND].control()).call(calls.CREATE_DEPLOYMENT, asked)
    return web.Response(status=204)


async def finish(request: web.Request) -> web.Response:
    """Records the query's ``state``, such as ``starting``, ``healthy`` or ``failed``, for a project's current
    deployment in the history. The first such request also records the project as the deployment has left it.
    """
    name, token = _name_and_token(request)
    asked = pb.DeploymentRequest(name=name, token=token, state=request.query.get("state", ""))
    await (await request.app[BACKEND].control()).call(calls.UPDATE_DEPLOYMENT, asked)
    return web.Response(status=204)


async def declare(request: web.Request) -> web.Response:
    """Stores the body's ``Names``, the short DNS names that a project's files declare."""
    names = convert(decode_json(await request.read()), _Declaration, "names").names
    control = await request.app[BACKEND].control()
    await control.call(calls.DECLARE_NAMES, pb.DeclareNamesRequest(name=request.match_info["name"], names=names))
    return web.Response(status=204)


async def remove(request: web.Request) -> web.Response:
    """Deletes a project's history of deployments."""
    control = await request.app[BACKEND].control()
    await control.call(calls.REMOVE_DEPLOYMENT, pb.DeploymentRequest(name=request.match_info["name"]))
    return web.Response(status=204)


def _rollback(request: web.Request) -> pb.RollbackRequest:
    (name, token), number = _name_and_token(request), request.query.get("number", "0")
    if not is_number(number) or len(number) > _MAX_NUMBER_CHARS:
        raise InvalidArgument(f"invalid number of a deployment: '{excerpt(number)}'")
    with_data, prune = flag(request, "data"), flag(request, "prune")
    return pb.RollbackRequest(name=name, token=token, number=int(number), with_data=with_data, prune=prune)


async def plan(request: web.Request) -> web.Response:
    """Returns what rolling a project back to an earlier deployment would change."""
    control = await request.app[BACKEND].control()
    return json_response(await control.fetch(calls.PLAN_ROLLBACK, _rollback(request)))


async def roll_back(request: web.Request) -> web.Response:
    """Rolls a project's services, secrets and configs back to an earlier deployment. It does not touch the data in
    volumes.
    """
    reply = await (await request.app[BACKEND].control()).call(calls.ROLLBACK_PROJECT, _rollback(request))
    return json_response({"Warnings": [*reply.warnings]})


async def roll_back_data(request: web.Request) -> web.Response:
    """Begins the operations that restore the body's ``Backups`` and then roll the project back, and returns their
    IDs.
    """
    asked = _rollback(request)
    asked.backups.extend(convert(decode_json(await request.read()), _DataRollback, "rollback").backups)
    return json_response(await (await request.app[BACKEND].control()).fetch(calls.ROLLBACK_DATA, asked))


ROUTES = (
    Route("POST", "/pyswarm/projects/{name}/lock", lock, "operator"),
    Route("DELETE", "/pyswarm/projects/{name}/lock", unlock, "operator"),
    Route("GET", "/pyswarm/projects/{name}/deployments", history, "viewer"),
    Route("POST", "/pyswarm/projects/{name}/deployments", begin, "operator"),
    Route("POST", "/pyswarm/projects/{name}/deployments/finish", finish, "operator"),
    Route("DELETE", "/pyswarm/projects/{name}/deployments", remove),
    Route("POST", "/pyswarm/projects/{name}/names", declare, "operator"),
    Route("GET", "/pyswarm/projects/{name}/rollback", plan, "operator"),
    Route("POST", "/pyswarm/projects/{name}/rollback", roll_back, "operator"),
    Route("POST", "/pyswarm/projects/{name}/rollback/data", roll_back_data, "operator"),
)
