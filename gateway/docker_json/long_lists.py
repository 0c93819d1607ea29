"""Sends a list of any length as JSON, a part at a time, as all tasks of a large swarm would take up gigabytes."""

import asyncio
from collections.abc import AsyncGenerator, Iterable

from aiohttp import web

from pyswarm.gateway.backend import encode
from pyswarm.gateway.docker_json.views import Json

#: How many objects are converted before other requests get their turn: about 10 ms.
TURN = 100
_KIND = "application/json"

#: The list's objects, as clients see them.
Parts = AsyncGenerator[Iterable[Json], None]


async def list_response(request: web.Request, parts: Parts) -> web.StreamResponse:
    """Answers with all objects in ``parts``. Only an answer of several parts is chunked. If a later part cannot be
    fetched, the connection breaks off, which clients notice."""
    first = await anext(parts, ())
    following = await anext(parts, None)
    if following is None:
        return web.Response(body=b"[" + await _encoded(first) + b"]\n", content_type=_KIND)
    response = web.StreamResponse(headers={"Content-Type": _KIND})
    response.enable_chunked_encoding()
    await response.prepare(request)
    await response.write(b"[" + await _encoded(first))
    while following is not None:
        if encoded := await _encoded(following):
            await response.write(b"," + encoded)
        following = await anext(parts, None)
    await response.write_eof(b"]\n")
    return response


async def _encoded(views: Iterable[Json]) -> bytes:
    pieces: list[bytes] = []
    for view in views:
        pieces.append(encode(view))
        if len(pieces) % TURN == 0:
            await asyncio.sleep(0)
    return b",".join(pieces)
