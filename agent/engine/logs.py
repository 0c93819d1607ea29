"""Reads container logs from the engine, as Docker's log frames: each is a header with the stream and the length,
and then a line with its timestamp.

Logs have their own connections, because a followed log holds its connection for as long as it is read, and other
calls must not wait for that connection. Only a limited buffer is read ahead of the caller, so a slow reader slows
the engine's sending down.
"""

import re
from collections.abc import AsyncGenerator
from datetime import UTC, datetime
from urllib.parse import quote

import aiohttp

from pyswarm.agent.engine.api import LogQuery
from pyswarm.agent.engine.client import CONNECT_TIMEOUT_S, EngineClient, EngineRefusal, cannot_connect, error_text
from pyswarm.agent.engine.errors import EngineError, EngineUnavailable, LogsUnreadable, NoSuchContainer
from pyswarm.common.docker.log_frames import (
    HEADER_BYTES,
    MAX_TEXT_BYTES,
    PART_BYTES,
    PIECE_BYTES,
    STDERR,
    STDOUT,
    SYSTEM,
    TIME_CHARS,
    frame,
)

#: The read timeout for a log that is not followed. Existing lines come without a pause, unless the engine searches
#: through many lines that were not asked for.
IDLE_TIMEOUT_S = 60.0
_TIME = re.compile(rb"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}(Z|[+-]\d\d:\d\d) ")


class EngineLogs:
    """Reads container logs from one engine."""

    def __init__(self, client: EngineClient, *, idle_timeout_s: float = IDLE_TIMEOUT_S) -> None:
        self._client = client
        self._idle_timeout_s = idle_timeout_s
        self._session: aiohttp.ClientSession | None = None

    async def read(self, name: str, query: LogQuery) -> AsyncGenerator[bytes, None]:
        """Yields a container's log as it arrives, in whole log frames of Docker's format: a header with the stream
        and the length, and then a line with its timestamp.

        Raises NoSuchContainer if the container is gone, LogsUnreadable if its log driver cannot be read back,
        EngineUnavailable if the engine does not answer, and EngineError for other failures.
        """
        params = {
            "stdout": str(int(query.stdout)),
            "stderr": str(int(query.stderr)),
            "follow": str(int(query.follow)),
            "details": str(int(query.details)),
            "timestamps": "1",
            "tail": "all" if query.tail < 0 else str(query.tail),
        }
        if query.since:
            params["since"] = query.since
        if query.until:
            params["until"] = query.until
        timeout = aiohttp.ClientTimeout(
            total=None,
            sock_connect=CONNECT_TIMEOUT_S,
            # Also when following, the response begins at once; then there may be no line for days.
            sock_read=None if query.follow else self._idle_timeout_s,
        )
        path = f"{self._client.base_url}/containers/{quote(name, safe='')}/logs"
        try:
            async with self._open().get(path, params=params, timeout=timeout, read_bufsize=PIECE_BYTES) as reply:
                if reply.status != 200:
                    raise _refusal(name, reply.status, await reply.text())
                parser = TtyLogParser() if query.tty else FramedLogParser()
                async for data in reply.content.iter_chunked(PIECE_BYTES):
                    if frames := parser.feed(data):
                        yield frames
                if frames := parser.end():
                    yield frames
        except TimeoutError as exc:
            raise EngineUnavailable(f"the engine gave no log of {name} for {self._idle_timeout_s:g} s") from exc
        except aiohttp.ClientConnectorError as exc:
            raise cannot_connect(self._client.url) from exc
        except (aiohttp.ClientError, OSError) as exc:
            raise EngineUnavailable(f"the connection to the engine broke: {exc}") from exc

    def _open(self) -> aiohttp.ClientSession:
        if self._session is None:
            self._session = self._client.session()
        return self._session

    async def close(self) -> None:
        """Closes the connections on which logs are read from the engine."""
        if self._session is not None:
            session, self._session = self._session, None
            await session.close()


def _refusal(name: str, status: int, body: str) -> EngineError:
    """Returns the error to raise for the engine's error response to a request for logs."""
    text = error_text(body)
    # Status 409 means that the container is being removed.
    if status in (404, 409):
        return NoSuchContainer(name)
    if status == 501 or "does not support reading" in text:
        return LogsUnreadable(text)
    if status == 503:
        return EngineUnavailable(f"the engine cannot serve now: {text}")
    return EngineRefusal(text, status)


