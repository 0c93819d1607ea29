"""Backups and restores of all data of a project. The bodies are in ``common/types/project_data.py``."""

import msgspec
from aiohttp import web

from pyswarm.common.types.project_data import ProjectBackupRequest, ProjectData, ProjectRestoreRequest
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


async def _answer(
    request: web.Request, call: calls.Call[pb.ProjectDataRequest, pb.ObjectReply], of: type[msgspec.Struct]
) -> web.Response:
    options = convert(decode_json(await request.read() or b"{}"), of, "the request")
    asked = pb.ProjectDataRequest(name=request.match_info["name"], options=msgspec.msgpack.encode(options))
    reply = await (await request.app[BACKEND].control()).call(call, asked)
    return json_response(msgspec.to_builtins(msgspec.msgpack.decode(reply.object, type=ProjectData)))


async def back_up(request: web.Request) -> web.Response:
    """Starts the backups."""
    return await _answer(request, calls.BACKUP_PROJECT, ProjectBackupRequest)


async def restore(request: web.Request) -> web.Response:
    """Starts the restore. With ``plan`` it only says what that would put back."""
    call = calls.PLAN_RESTORE if flag(request, "plan") else calls.RESTORE_PROJECT
    return await _answer(request, call, ProjectRestoreRequest)


ROUTES = (
    Route("POST", "/pyswarm/projects/{name}/backup", back_up, "operator"),
    Route("POST", "/pyswarm/projects/{name}/restore", restore, "operator"),
)
