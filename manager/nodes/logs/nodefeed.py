"""Tracks what one node sends for one reader of container logs: the requested tasks, the lines received, and the
position reached in each task's log.

A node's stream may break and be opened again. The positions that are kept here say where it has to resume.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto

from pyswarm.common.docker.log_frames import TIME_CHARS, Cursor
from pyswarm.common.docker.log_merge import Chunk
from pyswarm.common.errors import InvalidArgument, PermissionDenied
from pyswarm.common.runtime.recent import remember
from pyswarm.common.text import one_line
from pyswarm.proto.errors import SessionInvalid
from pyswarm.proto.logs import cursor_of, position_of
from pyswarm.proto.v1 import logs_pb2 as pb

#: The most bytes of logs in one message of a node. Agents send only a fraction of this at once.
MAX_MESSAGE_BYTES = 2 * 1024 * 1024
#: A node's next message is taken only when less than this waits for the reader. It is also the node's credit,
#: because gRPC would receive and buffer megabytes of the messages that are not taken.
MAX_WAITING_BYTES = 64 * 1024
MAX_FAILURE_CHARS = 300
#: How many of the latest failures are kept. A followed log gets new tasks all the time, so its failures have no
#: natural limit.
MAX_FAILURES = 1000


class FeedState(Enum):
    """The state of the stream on which a node sends logs for one reader's subscription.

    - ``WAITING``: the node has not opened the stream yet.
    - ``OPEN``: the node is sending.
    - ``BROKEN``: the stream ended too early, and the node has to be asked again.
    - ``ABSENT``: the node is not waited for any more.
    - ``DONE``: the node has sent everything, or its logs are no longer wanted.
    """

    WAITING = auto()
    OPEN = auto()
    BROKEN = auto()
    ABSENT = auto()
    DONE = auto()


class BacklogEnd:
    """Marks the place in a node's stream of log lines where the backlog ends: the lines that existed already when
    the reader made its request.
    """


@dataclass
class OrderedTask:
    """A task whose log was requested from a node, with the position up to which the log has arrived."""

    task_id: str
    service_id: str
    container: str
    tty: bool
    whole: bool = False
    cursor: Cursor = field(default_factory=Cursor)
    #: Whether no container of the task will be started any more.
    ended: bool = False
    #: Whether the store has no record of the task any more.
    gone: bool = False
    #: Whether the node has sent the whole log.
    finished: bool = False
    #: Whether the task is known only from its saved log.
    is_saved: bool = False

    def message(self) -> pb.LogTask:
        """Returns the protobuf message that asks the node for this task's log, from the current position on."""
        return pb.LogTask(
            task_id=self.task_id,
            container=self.container,
            tty=self.tty,
            ended=self.ended,
            whole=self.whole,
            position=position_of(self.task_id, self.cursor) if self.cursor else None,
        )


