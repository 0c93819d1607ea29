"""The endpoints that back up and restore all data of a Compose project. The request bodies are declared in
``common/types/project_data.py``.
"""

from typing import TypeVar

from aiohttp import web
from msgspec.structs import replace

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.types.base import Object
from pyswarm.common.types.project_data import (
    ProjectBackupRequest,
    ProjectData,
    ProjectRestoreRequest,
    UnsentRestoreRequest,
)
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

T = TypeVar("T", bound=Object)
_FIRST_BACKUP = ProjectBackupRequest(is_first=True, max_pause_s=10.0)


async def _options(request: web.Request, of: type[T]) -> T:
    return convert(decode_json(await request.read()), of, "the request")


async def _answer(
    request: web.Request, call: calls.ObjectCall[pb.ProjectDataRequest, ProjectData], options: Object
) -> web.Response:
    asked = pb.ProjectDataRequest(name=request.match_info.get("name", ""), options=encode_spec(options))
    control = await request.app[BACKEND].control()
    return json_response(await control.fetch(call, asked))


async def back_up(request: web.Request) -> web.Response:
    """Starts backups of the volumes and paths of a Compose project, with the options in the request's body. The
    response says what was started and what was left out.
    """
    options = replace(
        await _options(request, ProjectBackupRequest),
        waits_for_sizes=flag(request, "waitsForSizes"),
        is_by_task=flag(request, "byTask"),
    )
    return await _answer(request, calls.BACKUP_PROJECT, options)


async def back_up_first(request: web.Request) -> web.Response:
    """Starts the first backups of a Compose project that the swarm has just taken over from Docker Compose, and
    that has no backup schedule. Large data is left out.
    """
    return await _answer(request, calls.BACKUP_PROJECT, _FIRST_BACKUP)


async def restore(request: web.Request) -> web.Response:
    """Starts to restore a Compose project's data from backups. With ``plan`` in the query, only returns what would
    be restored.
    """
    call = calls.PLAN_RESTORE if flag(request, "plan") else calls.RESTORE_PROJECT
    return await _answer(request, call, await _options(request, ProjectRestoreRequest))


async def restore_unsent(request: web.Request) -> web.Response:
    """Starts to replace the data of volumes with backups of the copies that a failover has left behind on the
    former host. Those copies have writes that had not reached the replica that took over. With ``plan`` in the
    query, only returns what would be restored.
    """
    call = calls.PLAN_UNSENT_RESTORE if flag(request, "plan") else calls.RESTORE_UNSENT
    return await _answer(request, call, await _options(request, UnsentRestoreRequest))


ROUTES = (
    Route("POST", "/pyswarm/projects/{name}/backup", back_up, "operator"),
    Route("POST", "/pyswarm/projects/{name}/first-backup", back_up_first, "operator"),
    Route("POST", "/pyswarm/projects/{name}/restore", restore, "operator"),
    Route("POST", "/pyswarm/unsent/restore", restore_unsent, "operator"),
)
