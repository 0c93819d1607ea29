"""Reads a saved log as an engine reads a container's log."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator
from decimal import Decimal

from pyswarm.agent.engine import LogQuery, LogsUnreadable
from pyswarm.agent.logs.saved.store import SavedLogs
from pyswarm.common.docker.log_frames import PIECE_BYTES, STDOUT, Line, frame, lines, time_text
from pyswarm.common.types.saved_logs import SavedLog

#: The last second of the year 9999, after which a time has no text.
_LAST_S = 253_402_300_799


async def read_saved(store: SavedLogs, saved: SavedLog, query: LogQuery) -> AsyncGenerator[bytes, None]:
    """Yields the frames of a saved log that ``query`` selects.

    Raises LogsUnreadable if the log cannot be read, or after the last frames if the query also selects earlier
    lines that were not saved.
    """
    since, until = _time_of(query.since or "0"), _time_of(query.until or str(_LAST_S))
    lacks_lines = saved.is_cut and not saved.size_bytes
    try:
        offset = 0 if query.tail < 0 else await asyncio.to_thread(_tail_offset, store, saved, query.tail)
        # A merge holds the first piece of each of thousands of logs, so that piece has only one line.
        limit_bytes = 1
        while offset < saved.size_bytes:
            frames = await asyncio.to_thread(store.read, saved, offset, limit_bytes)
            found = list(lines(frames))
            if offset == 0:
                lacks_lines = saved.is_cut and found[0].time > since
            offset, limit_bytes = offset + len(frames), PIECE_BYTES
            if selected := b"".join(_shown(line, query) for line in found if since <= line.time <= until):
                yield selected
    except OSError as exc:
        raise LogsUnreadable(f"its saved log cannot be read: {exc.strerror}") from exc
    if lacks_lines:
        raise LogsUnreadable("only the end of its log was saved")


def _tail_offset(store: SavedLogs, saved: SavedLog, count: int) -> int:
    """Returns the offset of the last ``count`` lines of a saved log. It blocks."""
    starts = deque([0], maxlen=min(count, saved.size_bytes) + 1)
    starts.extend(line.end for line in lines(store.read(saved, 0, saved.size_bytes)))
    return starts[0]


def _shown(line: Line, query: LogQuery) -> bytes:
    """Returns the frame of a saved line as ``query`` wants it, or no bytes if its stream is not wanted."""
    if not (query.stdout if line.stream == STDOUT else query.stderr):
        return b""
    return frame(line.stream, line.time + b" " + (line.text if query.details else line.text.partition(b" ")[2]))


def _time_of(moment: str) -> bytes:
    """Converts ``seconds[.nanoseconds]`` since 1970 to the form of a log line's time."""
    seconds, fraction = divmod(min(Decimal(moment), Decimal(_LAST_S)), 1)
    return b"%s.%09dZ" % (time_text(int(seconds))[:19], int(fraction * 10**9))
