"""Merges several logs into one by the times of their lines.

A line can be given out only when every log that has not ended has shown its next line. So ``owing`` names the logs
that have to continue, and the caller may ``end`` one that takes too long.
"""

import heapq
from collections.abc import Iterable
from typing import NamedTuple

from pyswarm.common.docker.log_frames import lines


class Chunk(NamedTuple):
    """Whole frames of one task's log, in order."""

    task_id: str
    frames: bytes


class _Head(NamedTuple):
    """The next line of a source: the smallest time goes first, then the lowest serial number."""

    time: bytes
    serial: int
    source: str
    chunk: Chunk
    start: int


class Merge:
    """Each source gives chunks whose lines are in order, and says when it has no more."""

    def __init__(self, sources: Iterable[str] = ()) -> None:
        self._owing = set(sources)
        self._heads: list[_Head] = []
        self._serial = 0

    @property
    def owing(self) -> frozenset[str]:
        """The sources that must give a chunk or end before anything can be taken."""
        return frozenset(self._owing)

    @property
    def done(self) -> bool:
        """Whether every source has ended and everything was taken."""
        return not self._owing and not self._heads

    def put(self, source: str, chunk: Chunk) -> None:
        """Adds the next chunk of a source that owes one. Raises InvalidArgument when it does not consist of
        frames."""
        first = b""
        for line in lines(chunk.frames):
            first = first or line.time
        if first:
            self._owing.discard(source)
            self._serial += 1
            heapq.heappush(self._heads, _Head(first, self._serial, source, chunk, 0))

    def end(self, source: str) -> None:
        """Notes that the source has no more, or is not waited for any longer."""
        self._owing.discard(source)

    def take(self) -> list[Chunk]:
        """Returns what can go out now; afterwards some source owes its next chunk, unless all have ended."""
        taken: list[Chunk] = []
        while self._heads and not self._owing:
            _, serial, source, chunk, start = heapq.heappop(self._heads)
            rest, cut = b"", len(chunk.frames)
            if self._heads:
                rest, cut = _up_to(chunk.frames, start, self._heads[0].time)
            taken.append(Chunk(chunk.task_id, chunk.frames[start:cut] if start or rest else chunk.frames))
            if rest:
                heapq.heappush(self._heads, _Head(rest, serial, source, chunk, cut))
            else:
                self._owing.add(source)
        return joined(taken)


def _up_to(frames: bytes, start: int, bound: bytes) -> tuple[bytes, int]:
    """The time of the first line that is later than ``bound``, empty if there is none, and the position before it.

    The line at ``start`` is never that one: no other source has an earlier line.
    """
    cut = start
    for line in lines(frames, start):
        if cut > start and line.time > bound:
            return line.time, cut
        cut = line.end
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
