"""Decides in which order a reader gets the logs of a service or a task.

Lines that exist at the beginning are sorted by time over all nodes; a node that takes too long is not waited for.
Later lines are passed on as they come. Nodes that could not be asked are named at the end.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable

from pyswarm.common.docker.log_frames import PIECE_BYTES
from pyswarm.common.docker.log_merge import Chunk, Merge, joined
from pyswarm.common.errors import InvalidArgument, PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.manager.consensus.state import View
from pyswarm.manager.nodes.logs.nodefeed import BacklogEnd, FeedState, NodeFeed
from pyswarm.manager.nodes.logs.target import NO_LOGS, FoundLogs, LogTarget
from pyswarm.proto.v1 import logs_pb2 as pb

log = get_logger("logs")

#: A node that does not open its stream within this time counts as absent.
OPEN_TIMEOUT_S = 5.0
#: For how long a node that sends nothing holds up the lines of the others.
ORDER_TIMEOUT_S = 3.0
#: What a message has for each chunk besides its lines, which is mostly three IDs.
_CHUNK_OVERHEAD_BYTES = 90


class LogSubscription:
    """One reader's request for logs: merges the lines from all nodes into the messages for that reader.

    ``view`` returns the store's current state. ``notify`` is called with the ID of a node for which a request for
    logs is waiting to be sent. ``saved`` are the saved logs to read besides those of the store's tasks. Raises
    NotFound if the store has no such service or task.
    """

    def __init__(
        self,
        request: pb.ReadLogsRequest,
        view: Callable[[], View],
        *,
        clock: Clock,
        notify: Callable[[str], None],
        saved: FoundLogs = NO_LOGS,
    ) -> None:
        self.id = new_id()
        self._view = view
        self._clock = clock
        self._wakeup = asyncio.Event()
        self._began_ns = request.began_ns or round(clock.now() * 1e9)
        self._error: PyswarmError | None = None
        self.target = LogTarget(
            request, view(), saved, began_ns=self._began_ns, changed=self._wakeup.set, notify=notify
        )
        self._merge: Merge | None = Merge(self.target.feeds)
        self._owed_since_s: dict[str, float] = {}

    def sync(self) -> None:
        """Updates the subscription's tasks and nodes after a change of the store, and wakes the reader."""
        self.target.sync(self._view())
        self._wakeup.set()

    def end(self, error: PyswarmError | None = None) -> None:
        """Ends the subscription and discards buffered lines. If ``error`` is given, ``messages`` raises it."""
        self._error = error
        for feed in self.target.feeds.values():
            feed.close()
        self._wakeup.set()

    async def messages(self) -> AsyncGenerator[pb.ReadLogsMessage, None]:
        """Yields the reader's messages until no more lines can come, and finally a warning if logs are missing.

        Raises the error that was passed to ``end``.
        """
        yield pb.ReadLogsMessage(began_ns=self._began_ns)
        while True:
            self._wakeup.clear()
            message = self._next_message()
            if message is not None:
                yield message
            elif self._error is not None:
                raise self._error
            elif self._merge is None and self.target.is_exhausted:
                break
            else:
                await self._wait()
        if notice := self.target.notice(self._view()):
            yield pb.ReadLogsMessage(notice=notice)

    # --- timeouts ---

    async def _wait(self) -> None:
        deadlines = [since_s + ORDER_TIMEOUT_S for since_s in self._owed_since_s.values()]
        deadlines += [
            feed.waiting_since_s + OPEN_TIMEOUT_S for feed in self._unopened() if feed.waiting_since_s is not None
        ]
        if deadlines:
            await wait_at_most(self._wakeup, self._clock, max(min(deadlines) - self._clock.monotonic(), 0.0))
        else:
            await self._wakeup.wait()

    def _unopened(self) -> list[NodeFeed]:
        return [feed for feed in self.target.feeds.values() if feed.state in (FeedState.WAITING, FeedState.BROKEN)]

    def _expire_timeouts(self, now_s: float) -> None:
        for feed in self._unopened():
            if feed.waiting_since_s is None:
                feed.waiting_since_s = now_s
            elif now_s - feed.waiting_since_s >= OPEN_TIMEOUT_S:
                feed.give_up()

    # --- what comes next ---

    def _next_message(self) -> pb.ReadLogsMessage | None:
        now_s = self._clock.monotonic()
        self._expire_timeouts(now_s)
        message = pb.ReadLogsMessage()
        chunks: list[Chunk] = []
        size_bytes = 0
        # The message is filled with the lines that have arrived, and never waits for more.
        while size_bytes < PIECE_BYTES and (taken := self._take(message, now_s)):
            chunks += taken
            size_bytes += sum(len(chunk.frames) + _CHUNK_OVERHEAD_BYTES for chunk in taken)
        for chunk in joined(chunks):
            ordered = self.target.ordered(chunk.task_id)
            message.chunks.add(
                task_id=chunk.task_id,
                frames=chunk.frames,
                node_id=self.target.node_of(chunk.task_id),
                service_id=ordered.service_id,
                task_name=ordered.container.rpartition(".")[0] if ordered.is_saved else "",
            )
        if self._merge is None:
            message.gone.extend(self.target.forget_gone())
        return message if message.chunks or message.positions or message.gone else None

    def _take(self, message: pb.ReadLogsMessage, now_s: float) -> list[Chunk]:
        if self._merge is not None:
            return self._take_sorted(self._merge, message, now_s)
        return self._take_unsorted(message)

    def _take_sorted(self, merge: Merge, message: pb.ReadLogsMessage, now_s: float) -> list[Chunk]:
        """Returns the next chunks of the backlog (the log lines that existed when the reader made its request) in
        time order, as far as no node can still send older lines.

        A node that holds up the sorting for ``ORDER_TIMEOUT_S`` is no longer waited for. Positions from which to
        resume the logs of tasks without lines are added to ``message``.
        """
        for node_id in merge.owing:
            self._advance(merge, self.target.feeds[node_id], message)
        self._owed_since_s = {node_id: self._owed_since_s.get(node_id, now_s) for node_id in merge.owing}
        for node_id, since_s in self._owed_since_s.items():
            if now_s - since_s >= ORDER_TIMEOUT_S:
                merge.end(node_id)
        chunks = merge.take()
        if merge.done:
            self._merge, self._owed_since_s = None, {}
            self._wakeup.set()
        return chunks

    def _advance(self, merge: Merge, feed: NodeFeed, message: pb.ReadLogsMessage) -> None:
        """Moves one node's buffered log lines from ``feed`` into ``merge``, which sorts all nodes' lines by time,
        for as long as ``merge`` needs lines of that node.

        Once the node has no more lines from before the reader's request, it tells ``merge`` so. Positions from
        which to resume the logs of tasks without lines are added to ``message``.
        """
        while feed.node_id in merge.owing:
            item = feed.take()
            if isinstance(item, Chunk):
                try:
                    merge.put(feed.node_id, item)
                except InvalidArgument as exc:
                    log.warning("a node's logs cannot be read", node=feed.node_id, reason=str(exc))
                    feed.failures[item.task_id] = "its node sent lines that cannot be read"
                    feed.give_up()
            elif isinstance(item, BacklogEnd):
                message.positions.extend(feed.positions_without_lines())
                merge.end(feed.node_id)
            elif feed.is_exhausted:
                merge.end(feed.node_id)
            else:
                break

    def _take_unsorted(self, message: pb.ReadLogsMessage) -> list[Chunk]:
        """Returns buffered chunks of log lines from all nodes in turn, unsorted, up to about ``PIECE_BYTES``.

        Positions from which to resume the logs of tasks without lines are added to ``message``.
        """
        chunks: list[Chunk] = []
        size = 0
        feeds = list(self.target.feeds.values())
        while feeds and size < PIECE_BYTES:
            for feed in feeds:
                item = feed.take()
                if isinstance(item, Chunk):
                    chunks.append(item)
                    size += len(item.frames)
                elif isinstance(item, BacklogEnd):
                    message.positions.extend(feed.positions_without_lines())
            feeds = [feed for feed in feeds if feed.has_changes]
        return chunks
