"""Has an engine export an image, as ``docker save`` does, and reads the archive in a thread while it arrives."""

import asyncio
import http.client
import socket
import tarfile
from collections.abc import AsyncGenerator, Callable, Generator, Iterable
from contextlib import suppress
from typing import IO, TypeVar, cast
from urllib.parse import quote

from pyswarm.agent.engine.client import EngineClient, EngineRefusal, error_text
from pyswarm.agent.engine.errors import EngineError, EngineUnavailable
from pyswarm.common.runtime.limited_client_response import MAX_ERROR_BYTES

#: Some engines write the whole archive to their disk before they send its beginning.
SAVE_IDLE_TIMEOUT_S = 1800.0

_Part = TypeVar("_Part")


async def exported(
    client: EngineClient, image_id: str, read: Callable[[IO[bytes]], Iterable[_Part]]
) -> AsyncGenerator[_Part, None]:
    """Yields the parts that the blocking function ``read`` finds in the archive of an image."""
    path = f"/v{'.'.join(map(str, client.api))}/images/{quote(image_id, safe='')}/get"
    sock = await client.connect()
    found = _read_export(sock, path, read)
    step: asyncio.Future[_Part | None] | None = None
    try:
        while True:
            step = asyncio.ensure_future(asyncio.to_thread(next, found, None))
            part = await asyncio.shield(step)
            if part is None:
                return
            yield part
    finally:
        with suppress(OSError):
            sock.shutdown(socket.SHUT_RDWR)
        if step is not None:
            # The thread ends now, because its socket was shut down.
            await asyncio.gather(step, return_exceptions=True)
        found.close()
        sock.close()


def _read_export(
    sock: socket.socket, path: str, read: Callable[[IO[bytes]], Iterable[_Part]]
) -> Generator[_Part, None, None]:
    """Requests an archive from the engine at the other end of ``sock``, and yields what ``read`` finds in it.
    Blocks.
    """
    sock.settimeout(SAVE_IDLE_TIMEOUT_S)
    connection = http.client.HTTPConnection("engine")
    connection.sock = sock
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        if answer.status >= 400:
            raise EngineRefusal(error_text(answer.read(MAX_ERROR_BYTES).decode(errors="replace")), answer.status)
        yield from read(cast(IO[bytes], answer))
    except (http.client.HTTPException, tarfile.TarError, EOFError) as exc:
        raise EngineUnavailable(f"the engine broke off while it saved an image: {exc}") from exc
    except OSError as exc:
        raise EngineError(f"an image cannot be read from the engine: {exc.strerror or exc}") from exc
