"""Streams the logs of tasks in the engine's format. The client sees one stream, even if the stream from the
managers has to be reopened.

The position in each task's log is remembered, as a line's time and its number among the lines of that time. After
a break the leader is told these positions, so that no line is lost or repeated.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable, Container
from contextlib import aclosing
from functools import lru_cache

from pyswarm.common.docker.log_frames import (
    PART_BYTES,
    STDERR,
    STDOUT,
    SYSTEM,
    TASK_NAME_DETAIL,
    TEXT_OFFSET,
    Cursor,
    frame,
    line_times,
)
from pyswarm.common.errors import InvalidArgument, LimitReached, NotFound, PyswarmError
from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.common.runtime.log import get_logger
from pyswarm.proto.control.client import ControlClient
from pyswarm.proto.logs import cursor_of, position_of
from pyswarm.proto.v1 import logs_pb2 as pb

log = get_logger("gateway")

#: How long to retry for the first message, before anything was sent to the client.
OPEN_TIMEOUT_S = 5.0
#: How long to retry once the stream has begun. Managers may be elected, restarted or cut off while a client
#: follows the logs.
RECONNECT_TIMEOUT_S = 120.0
RETRY_S = 0.2
#: How much of unfinished lines is kept for one client. A longer line is sent in pieces.
MAX_UNFINISHED_BYTES = 8 * 1024 * 1024
_NODE, _SERVICE, _TASK = "com.docker.swarm.node.id", "com.docker.swarm.service.id", "com.docker.swarm.task.id"


class LogStream:
    """Streams the logs of a service or task to one client in the engine's format, and resumes after a break in the
    connection to the managers. ``control`` returns a client of the local manager.
    """

    def __init__(
        self,
        request: pb.ReadLogsRequest,
        control: Callable[[], Awaitable[ControlClient]],
        *,
        timestamps: bool,
        tty: bool,
        clock: Clock | None = None,
    ) -> None:
        self._request = request
        self._control = control
        self._timestamps = timestamps
        self._tty = tty
        self._clock = clock or SystemClock()
        self._cursors: dict[str, Cursor] = {}
        #: The parts so far of lines that the engine has split, by task and stream, and their total size.
        self._unfinished: dict[tuple[str, int], list[bytes]] = {}
        self._unfinished_bytes = 0
        options = request.options
        self._details = options.details
        self._wanted = {s for s, asked in ((STDOUT, options.stdout), (STDERR, options.stderr)) if asked}

    async def data(self) -> AsyncGenerator[bytes, None]:
        """Yields the log data for the client.

        The first piece is empty, and shows that the request is accepted. An error of the managers before that
        piece is raised; a later error is yielded as a message in the last piece.
        """
        try:
            async with aclosing(self._messages()) as messages:
                async for message in messages:
                    yield b"".join([self._shown(chunk) for chunk in message.chunks])
                    if self._unfinished:
                        yield self.flush(None if message.notice else message.gone)
                    if message.notice:
                        yield self._message(message.notice)
            yield self.flush()
        except PyswarmError as exc:
            if not self._request.began_ns:
                raise
            yield self.flush() + self._message(str(exc))

    def flush(self, task_ids: Container[str] | None = None) -> bytes:
        """Removes and returns the buffered incomplete lines of the tasks in ``task_ids``, or of all tasks. Call it
        when the rest of those lines will not come.
        """
        keys = [key for key in self._unfinished if task_ids is None or key[0] in task_ids]
        return b"".join(map(self._finish, keys))

    async def _messages(self) -> AsyncGenerator[pb.ReadLogsMessage, None]:
        """Yields the log messages from the managers. After a temporary failure, reconnects and resumes at the last
        positions.
        """
        heard_s, broken = self._clock.monotonic(), False
        while True:
            try:
                control = await self._control()
                async with aclosing(control.read_logs(self._continued())) as messages:
                    async for message in messages:
                        self._take(message)
                        yield message
                        heard_s, broken = self._clock.monotonic(), False
                return
            except NotFound:
                if not self._request.began_ns:
                    raise
                return  # The service or task was removed while the stream was broken, so no more logs will come.
            except PyswarmError as exc:
                if isinstance(exc, LimitReached) and not self._request.began_ns:
                    raise
                timeout_s = RECONNECT_TIMEOUT_S if self._request.began_ns else OPEN_TIMEOUT_S
                if not exc.retryable or self._clock.monotonic() - heard_s > timeout_s:
                    raise
                if not broken:
                    log.info("reconnecting to the log stream", reason=str(exc))
                broken = True
            await self._clock.sleep(RETRY_S)

    def _continued(self) -> pb.ReadLogsRequest:
        request = pb.ReadLogsRequest()
        request.CopyFrom(self._request)
        request.positions.extend(position_of(task_id, cursor) for task_id, cursor in self._cursors.items())
        return request

    def _take(self, message: pb.ReadLogsMessage) -> None:
        if message.began_ns:
            self._request.began_ns = message.began_ns
        for position in message.positions:
            self._cursors[position.task_id] = cursor_of(position)
        for task_id in message.gone:
            self._cursors.pop(task_id, None)

    # --- in the engine's format ---

    def _message(self, text: str) -> bytes:
        """Returns ``text`` in the form in which the engine reports an error within a log stream."""
        line = f"Error grabbing logs: {text}\n".encode()
        return line if self._tty else frame(SYSTEM, line)

    def _shown(self, chunk: pb.LogChunk) -> bytes:
        """Returns the lines of a chunk of a task's log in the client's format, leaving out stdout or stderr if the
        client has not asked for it. Also advances the remembered position in that log.
        """
        cursor = self._cursors.setdefault(chunk.task_id, Cursor())
        origin = (chunk.node_id, chunk.service_id, chunk.task_id, chunk.task_name)
        prefix = _details_of_origin(*origin)
        shown: list[bytes] = []
        times: list[tuple[int, bytes, int]] = []
        frames, start = chunk.frames, 0
        try:
            times.extend(line_times(frames))
        except InvalidArgument as exc:
            log.warning("a log cannot be read", task=chunk.task_id, reason=str(exc))
        cursor.read_all(times)
        for stream, time, end in times:
            text, start = frames[start + TEXT_OFFSET : end], end
            if stream not in self._wanted:
                continue
            head = time + b" " if self._timestamps else b""
            if self._details:
                attributes, _, text = text.partition(b" ")
                head += _details(attributes, *origin) if attributes else prefix
            if self._unfinished or len(text) >= PART_BYTES:
                shown.append(self._joined((chunk.task_id, stream), head, text))
            else:
                shown.append(self._framed(stream, head + text))
        return b"".join(shown)

    def _joined(self, key: tuple[str, int], head: bytes, text: bytes) -> bytes:
        """Buffers one part of a long line that the engine has split. Returns the whole line once its last part has
        come or the buffer is full, and otherwise empty bytes.

        A line has to be one frame: clients put the task's name before each frame, and the lines of other tasks may
        come between the parts.
        """
        part = text if key in self._unfinished else head + text
        self._unfinished.setdefault(key, []).append(part)
        self._unfinished_bytes += len(part)
        continues = len(text) >= PART_BYTES and not text.endswith(b"\n")
        return b"" if continues and self._unfinished_bytes <= MAX_UNFINISHED_BYTES else self._finish(key)

    def _finish(self, key: tuple[str, int]) -> bytes:
        text = b"".join(self._unfinished.pop(key))
        self._unfinished_bytes -= len(text)
        return self._framed(key[1], text)

    def _framed(self, stream: int, text: bytes) -> bytes:
        return text if self._tty else frame(stream, text)


@lru_cache(maxsize=256)
def _details_of_origin(node_id: str, service_id: str, task_id: str, task_name: str) -> bytes:
    """Returns the details of a line without attributes. Interleaved tasks have a chunk for nearly every line."""
    return _details(b"", node_id, service_id, task_id, task_name)


def _details(attributes: bytes, node_id: str, service_id: str, task_id: str, task_name: str) -> bytes:
    """Returns a log line's ``attributes`` merged with the IDs of its origin, as comma-separated ``key=value``
    pairs sorted by key, and a space. The IDs win, so that a container cannot fake where a line comes from.
    """
    pairs = dict(pair.partition("=")[::2] for pair in attributes.decode(errors="replace").split(",") if pair)
    pairs |= {_NODE: node_id, _SERVICE: service_id, _TASK: task_id, TASK_NAME_DETAIL: task_name}
    if not task_name:
        del pairs[TASK_NAME_DETAIL]
    return ",".join(f"{key}={pairs[key]}" for key in sorted(pairs)).encode() + b" "
