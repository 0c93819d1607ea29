"""Serves this node's part of one ``service logs`` request: sends the logs of its tasks to the leader in one
stream.

Existing lines are sent in the order of their timestamps, then new lines as they come. This node sends lines only
while it has credit, which the leader gives as the reader takes them. It reads only a limited amount ahead, so a
slow reader slows down the reading from the engine.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, aclosing
from typing import Any

from pyswarm.agent.engine import Engine
from pyswarm.agent.logs.notifier import LogNotifier
from pyswarm.agent.logs.reader import TaskLog
from pyswarm.agent.logs.saved import SavedLogs
from pyswarm.common.docker.log_frames import PIECE_BYTES, Cursor, line_times
from pyswarm.common.docker.log_merge import Chunk, Merge, joined
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.proto.logs import cursor_of, position_of
from pyswarm.proto.v1 import logs_pb2 as pb

#: How many chunks, of all tasks together, may wait for the leader. A chunk is what the engine gave at once.
MAX_WAITING = 4
#: How many ended logs are remembered. An order that crosses a log's end must not begin that log again.
MAX_ENDED = 1000


class Subscription:
    """Sends the logs of this node's tasks for one log request to the leader. Call ``run`` with the stream to write
    to. If the request follows the logs, ``order`` may add tasks meanwhile.
    """

    def __init__(
        self, order: pb.LogOrder, *, engine: Engine, saved: SavedLogs, notifier: LogNotifier, clock: Clock
    ) -> None:
        self._options = order.options
        self._engine = engine
        self._saved = saved
        self._notifier = notifier
        self._clock = clock
        self._logs: dict[str, TaskLog] = {}
        self._sent: dict[str, Cursor] = {}
        self._ends: list[pb.LogEnd] = []
        self._failed: set[str] = set()
        self._ended_ids: deque[str] = deque()
        self._pumps: TaskGroupOwner | None = None
        self._waiting: asyncio.Queue[Chunk | pb.LogEnd] = asyncio.Queue(MAX_WAITING)
        self._credit_bytes = order.credit_bytes
        self._credited = asyncio.Event()
        self.order(order.tasks)

    def add_credit(self, size_bytes: int) -> None:
        """Allows this many more bytes of lines to be sent."""
        self._credit_bytes += size_bytes
        self._credited.set()

    def order(self, tasks: Any) -> None:
        """Adds the logs of these tasks to those that are sent for this ``service logs`` request. For a task that
        is included already, it only records whether the task has ended.
        """
        for task in tasks:
            log = self._logs.get(task.task_id)
            if log is None:
                log = self._begin(task)
            if task.ended:
                log.end()

    def _begin(self, task: pb.LogTask) -> TaskLog:
        cursor = cursor_of(task.position)
        log = self._logs[task.task_id] = TaskLog(
            task,
            self._options,
            cursor,
            engine=self._engine,
            saved=self._saved,
            notifier=self._notifier,
            clock=self._clock,
        )
        self._sent[task.task_id] = cursor.copy()
        if self._pumps is not None:
            self._pumps.spawn(self._pump(log), "pump")
        return log

    async def run(self, stream: Any) -> None:
        """Writes the logs to ``stream``. Returns after the existing lines, or runs until cancelled if the logs are
        followed.
        """
        await self._history(stream)
        for log in self._logs.values():
            self._sent[log.task_id] = log.cursor.copy()
        await self._send(stream, [], caught_up=True)
        if not self._options.follow:
            return
        self._pumps = TaskGroupOwner("log-pumps")
        try:
            for task_id in self._logs.keys() - self._failed:
                self._pumps.spawn(self._pump(self._logs[task_id]), "pump")
            while True:
                await self._send_waiting(stream)
        finally:
            await self._pumps.stop()

    # --- what is there already ---

    async def _history(self, stream: Any) -> None:
        """Sends the existing lines of all logs, merged in the order of their timestamps."""
        merge = Merge(self._logs)
        async with AsyncExitStack() as stack:
            logs = {
                task_id: await stack.enter_async_context(aclosing(log.history()))
                for task_id, log in self._logs.items()
            }
            while not merge.done:
                owing = sorted(merge.owing)
                next_frames = await asyncio.gather(*(self._next(task_id, logs[task_id]) for task_id in owing))
                for task_id, frames in zip(owing, next_frames, strict=True):
                    if frames:
                        merge.put(task_id, Chunk(task_id, frames))
                    else:
                        merge.end(task_id)
                await self._send(stream, merge.take())

    async def _next(self, task_id: str, log: AsyncGenerator[bytes, None]) -> bytes:
        """Returns the next lines of a task's log in Docker's log frames (each a header and a line), or no bytes at
        its end. An error ends the log too, and its message is queued for the leader.
        """
        try:
            return await anext(log, b"")
        except PyswarmError as exc:
            self._ends.append(pb.LogEnd(task_id=task_id, failure=str(exc)))
            self._failed.add(task_id)
            return b""

    # --- what comes ---

    async def _pump(self, log: TaskLog) -> None:
        """Follows one task's log, and queues its new lines for sending to the leader. Finally it queues a notice
        that the log has ended, with the error if there was one.
        """
        end = pb.LogEnd(task_id=log.task_id)
        try:
            async with aclosing(log.live()) as live:
                async for frames in live:
                    await self._waiting.put(Chunk(log.task_id, frames))
        except PyswarmError as exc:
            end.failure = str(exc)
        await self._waiting.put(end)

    async def _send_waiting(self, stream: Any) -> None:
        """Waits until log lines, or notices that a task's log has ended, are queued, and sends what is queued to
        the leader, up to about ``PIECE_BYTES``.
        """
        chunks: list[Chunk] = []
        size = 0
        item: Chunk | pb.LogEnd | None = await self._waiting.get()
        while item is not None:
            if isinstance(item, Chunk):
                chunks.append(item)
                size += len(item.frames)
            else:
                self._ends.append(item)
                self._ended_ids.append(item.task_id)
            more = size < PIECE_BYTES and not self._waiting.empty()
            item = self._waiting.get_nowait() if more else None
        await self._send(stream, joined(chunks))
        while len(self._ended_ids) > MAX_ENDED:
            task_id = self._ended_ids.popleft()
            del self._logs[task_id], self._sent[task_id]

    # --- sending ---

    async def _send(self, stream: Any, chunks: list[Chunk], *, caught_up: bool = False) -> None:
        """Sends the chunks, which are pieces of tasks' logs, to the leader in messages of limited size. With
        ``caught_up``, the last message says that all existing lines were sent.
        """
        while True:
            while chunks and self._credit_bytes <= 0:
                self._credited.clear()
                await self._credited.wait()
            part: list[Chunk] = []
            size = 0
            while chunks and (not part or size + len(chunks[0].frames) <= PIECE_BYTES):
                part.append(chunks.pop(0))
                size += len(part[-1].frames)
            self._credit_bytes -= size
            message = self._message(part, caught_up=caught_up and not chunks)
            if message is not None:
                await stream.write(message)
            if not chunks:
                return

    def _message(self, chunks: list[Chunk], *, caught_up: bool) -> pb.PublishLogsMessage | None:
        """Builds a message for the leader with these pieces of logs, the positions up to which the logs have now
        been sent, and the queued notices of logs that have ended. Returns None if there is nothing to send.
        """
        if not (chunks or self._ends or caught_up):
            return None
        for chunk in chunks:
            self._sent[chunk.task_id].read_all(line_times(chunk.frames))
        moved = self._sent if caught_up else {chunk.task_id for chunk in chunks}
        ends, self._ends = self._ends, []
        return pb.PublishLogsMessage(
            chunks=[pb.LogChunk(task_id=chunk.task_id, frames=chunk.frames) for chunk in chunks],
            positions=[position_of(task_id, self._sent[task_id]) for task_id in moved],
            caught_up=caught_up,
            ends=ends,
        )
