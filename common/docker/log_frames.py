"""Log lines in the engine's frames, and how far a log was read.

A frame has the engine's format: the stream (1 byte, 3 of padding), the length (4 bytes), the text. Between nodes
each text begins with the line's time, 30 characters of UTC that compare as text, and a space; with details, those
and another space follow. So the nodes on the way can sort lines by time, and pass their frames on unchanged.

A position in a log is the time of a line, and the number of lines with that same time. Within one stream of one
container, times normally do not go back. Stdout and stderr have separate positions, as the order of times is not
kept between them.
"""

import struct
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple

from pyswarm.common.errors import InvalidArgument

STDOUT, STDERR, SYSTEM = 1, 2, 3
HEADER_BYTES = 8
TIME_CHARS = 30
#: Where in a frame the text begins that follows the line's time.
TEXT_OFFSET = HEADER_BYTES + TIME_CHARS + 1
#: The engine cuts lines here; the parts of one line have no line feed between them.
PART_BYTES = 16 * 1024
#: The limit of one frame's text. Details and custom log drivers add to the size of a part.
MAX_TEXT_BYTES = 1024 * 1024
#: How much of a log is read and passed on at a time. Each reader that stalls holds a few such pieces on each host.
PIECE_BYTES = 32 * 1024
#: The detail that names a line's task, such as ``web.3``, if the managers have forgotten the task.
TASK_NAME_DETAIL = "com.pyswarm.task.name"
_HEADER = struct.Struct(">BxxxI")
_SPACE = 0x20
_Z = 0x5A
#: How many of the latest lines are remembered in order to recognize a repeated line.
MAX_REPEATED_LINES = 10_000


class Line(NamedTuple):
    """One line of a container's log, parsed from its frame. ``text`` is what follows the line's time, and ``end``
    is the offset after its frame.
    """

    stream: int
    time: bytes
    text: bytes
    end: int


def frame(stream: int, text: bytes) -> bytes:
    """Returns a log frame in the engine's format: a header with the stream and the length, and then the text."""
    return _HEADER.pack(stream, len(text)) + text


def lines(frames: bytes) -> Iterator[Line]:
    """Yields the log lines in whole frames. Raises InvalidArgument as ``line_times`` does."""
    position = 0
    for stream, time, end in line_times(frames):
        yield Line(stream, time, frames[position + TEXT_OFFSET : end], end)
        position = end


def line_times(frames: bytes, position: int = 0) -> Iterator[tuple[int, bytes, int]]:
    """Yields the stream, the time and the end of each log line in whole frames, from the offset ``position`` on.
    That takes half as long as ``lines``. Raises InvalidArgument for malformed frames, which an untrusted worker
    may have sent.
    """
    size, header_at = len(frames), _HEADER.unpack_from
    while position < size:
        start = position + HEADER_BYTES
        if start > size:
            raise InvalidArgument("a log frame is cut short")
        stream, text_bytes = header_at(frames, position)
        end, space = start + text_bytes, start + TIME_CHARS
        if end > size or stream not in (STDOUT, STDERR):
            raise InvalidArgument("a log frame cannot be read")
        if end <= space or frames[space] != _SPACE or frames[space - 1] != _Z:
            raise InvalidArgument("a log line has no time")
        yield stream, frames[start:space], end
        position = end


def time_text(epoch_s: float) -> bytes:
    """Formats seconds since the epoch as the 30-character UTC time with which a log line begins."""
    return datetime.fromtimestamp(epoch_s, UTC).strftime("%Y-%m-%dT%H:%M:%S.%f000Z").encode()


def epoch_text(time: bytes) -> str:
    """Converts a log line's time to the format that the engine's API takes: ``seconds.nanoseconds``."""
    text = time.decode()
    return f"{round(datetime.fromisoformat(text[:19] + '+00:00').timestamp())}.{text[20:29]}"


class StreamMark(NamedTuple):
    """The position up to which stdout or stderr of a log was read: the time of the last line, and how many lines
    with that time were read. The time is empty before the first line.
    """

    time: bytes = b""
    lines: int = 0