class FramedLogParser:
    """Parses the log of a container without a terminal, which the engine sends as frames: each is an 8-byte header
    with the stream and the length, and then a line.
    """

    def __init__(self) -> None:
        self._rest = b""

    def feed(self, data: bytes) -> bytes:
        """Adds bytes that were received from the engine, and returns the log frames (each a header and a line)
        that are now complete, with their timestamps in UTC. Raises EngineError if the engine sent an error message
        or a line that is too long.
        """
        data = self._rest + data if self._rest else data
        position, size, is_plain = 0, len(data), True
        while (start := position + HEADER_BYTES) <= size:
            end = start + int.from_bytes(data[position + 4 : start], "big")
            if end - start > MAX_TEXT_BYTES:
                raise EngineError(f"a line of the log has {end - start} bytes, at most {MAX_TEXT_BYTES} are read")
            if end > size:
                break
            kind = data[position]
            if kind == SYSTEM:
                raise EngineError(data[start:end].decode(errors="replace").strip())
            # The usual time has 30 characters, of which the last, Z, says that it is UTC.
            if not (kind in (STDOUT, STDERR) and data[start + TIME_CHARS - 1 : start + TIME_CHARS + 1] == b"Z "):
                is_plain = False
            position = end
        self._rest = data[position:]
        frames = data[:position] if self._rest else data
        return frames if is_plain else _in_utc(frames)

    def end(self) -> bytes:
        """Returns ``b""``, the bytes that remain to be passed on at the end of the log: an incomplete last line is
        dropped.
        """
        return b""


class TtyLogParser:
    """Parses the log of a container with a terminal, which comes as plain lines with timestamps, and turns it into
    Docker's log frames by putting a header with the stream and the length before each line.

    The engine splits long lines into parts, and puts a timestamp before each part.
    """

    def __init__(self) -> None:
        self._rest = b""

    def feed(self, data: bytes) -> bytes:
        """Adds bytes that were received from the engine, and returns the lines that are now complete as Docker's
        log frames, each with a header that gives its stream and length.
        """
        self._rest += data
        frames = []
        while (size := self._first_line_length()) and self._rest:
            text, self._rest = self._rest[:size], self._rest[size:]
            frames.append(frame(STDOUT, text))
        return _in_utc(b"".join(frames))

    def _first_line_length(self) -> int:
        """Returns the length of the first buffered log line or, if the engine has split that line because it is
        long, of its first part; 0 if it is not complete yet.
        """
        newline = self._rest.find(b"\n") + 1
        if part := _second_part_offset(self._rest, newline or len(self._rest)):
            return part
        if not newline and len(self._rest) > MAX_TEXT_BYTES:
            raise EngineError(f"a line of the log has more than {MAX_TEXT_BYTES} bytes")
        return newline

    def end(self) -> bytes:
        """Returns the log's last line as a log frame of Docker's format (header and text) if it had no line feed,
        and otherwise no bytes. Call it at the end of the log.
        """
        text, self._rest = self._rest, b""
        return _in_utc(frame(STDOUT, text)) if text else b""


def _second_part_offset(text: bytes, end: int) -> int:
    """Returns the offset of the second part of a long log line that the engine has split, or 0 if no second part
    begins before ``end``. The line is at the start of ``text``.

    Each part begins with a timestamp. To avoid mistaking the program's output for one, a timestamp counts only if
    it comes exactly ``PART_BYTES`` after the first, or comes later and equals the first. A part is longer than
    usual if it has the attributes of ``docker logs --details``, or if the log driver has replaced invalid
    characters.
    """
    if (time := _TIME.match(text)) is None:
        return 0
    earliest = time.end() + PART_BYTES
    if _TIME.match(text, earliest, end):
        return earliest
    return max(text.find(time.group(), earliest, end), 0)


def _in_utc(frames: bytes) -> bytes:
    """Returns Docker's log frames (each a header and a line) with their timestamps converted to UTC, because one
    log driver uses its host's time zone.

    A frame without a timestamp gets that of the frame before it, and is dropped if there is none.
    """
    result: list[bytes] = []
    position, time, stream = 0, b"", STDOUT
    while position < len(frames):
        start = position + HEADER_BYTES
        kind = frames[position]
        position = start + int.from_bytes(frames[position + 4 : start], "big")
        text = frames[start:position]
        if (found := _TIME.match(text)) is not None:
            time = text[: found.end() - 1]
            time = time if time.endswith(b"Z") else _utc(time)
            text = text[found.end() :]
        elif not time:
            continue
        stream = kind if kind in (STDOUT, STDERR) else stream
        result.append(frame(stream, time + b" " + text))
    return b"".join(result)


def _utc(time: bytes) -> bytes:
    """Converts a timestamp to UTC: ``2026-01-02T03:04:05.000000006+01:00`` becomes
    ``2026-01-02T02:04:05.000000006Z``.
    """
    text = time.decode()
    moment = datetime.fromisoformat(text[:19] + text[29:]).astimezone(UTC)
    return f"{moment:%Y-%m-%dT%H:%M:%S}{text[19:29]}Z".encode()
