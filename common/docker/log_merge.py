"""Merges several logs into one by the times of their lines.

A line can be passed on only when every log that has not ended has shown its next line. So ``Merge.owing`` names
the logs that the merge waits for, and the caller may ``end`` a log that takes too long.
"""

import heapq
from collections.abc import Iterable
from typing import NamedTuple

from pyswarm.common.docker.log_frames import line_times


class Chunk(NamedTuple):
    """A piece of one task's log. ``frames`` has whole log lines in order, each with the 8-byte header of Docker's
    multiplexed streams.
    """

    task_id: str
    frames: bytes


class _Head(NamedTuple):
    """A heap entry for the next unmerged line of one source. The earliest time sorts first, and then the lowest
    serial number.
    """

    time: bytes
    serial: int
    source: str
    chunk: Chunk
    start: int


class Merge:
    """Merges the log lines of several sources in the order of their times.

    The caller adds each source's chunks with ``put``, calls ``end`` when a source has no more, and gets the merged
    lines from ``take``.
    """

    def __init__(self, sources: Iterable[str] = ()) -> None:
        self._owing = set(sources)
        self._heads: list[_Head] = []
        self._serial = 0

    @property
    def owing(self) -> frozenset[str]:
        """The sources that the merge waits for: each must deliver a chunk or end before ``take`` returns more
        lines.
        """
        return frozenset(self._owing)

    @property
    def done(self) -> bool:
        """Whether every log that is being merged has ended, and ``take`` has returned all lines."""
        return not self._owing and not self._heads

    def put(self, source: str, chunk: Chunk) -> None:
        """Adds the next chunk of a source that the merge waits for. Raises InvalidArgument if the chunk does not
        consist of log frames.
        """
        first = b""
        for _, time, _ in line_times(chunk.frames):
            first = first or time
        if first:
            self._owing.discard(source)
            self._serial += 1
            heapq.heappush(self._heads, _Head(first, self._serial, source, chunk, 0))

    def end(self, source: str) -> None:
        """Stops waiting for a source, because it has no more lines or takes too long."""
        self._owing.discard(source)

    def take(self) -> list[Chunk]:
        """Removes and returns the lines whose order is certain by now, as chunks. Afterwards the merge waits for
        some source's next chunk, unless all sources have ended.
        """
        taken: list[Chunk] = []
        while self._heads and not self._owing:
            _, serial, source, chunk, start = heapq.heappop(self._heads)
            rest, cut = b"", len(chunk.frames)
            if self._heads:
                rest, cut = _first_line_after(chunk.frames, start, self._heads[0].time)
            taken.append(Chunk(chunk.task_id, chunk.frames[start:cut] if start or rest else chunk.frames))
            if rest:
                heapq.heappush(self._heads, _Head(rest, serial, source, chunk, cut))
            else:
                self._owing.add(source)
        return joined(taken)


def _first_line_after(frames: bytes, start: int, bound: bytes) -> tuple[bytes, int]:
    """Finds the first log line in ``frames``, after the line at the offset ``start``, whose time is later than
    ``bound``. Returns that line's time and offset.

    Without such a line, the time is empty and the offset is the end of ``frames``. The line at ``start`` itself is
    never the result, as the caller knows that it comes next in the merged log.
    """
    cut = start
    for _, time, end in line_times(frames, start):
        if cut > start and time > bound:
            return time, cut
        cut = end
    return b"", cut


def joined(chunks: list[Chunk]) -> list[Chunk]:
    """Joins adjacent chunks of the same task."""
    result: list[Chunk] = []
    parts: list[bytes] = []
    for chunk in chunks:
        if result and result[-1].task_id == chunk.task_id:
            parts.append(chunk.frames)
            continue
        if len(parts) > 1:
            result[-1] = Chunk(result[-1].task_id, b"".join(parts))
        result.append(chunk)
        parts = [chunk.frames]
    if len(parts) > 1:
        result[-1] = Chunk(result[-1].task_id, b"".join(parts))
    return result
