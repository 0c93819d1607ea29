"""A client of haproxy's runtime API."""

import asyncio
import re
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager
from pathlib import Path

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.proxy import config, plan
from pyswarm.overlay.proxy.state import ServerKey

_PROMPT = b"\n> "
_TIMEOUT_S = 5.0
#: The longest answer that `RuntimeApi.ask` reads. ``show stat`` takes about 400 bytes for each server.
_MAX_ANSWER_BYTES = 16 * 2**20
_SERVERS_ONLY = 4
_WEBSOCKETS = re.compile(r" key=(\S+) .* conn_cur=(\d+)")
#: Matches the local port and ``BACKEND/SERVER`` in a line of ``show fd`` about a connection to a server.
_SERVER_CONNECTION = re.compile(rb" lport=(\d+) .*? sv=(\S+)")
_COUNT = re.compile(r"[0-9]{1,10}")
_CHUNK_BYTES = 2**16


class RuntimeApi:
    """A connection to haproxy's runtime API. All its commands reach the same worker. The methods raise
    OverlayError.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def run(self, command: plan.RuntimeCommand) -> None:
        """Sends a command to haproxy, and raises OverlayError unless the answer shows success."""
        answer = await self.ask(command.line, command.payload)
        has_succeeded = command.success in answer if command.success else not answer
        if not has_succeeded:
            raise OverlayError(f"haproxy refused `{command.line}`: {' '.join(answer.split())}")

    async def delete(self, key: ServerKey) -> bool:
        """Deletes a task's disabled servers from haproxy, after ending the requests that still use them. ``key``
        is the backend's number and the server's name.

        Returns whether the servers are gone, as haproxy refuses a deletion until the server's connections are
        closed.
        """
        answers = []
        for server in config.server_refs(key):
            await self.ask(f"shutdown sessions server {server}")
            answers.append(await self.ask(f"del server {server}"))
        return all(answer.startswith(("Server deleted", "No such server")) for answer in answers)

    async def local_ports(self) -> dict[str, set[int]]:
        """Returns the local ports of haproxy's connections to each server, by ``BACKEND/SERVER``."""
        ports: dict[str, set[int]] = {}
        async for line in self._answer_lines("show fd"):
            if found := _SERVER_CONNECTION.search(line):
                ports.setdefault(found[2].decode(), set()).add(int(found[1]))
        return ports

    async def ask(self, line: str, payload: str = "") -> str:
        """Sends a command to haproxy and returns the answer. ``payload`` must not contain an empty line, which
        would end it.
        """
        self._writer.write((f"{line} <<\n{payload.strip()}\n\n" if payload else f"{line}\n").encode())
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                answer = await self._reader.readuntil(_PROMPT)
        except (OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError) as exc:
            raise OverlayError(f"haproxy did not answer `{line}`") from exc
        return answer.removesuffix(_PROMPT).decode(errors="replace").strip()

    async def _answer_lines(self, line: str) -> AsyncIterator[bytes]:
        """Sends a command to haproxy, and yields the lines of an answer that may be too long for `ask`."""
        self._writer.write(f"{line}\n".encode())
        rest = b""
        while b"\n" + rest != _PROMPT:
            try:
                async with asyncio.timeout(_TIMEOUT_S):
                    chunk = await self._reader.read(_CHUNK_BYTES)
            except OSError as exc:
                raise OverlayError(f"haproxy did not answer `{line}`") from exc
            if not chunk:
                raise OverlayError(f"haproxy did not finish its answer to `{line}`")
            *answer_lines, rest = (rest + chunk).split(b"\n")
            for answer_line in answer_lines:
                yield answer_line


async def busy_servers(ask: Callable[[str], Awaitable[str]], keys: Collection[ServerKey]) -> set[ServerKey]:
    """Returns the servers among ``keys`` that have requests in flight in the haproxy worker that answers ``ask``.
    WebSockets do not count, as they never end by themselves.
    """
    counts: dict[str, int] = {}
    for number in {number for number, _ in keys}:
        counts |= await connections(ask, number)
    # A WebSocket that closes between the two questions makes its server look busy, and never idle.
    for name, count in _WEBSOCKETS.findall(await ask(f"show table {config.WEBSOCKETS_TABLE}")):
        counts[name] = counts.get(name, 0) - int(count)
    return {key for key in keys if any(counts.get(name, 0) > 0 for name in config.server_names(key[1]))}


async def connections(ask: Callable[[str], Awaitable[str]], number: int) -> dict[str, int]:
    """Returns the number of connections in use for each server of the haproxy backend ``number``, by server name.
    The counts of that number's two backend sections, such as ``b3`` and ``b3.direct``, are added up. ``ask`` sends
    a runtime API command and returns the answer.
    """
    counts: Counter[str] = Counter()
    for backend in config.backend_names(number):
        counts.update(await backend_connections(ask, backend))
    return dict(counts)


async def backend_connections(ask: Callable[[str], Awaitable[str]], backend: str) -> dict[str, int]:
    """Returns the number of connections in use for each server of one backend section, such as ``b3.direct``, by
    server name.
    """
    table = await ask(f"show stat {backend} {_SERVERS_ONLY} -1")
    # Only the columns of free text are ever quoted, and they come after the two that are read.
    heading, *lines = (line.split(",") for line in table.removeprefix("# ").split("\n"))
    rows = (dict(zip(heading, line, strict=False)) for line in lines)
    return {
        row["svname"]: int(row["scur"])
        for row in rows
        if "svname" in row and _COUNT.fullmatch(row.get("scur", ""))
    }


@asynccontextmanager
async def connect(socket_path: Path) -> AsyncIterator[RuntimeApi]:
    """Connects to the runtime API of haproxy's current worker, for the duration of the ``with`` block. Raises
    OverlayError.
    """
    try:
        reader, writer = await asyncio.open_unix_connection(str(socket_path), limit=_MAX_ANSWER_BYTES)
    except OSError as exc:
        raise OverlayError(f"cannot connect to haproxy: {exc.strerror or exc}") from exc
    try:
        api = RuntimeApi(reader, writer)
        await api.ask("prompt")  # keeps the connection open, and marks the end of each answer
        yield api
    finally:
        writer.close()