@dataclass
class Cursor:
    """The position up to which a task's log was read. For stdout and for stderr, it has the time of the last line
    read, and how many lines with that time were read.
    """

    stdout: StreamMark = field(default_factory=StreamMark)
    stderr: StreamMark = field(default_factory=StreamMark)

    def __bool__(self) -> bool:
        return bool(self.stdout.time or self.stderr.time)

    @property
    def earliest(self) -> bytes:
        """The time from which on there may be lines that were not read; empty means from the beginning."""
        return min(self.stdout.time, self.stderr.time)

    @property
    def latest(self) -> bytes:
        """The time of the newest line read."""
        return max(self.stdout.time, self.stderr.time)

    def read(self, stream: int, time: bytes) -> None:
        """Advances the cursor of one stream past a line with this time."""
        if stream == STDOUT:
            mark = self.stdout
            self.stdout = StreamMark(time, mark.lines + 1 if mark.time == time else 1)
        else:
            mark = self.stderr
            self.stderr = StreamMark(time, mark.lines + 1 if mark.time == time else 1)

    def read_all(self, times: Iterable[tuple[int, bytes, int]]) -> None:
        """Advances the cursor past the lines that ``line_times`` has found, much faster than ``read`` would."""
        marks: dict[int, tuple[bytes, int]] = {STDOUT: self.stdout, STDERR: self.stderr}
        for stream, time, _ in times:
            last, count = marks[stream]
            marks[stream] = (time, count + 1 if last == time else 1)
        self.stdout, self.stderr = StreamMark(*marks[STDOUT]), StreamMark(*marks[STDERR])

    def settle(self, time: bytes) -> None:
        """Gives a starting position to each stream that has none yet, so that older lines are not read later. The
        position is ``time``, or that of the other stream if that is earlier.
        """
        bound = min(time, self.latest) if self else time
        self.stdout = self.stdout if self.stdout.time else StreamMark(bound, 0)
        self.stderr = self.stderr if self.stderr.time else StreamMark(bound, 0)

    def copy(self) -> "Cursor":
        return Cursor(self.stdout, self.stderr)


class Resumption:
    """Drops the lines that were read before when a container's log is read again from an earlier time. ``cursor``
    is the position up to which the log was read.
    """

    def __init__(self, cursor: Cursor) -> None:
        self._cursor = cursor
        self._known = {STDOUT: cursor.stdout, STDERR: cursor.stderr}
        self._may_repeat = bool(cursor)

    def take(self, frames: bytes) -> bytes:
        """Returns the frames whose lines were not read before, and advances the cursor past them."""
        if not self._may_repeat:
            self._cursor.read_all(line_times(frames))
            return frames
        fresh, start, all_new = [], 0, True
        for stream, time, end in line_times(frames):
            if self._is_new(stream, time):
                self._cursor.read(stream, time)
                fresh.append(frames[start:end])
            else:
                all_new = False
            start = end
        return frames if all_new else b"".join(fresh)

    def _is_new(self, stream: int, time: bytes) -> bool:
        known = self._known[stream]
        if time != known.time:
            return time > known.time
        if known.lines == 0:
            return True
        self._known[stream] = StreamMark(known.time, known.lines - 1)
        return False


class FollowedResumption(Resumption):
    """Drops the lines that were read before from a container's log that is followed, as with ``docker logs
    --follow``. Unlike ``Resumption``, it also drops the lines that Docker Engine 20.10 repeats after a log
    rotation, when it reads the new file twice.

    A line whose time goes back counts as a repetition only if that time was seen before, because the host's clock
    may have been set back.
    """

    def __init__(self, cursor: Cursor) -> None:
        super().__init__(cursor)
        self._may_repeat = True
        self._recent: deque[bytes] = deque(maxlen=MAX_REPEATED_LINES)

    def _is_new(self, stream: int, time: bytes) -> bool:
        if not super()._is_new(stream, time):
            return False
        last = self._cursor.stdout if stream == STDOUT else self._cursor.stderr
        if time < last.time and time in self._recent:
            self._known[stream] = last
            return False
        self._recent.append(time)
        return True
