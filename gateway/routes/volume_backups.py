"""The endpoints for backups of volumes (``/pyswarm/backups``), and for the archives that clients download or
upload.
"""

from contextlib import AbstractAsyncContextManager
from itertools import groupby
from typing import Any

import msgspec
from aiohttp import web

from pyswarm.common.errors import PyswarmError, Unavailable
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.operation import Operation, StreamEnd
from pyswarm.common.volumes.names import on_host
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.gateway.routes.operations import operation_json
from pyswarm.proto.control import calls
from pyswarm.proto.streams import ByteStream, connect_peer
from pyswarm.proto.v1 import control_pb2 as pb

_RETRY_INTERVAL_S = 1.0


async def listing(request: web.Request) -> web.Response:
    """Lists the backups of volumes that the caller may see, with one entry for all copies of a backup."""
    control = await request.app[BACKEND].reader(request)
    hostnames = {node.id: node.description.hostname for node in await control.list_nodes()}
    backups = groupby(await control.list_backups(), key=lambda backup: backup.original_id)
    now_s = request.app[BACKEND].clock.now()
    return json_response([_shown(list(copies), hostnames, now_s) for _, copies in backups])


def _shown(copies: list[Backup], hostnames: dict[str, str], now_s: float) -> dict[str, Any]:
    """Returns one backup as the API's JSON, given all of its ``copies``, which are kept in different places. The
    first must be the copy that a restore would read.
    """
    backup, repository = copies[0], copies[0].repository
    others = (copy for copy in copies[1:] if copy.may_be_intact and copy.repository.node_id in hostnames)
    hosts = [hostnames.get(copy.repository.node_id, "(removed)") for copy in (backup, *others)]
    return {
        "ID": backup.original_id,
        "Volume": backup.spec.name,
        "Hostname": backup.spec.hostname,
        "VolumeUID": repository.volume_id,
        "Labels": backup.spec.labels,
        # A date from the future would keep an old backup first in the list.
        "CreatedAt": backup.started_at if backup.started_at.timestamp() <= now_s else backup.made_at,
        "VerifiedAt": backup.verified_at,
        "State": backup.state.value,
        "Scheduled": backup.is_scheduled,
        "ForDeployment": backup.is_for_deployment,
        "SizeBytes": backup.snapshot.size_bytes,
        "AddedBytes": backup.snapshot.added_bytes,
        "Store": repository.store or f"node {hosts[0]}",
        "Hosts": [] if repository.store else hosts,
        "Repository": repository.directory,
        "Snapshot": backup.snapshot.id,
    }


def _started(reply: pb.BackupOperation) -> web.Response:
    operation = msgspec.msgpack.decode(reply.operation, type=Operation)
    return json_response({**operation_json(operation), "NodeID": reply.node_id})


async def create(request: web.Request) -> web.Response:
    """Starts a backup of the named volume, and returns the background operation that makes it. The query's
    ``node`` selects the volume if several nodes have a volume of that name.
    """
    query = request.query
    ref = on_host(query.get("node", ""), request.match_info["name"])
    asked = pb.BackupVolumeRequest(ref=ref, store=query.get("store", ""), max_pause=query.get("max-pause", ""))
    return _started(await (await request.app[BACKEND].control()).call(calls.BACKUP_VOLUME, asked))


async def restore(request: web.Request) -> web.Response:
    """Starts to restore a volume from the query's ``backup``, or else from an archive that the client uploads
    next. The body has the volume's settings. Returns the operation.
    """
    asked = pb.RestoreVolumeRequest(
        name=request.match_info["name"],
        backup=request.query.get("backup", ""),
        node=request.query.get("node", ""),
        settings=convert(decode_json(await request.read()), dict[str, str], "the volume's settings"),
        labels=convert(decode_json(request.query.get("labels", "{}").encode()), dict[str, str], "labels"),
        replace=flag(request, "replace"),
    )
    return _started(await (await request.app[BACKEND].control()).call(calls.RESTORE_VOLUME, asked))


