"""Logs of the cluster in the engine's format, in one stream even if the stream from the managers has to be
reopened.

The position in each task's log is remembered, as a line's time and its number among the lines of that time. After
a break the leader is told these positions, so that no line is lost or repeated.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable, Container
from contextlib import aclosing

from pyswarm.common.docker.log_frames import PART_BYTES, STDERR, STDOUT, SYSTEM, Cursor, frame, lines
from pyswarm.common.errors import InvalidArgument, LimitReached, NotFound, PyswarmError
from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.common.runtime.log import get_logger
from pyswarm.proto.control.client import ControlClient
from pyswarm.proto.logs import cursor_of, position_of
from pyswarm.proto.v1 import logs_pb2 as pb

log = get_logger("gateway")

#: For the first answer, before anything was sent to the client.
OPEN_TIMEOUT_S = 5.0
#: For managers that are elected, restarted or cut off while a client follows.
RECONNECT_TIMEOUT_S = 120.0
RETRY_S = 0.2
#: How much of unfinished lines is kept for one client. A longer line is sent in pieces.
MAX_UNFINISHED_BYTES = 8 * 1024 * 1024
_NODE, _SERVICE, _TASK = "com.docker.swarm.node.id", "com.docker.swarm.service.id", "com.docker.swarm.task.id"


class LogStream:
    """The logs that one client asked for. ``control`` returns a client of the local manager."""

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
        """The data for the client. The first piece is empty, and says that the request is accepted; before that,
        the managers' errors are raised. Afterwards an error is written as the last piece."""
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
        """Returns the unfinished lines of these tasks, or of all, when no more of them will come."""
        keys = [key for key in self._unfinished if task_ids is None or key[0] in task_ids]
        return b"".join(map(self._finish, keys))

    async def _messages(self) -> AsyncGenerator[pb.ReadLogsMessage, None]:
        """The managers' messages, continued after breaks."""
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
                return  # removed while the stream was broken, so there is nothing more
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
        """A message in the form in which the engine reports errors within a stream."""
        said = f"Error grabbing logs: {text}\n".encode()
        return said if self._tty else frame(SYSTEM, said)

    def _shown(self, chunk: pb.LogChunk) -> bytes:
        cursor = self._cursors.setdefault(chunk.task_id, Cursor())
        context = {_NODE: chunk.node_id, _SERVICE: chunk.service_id, _TASK: chunk.task_id}
        prefix = _details("", context) + b" "
        shown: list[bytes] = []
        try:
            for line in lines(chunk.frames):
                cursor.read(line.stream, line.time)
                if line.stream not in self._wanted:
                    continue
                head, text = line.time + b" " if self._timestamps else b"", line.text
                if self._details:
                    attributes, _, text = text.partition(b" ")
                    head += _details(attributes.decode(errors="replace"), context) + b" " if attributes else prefix
                if self._unfinished or len(text) >= PART_BYTES:
                    shown.append(self._joined((chunk.task_id, line.stream), head, text))
                else:
                    shown.append(self._framed(line.stream, head + text))
        except InvalidArgument as exc:
            log.warning("a log cannot be read", task=chunk.task_id, reason=str(exc))
        return b"".join(shown)

    def _joined(self, key: tuple[str, int], head: bytes, text: bytes) -> bytes:
        """Returns a line once its last part has come. Clients put the task's name before each frame, and the lines
        of other tasks may come between the parts, so a line has to be one frame."""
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


def _details(attributes: str, context: dict[str, str]) -> bytes:
    """``key=value`` pairs, sorted by key. ``context`` wins, so that a container cannot fake where a line comes
    from."""
    pairs = dict(pair.partition("=")[::2] for pair in attributes.split(",") if pair) | context
    return ",".join(f"{key}={pairs[key]}" for key in sorted(pairs)).encode()
