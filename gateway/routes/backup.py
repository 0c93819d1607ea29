"""The endpoints ``/pyswarm/swarm/backup`` and ``/pyswarm/swarm/restore``, which download the swarm's state as a
file and restore a swarm from such a file.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing

from aiohttp import web

from pyswarm.common.backups.swarm_file import MAX_BACKUP_BYTES
from pyswarm.common.election_times import LONGEST_ELECTION_S
from pyswarm.common.errors import InvalidArgument, PyswarmError
from pyswarm.common.nodes.control import InitOptions
from pyswarm.gateway.backend import BACKEND, Backend, Route, flag, json_response
from pyswarm.gateway.routes.swarm import wait_for_manager

#: How long a backup that has not begun is retried, as an election may be under way.
RETRY_TIMEOUT_S = LONGEST_ELECTION_S
RETRY_S = 0.2


async def backup(request: web.Request) -> web.StreamResponse:
    """Streams a backup of the swarm's state to the client."""
    response = web.StreamResponse(headers={"Content-Type": "application/octet-stream"})
    response.enable_chunked_encoding()
    async with aclosing(_pieces(request.app[BACKEND])) as pieces:
        async for piece in pieces:
            if not response.prepared:
                # The response starts only when it is certain that there is a backup.
                await response.prepare(request)
            await response.write(piece)
    await response.write_eof()
    return response


async def _pieces(backend: Backend) -> AsyncGenerator[bytes, None]:
    """Yields the pieces of a backup of the swarm. A temporary error is retried, but only before the first
    piece.
    """
    give_up_s = backend.clock.monotonic() + RETRY_TIMEOUT_S
    begun = False
    while True:
        try:
            async with aclosing((await backend.control()).read_backup()) as pieces:
                async for piece in pieces:
                    begun = True
                    yield piece
            return
        except PyswarmError as exc:
            if begun or not exc.retryable or backend.clock.monotonic() > give_up_s:
                raise
        await backend.clock.sleep(RETRY_S)


async def note_daily(request: web.Request) -> web.Response:
    """Tells this host's daemon that a daily backup was written to the query's ``directory``."""
    directory = request.query.get("directory", "")
    if not directory.startswith("/") or "\0" in directory:
        raise InvalidArgument("the directory of the daily backups must be an absolute path")
    await request.app[BACKEND].node.note_daily_backup(directory)
    return web.Response(status=204)


async def restore(request: web.Request) -> web.Response:
    """Starts a swarm on this node from the backup in the body."""
    content = bytearray()
    async for piece in request.content.iter_any():
        content += piece
        if len(content) > MAX_BACKUP_BYTES:
            raise InvalidArgument(f"a backup has at most {MAX_BACKUP_BYTES} bytes")
    return json_response(await restore_swarm(request, bytes(content)))


async def restore_swarm(request: web.Request, content: bytes, *, hosts_lost: bool = False) -> str:
    """Starts a swarm from a backup, with the options in the request's query. Returns the node's ID."""
    backend = request.app[BACKEND]
    options = InitOptions(
        advertise_addr=request.query.get("advertise-addr", ""),
        listen_addr=request.query.get("listen-addr", ""),
        data_path_addr=request.query.get("data-path-addr", ""),
        force_new_cluster=flag(request, "force"),
        hosts_lost=hosts_lost,
    )

    async def run() -> str:
        node_id = await backend.node.restore(content, options)
        await wait_for_manager(backend)
        return node_id

    return await backend.to_the_end(run(), "swarm-restore")


ROUTES = (
    Route("GET", "/pyswarm/swarm/backup", backup),
    Route("POST", "/pyswarm/swarm/backup/daily", note_daily),
    Route("POST", "/pyswarm/swarm/restore", restore),
)