async def read(request: web.Request) -> web.Response:
    """Starts to verify or to download a backup, depending on the request's path, and returns the operation. For a
    download, the client requests the operation's archive next.
    """
    call = calls.VERIFY_BACKUP if request.path.endswith("/verify") else calls.DOWNLOAD_BACKUP
    node, path = request.query.get("node", ""), request.query.get("path", "")
    asked = pb.ReadVolumeBackupRequest(ref=request.match_info["ref"], node=node, path=path)
    return _started(await (await request.app[BACKEND].control()).call(call, asked))


async def remove(request: web.Request) -> web.Response:
    """Removes a backup. With the parameter ``warnings``, the response has a body with ``Warnings``."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.REMOVE_BACKUP, pb.RemoveRequest(ref=request.match_info["ref"]))
    if flag(request, "warnings"):
        return json_response({"Warnings": list(reply.warnings)})
    return web.Response(status=204)


async def _operation(request: web.Request) -> Operation:
    """Returns the operation on volumes, such as a download or a restore, that the request's path names. Raises
    NotFound if the caller may not see it, as for another stack's operation.
    """
    control = await request.app[BACKEND].control()
    found = await control.fetch(calls.LIST_OPERATIONS, pb.OperationRequest(ref=request.match_info["ref"]))
    return found[0].operation


async def _stream(request: web.Request, operation: Operation) -> AbstractAsyncContextManager[ByteStream]:
    """Returns a context manager for the byte stream that carries the archive of a download or an upload, between
    this gateway and the node in the query's ``node``.

    The stream goes through this host's manager, which connects it only to the stream that the named node opens for
    the same ``operation``.
    """
    info = await request.app[BACKEND].node.info()
    end = StreamEnd(addr=info.manager_addr, id=operation.id, peer=request.query.get("node", ""))
    return connect_peer(TLSIdentity.load(info.certs_dir), end)


async def get_archive(request: web.Request) -> web.StreamResponse:
    """Streams the tar archive of a download operation to the client. If the transfer fails, the connection is
    closed without an error message, and the client has to look for the reason in the operation.
    """
    operation = await _operation(request)
    response = web.StreamResponse(headers={"Content-Type": "application/x-tar"})
    response.enable_chunked_encoding()
    await response.prepare(request)
    try:
        await _send_archive(request, operation, response)
        await response.write_eof()
    except (PyswarmError, ConnectionError):
        if request.transport is not None:
            request.transport.close()
    return response


async def _send_archive(request: web.Request, operation: Operation, response: web.StreamResponse) -> None:
    has_begun = False
    while True:
        try:
            async with await _stream(request, operation) as stream:
                async for data in stream:
                    has_begun = True
                    await response.write(data)
            return
        except Unavailable:
            # The node connects late while the backup's repository is being pruned.
            if has_begun or (await _operation(request)).state.ended:
                raise
        await request.app[BACKEND].clock.sleep(_RETRY_INTERVAL_S)


async def put_archive(request: web.Request) -> web.Response:
    """Streams the request's body, an archive of files, to the node that unpacks it into a volume for the operation
    in the request's path, such as a restore.
    """
    async with await _stream(request, await _operation(request)) as stream:
        async for data in request.content.iter_any():
            await stream.write(data)
    return web.Response(status=204)


ROUTES = (
    Route("GET", "/pyswarm/backups", listing, "viewer"),
    Route("POST", "/pyswarm/backups/{ref}/verify", read, "operator"),
    Route("POST", "/pyswarm/backups/{ref}/download", read, "operator"),
    Route("DELETE", "/pyswarm/backups/{ref}", remove, "operator"),
    Route("POST", "/pyswarm/volumes/{name}/backup", create, "operator"),
    Route("POST", "/pyswarm/volumes/{name}/restore", restore, "operator"),
    Route("GET", "/pyswarm/operations/{ref}/archive", get_archive, "operator"),
    Route("PUT", "/pyswarm/operations/{ref}/archive", put_archive, "operator"),
)