class NodeFeed:
    """Tracks which task logs one node should send for one subscription, and buffers the received lines for the
    reader.

    ``changed`` is called when there may be something for the reader. ``notify`` is called with the node's ID when
    a request for logs is waiting to be sent to the node.
    """

    def __init__(
        self, node_id: str, options: pb.LogOptions, *, changed: Callable[[], None], notify: Callable[[str], None]
    ) -> None:
        self.node_id = node_id
        self.state = FeedState.WAITING
        self.tasks: dict[str, OrderedTask] = {}
        self.failures: dict[str, str] = {}
        #: Since when the node has been expected to open a stream. The subscription sets it.
        self.waiting_since_s: float | None = None
        self._options = options
        self._changed = changed
        self._notify = notify
        self._waiting: deque[Chunk | BacklogEnd] = deque()
        self._waiting_bytes = 0
        #: The bytes that the reader has taken since the node was last given credit.
        self._taken_bytes = 0
        self._room = asyncio.Event()
        self._stream = 0
        self._begun = False
        self._untold: set[str] = set()

    # --- orders ---

    def order(self, ordered: OrderedTask) -> None:
        """Asks the node for the log of one more task."""
        self.tasks[ordered.task_id] = ordered
        self._tell(ordered.task_id)

    def end(self, task_id: str, *, gone: bool) -> None:
        """Records that a task has ended, and tells the node. ``gone`` means that the store no longer has the
        task.
        """
        ordered = self.tasks.get(task_id)
        if ordered is None:
            return
        # The reader keeps its position in a saved log, which would otherwise be sent again after a break.
        ordered.gone = ordered.gone or (gone and not ordered.is_saved)
        if not ordered.ended:
            ordered.ended = True
            self._tell(task_id)

    def _tell(self, task_id: str) -> None:
        self._untold.add(task_id)
        self._notify(self.node_id)

    @property
    def is_interrupted(self) -> bool:
        """Whether the node should be asked for its logs again. That is so if its stream broke, or if the node is
        no longer waited for but the reader follows the logs (``--follow``).
        """
        return self.state is FeedState.BROKEN or (self.state is FeedState.ABSENT and self._options.follow)

    def restart(self) -> None:
        """Requests all unfinished logs from the node again, unless the node has sent everything or ``close`` was
        called. From now on, messages from the node's previous streams are refused.
        """
        if self.state is FeedState.DONE:
            return
        if self.state is FeedState.ABSENT:
            self.waiting_since_s = None
        self._stop(FeedState.WAITING)
        self._begun = False
        self._notify(self.node_id)

    def next_order(self, subscription_id: str) -> pb.LogOrder | None:
        """Returns the next request for logs to send to the node, or None if there is nothing to send.

        The first request, also after ``restart``, has the reader's options and all tasks whose logs are
        unfinished. Later requests have the tasks that were added or have ended since, and credit for the lines
        that the reader has taken. Nothing is sent while the node's stream is broken, while the node is not waited
        for, or once its logs are complete or no longer wanted.
        """
        if self.state in (FeedState.ABSENT, FeedState.DONE, FeedState.BROKEN):
            return None
        order = pb.LogOrder(subscription_id=subscription_id)
        if not self._begun:
            order.options.CopyFrom(self._options)
            order.credit_bytes = MAX_WAITING_BYTES - self._waiting_bytes
            told = [ordered for ordered in self.tasks.values() if not ordered.finished]
        elif self._untold or self._is_credit_due:
            order.credit_bytes = self._taken_bytes
            told = [self.tasks[i] for i in self._untold if i in self.tasks and not self.tasks[i].finished]
        else:
            return None
        self._begun, self._taken_bytes = True, 0
        self._untold.clear()
        order.tasks.extend(ordered.message() for ordered in told)
        return order

    @property
    def _is_credit_due(self) -> bool:
        return self._taken_bytes >= MAX_WAITING_BYTES // 2

    # --- what the node sends ---

    def open(self) -> int:
        """Registers a new stream of logs from the node, and returns its number for later calls. Raises
        SessionInvalid if no stream is expected.
        """
        if self.state is not FeedState.WAITING:
            raise SessionInvalid("no request is pending for these logs")
        self._stream += 1
        self.state = FeedState.OPEN
        self._changed()
        return self._stream

    async def put(self, stream: int, message: pb.PublishLogsMessage) -> None:
        """Buffers a message of log lines from the node, waiting while the buffer is full, and records how far each
        task's log has arrived. ``stream`` is the number that ``open`` returned.

        Raises SessionInvalid if the stream was replaced or is no longer wanted, PermissionDenied for logs that
        were not requested, and InvalidArgument for a message that is too large or has an invalid position.
        """
        while self._waiting_bytes >= MAX_WAITING_BYTES and stream == self._stream:
            self._room.clear()
            await self._room.wait()
        if stream != self._stream:
            raise SessionInvalid("the stream was replaced, or is not wanted any more")
        self._check(message)
        self.waiting_since_s = None
        for chunk in message.chunks:
            self._waiting.append(Chunk(chunk.task_id, chunk.frames))
            self._waiting_bytes += len(chunk.frames)
        for position in message.positions:
            self.tasks[position.task_id].cursor = cursor_of(position)
        for end in message.ends:
            self.tasks[end.task_id].finished = True
            if end.failure:
                remember(self.failures, end.task_id, one_line(end.failure, MAX_FAILURE_CHARS), MAX_FAILURES)
        if message.caught_up:
            self._waiting.append(BacklogEnd())
        self._changed()

    def _check(self, message: pb.PublishLogsMessage) -> None:
        for part in (message.chunks, message.positions, message.ends):
            named: Sequence[pb.LogChunk | pb.LogPosition | pb.LogEnd] = part
            for item in named:
                if item.task_id not in self.tasks:
                    raise PermissionDenied("the log of a task that was not requested")
        if sum(len(chunk.frames) for chunk in message.chunks) > MAX_MESSAGE_BYTES:
            raise InvalidArgument(f"at most {MAX_MESSAGE_BYTES} bytes of logs fit into one message")
        for position in message.positions:
            if max(len(position.stdout_time), len(position.stderr_time)) > TIME_CHARS:
                raise InvalidArgument("the position in a log has no valid time")

    def finish(self, stream: int) -> None:
        """Marks all logs as complete, because the node has closed the stream normally.

        If the reader follows the logs (``--follow``), the node should not have closed it, so the stream counts as
        broken. A stream that was replaced is ignored.
        """
        if stream != self._stream:
            return
        if self._options.follow:
            self.broke(stream)
            return
        for ordered in self.tasks.values():
            ordered.finished = True
        self._stop(FeedState.DONE)

    def broke(self, stream: int) -> None:
        """Records that the node's stream of logs with the number ``stream`` has broken, so that the node is asked
        again. Does nothing if that stream has already ended or been replaced.
        """
        if stream == self._stream:
            self._stop(FeedState.BROKEN)

    def give_up(self) -> None:
        """Stops waiting for the node's logs, for example because the node is down or does not answer. The lines
        that the node has sent still go to the reader.
        """
        if self.state is not FeedState.DONE:
            self._stop(FeedState.ABSENT)

    def close(self) -> None:
        """Discards the buffered log lines, and stops requesting and accepting logs from this node for good."""
        self._waiting.clear()
        self._stop(FeedState.DONE)

    def _stop(self, state: FeedState) -> None:
        self.state = state
        self._stream += 1
        self._room.set()
        self._changed()

    # --- what the reader takes ---

    @property
    def is_exhausted(self) -> bool:
        """Whether the buffer is empty and the node has finished or is no longer waited for."""
        return not self._waiting and self.state in (FeedState.ABSENT, FeedState.DONE)

    @property
    def has_given_all(self) -> bool:
        """Whether the buffer is empty and the node has sent every requested task's log to its end."""
        return not self._waiting and all(ordered.finished for ordered in self.tasks.values())

    @property
    def has_changes(self) -> bool:
        """Whether the buffer holds an item for the reader."""
        return bool(self._waiting)

    def take(self) -> Chunk | BacklogEnd | None:
        """Removes and returns the oldest buffered item, or None if the buffer is empty. The item is a chunk of one
        task's log lines, or a BacklogEnd, which follows the lines that existed when the reader made its request.
        """
        if not self._waiting:
            return None
        item = self._waiting.popleft()
        if isinstance(item, Chunk):
            self._waiting_bytes -= len(item.frames)
            self._taken_bytes += len(item.frames)
            if self._is_credit_due:
                self._notify(self.node_id)
        if self._waiting_bytes < MAX_WAITING_BYTES:
            self._room.set()
        return item

    def positions_without_lines(self) -> list[pb.LogPosition]:
        """Returns the position from which to resume each task's log, for the tasks whose position has a timestamp
        but counts no lines.

        The reader has to be sent these positions. It derives the other tasks' positions from the lines that it
        receives.
        """
        return [
            position_of(task_id, ordered.cursor)
            for task_id, ordered in self.tasks.items()
            if ordered.cursor and not (ordered.cursor.stdout.lines or ordered.cursor.stderr.lines)
        ]

    def forget_gone(self) -> list[str]:
        """Drops the tasks that were removed from the store and whose logs are complete, and returns their IDs.
        Drops none while lines are buffered.
        """
        if self._waiting:
            return []
        gone = [task_id for task_id, ordered in self.tasks.items() if ordered.gone and ordered.finished]
        for task_id in gone:
            del self.tasks[task_id]
        return gone
