"""Reads one task's log from its container: first the existing lines, then new lines as they come. The saved log
stands in for a container that was removed.

While a log is followed, the engine may be restarted and connections may break. The reader then continues after the
last line that it yielded, so that each line is yielded once.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress

from pyswarm.agent.engine import Engine, EngineUnavailable, LogQuery, NoSuchContainer
from pyswarm.agent.logs.notifier import LogNotifier
from pyswarm.agent.logs.saved import SavedLogs
from pyswarm.agent.logs.saved.reading import read_saved
from pyswarm.common.docker.log_frames import Cursor, FollowedResumption, Resumption, epoch_text, lines, time_text
from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.proto.v1 import logs_pb2 as pb

#: How often an engine that does not answer is asked again, even without an event.
RETRY_S = 2.0
BROKEN_OFF_S = 0.2
#: How many lines from the end of a running container's log are searched for the last line that was read, in order
#: to follow the log from there. If the line is not among them, the log is searched from the beginning.
NEAR_END_LINES = 1000


class TaskLog:
    """Reads one task's log, and keeps its position in ``cursor``.

    Call ``history`` once and then, to follow the log, ``live``. Both raise EngineError when the log cannot be
    read. A missing container is no error, and neither is an outage of the engine if the log is to be followed.
    """

    def __init__(
        self,
        task: pb.LogTask,
        options: pb.LogOptions,
        cursor: Cursor,
        *,
        engine: Engine,
        saved: SavedLogs,
        notifier: LogNotifier,
        clock: Clock,
    ) -> None:
        self.task_id = task.task_id
        self.cursor = cursor
        self._container = task.container
        self._tty = task.tty
        self._whole = task.whole
        self._ended = task.ended
        self._options = options
        self._engine = engine
        self._saved = saved
        self._has_read_saved = False
        self._notifier = notifier
        self._clock = clock

    def end(self) -> None:
        """Records that the task has ended, so that ``live`` stops waiting for its container to start."""
        self._ended = True
        self._notifier.wake(self.task_id)

    async def history(self) -> AsyncGenerator[bytes, None]:
        """Yields the existing lines of the log in Docker's log frames (each a header and a line), after the
        position in ``cursor`` if one is set. Yields nothing for a container that is gone or not created yet.
        """
        opened = time_text(self._clock.now())
        try:
            async with aclosing(self._existing_lines()) as present:
                async for frames in present:
                    yield frames
        except NoSuchContainer:
            pass
        except EngineUnavailable:
            if self._options.follow:
                return  # ``live`` tries again when the engine is back
            raise
        self.cursor.settle(opened)

    async def _existing_lines(self) -> AsyncGenerator[bytes, None]:
        """Yields the log's existing lines that the request asks for. A read that resumes at a position
        (``cursor``), or for which the leader wants the whole log, yields all remaining lines. Any other read is
        limited by the request's ``tail``.
        """
        tail, hidden = self._options.tail, False
        if self.cursor or self._whole:
            tail = -1
        elif tail == 0:
            # The last line is not wanted, but is read to know where following begins.
            tail, hidden = 1, True
            if not self._options.follow:
                return
        async with aclosing(self._read(follow=False, tail=tail)) as present:
            async for frames in present:
                if not hidden:
                    yield frames

    async def live(self) -> AsyncGenerator[bytes, None]:
        """Follows the log, and yields new lines in Docker's log frames (each a header and a line) until the
        container has ended and its last line was yielded. It waits for a container that is missing or has not
        started, until the task is known to have ended. It resumes after an outage of the engine.
        """
        if self._has_read_saved:
            return
        broke_off = False
        with self._notifier.listening(self.task_id) as changed:
            while True:
                changed.clear()
                try:
                    if not self.cursor:
                        async with aclosing(self.history()) as history:
                            async for frames in history:
                                yield frames
                    if not self.cursor:
                        raise EngineUnavailable("the engine does not answer yet")
                    found = await self._engine.inspect(self._container)
                    if found.running:
                        if broke_off:
                            # The engine has ended, or is about to.
                            await wait_at_most(changed, self._clock, BROKEN_OFF_S)
                        async with aclosing(self._following()) as following:
                            async for frames in following:
                                yield frames
                        broke_off = True
                        continue
                    if found.started or found.error:
                        async with aclosing(self._read(follow=False, tail=-1)) as rest:
                            async for frames in rest:
                                yield frames
                        return
                except NoSuchContainer:
                    pass
                except EngineUnavailable:
                    await wait_at_most(changed, self._clock, RETRY_S)
                    continue
                if self._ended:
                    return
                await changed.wait()

    async def _following(self) -> AsyncGenerator[bytes, None]:
        """Follows the container's log from the last line that was read, and yields new lines until the engine ends
        the stream, which usually means that the container or the engine has ended.
        """
        if max(self.cursor.stdout.lines, self.cursor.stderr.lines):
            try:
                async with aclosing(self._read(follow=True, tail=NEAR_END_LINES)) as following:
                    async for frames in following:
                        yield frames
                return
            except _CursorNotFound:
                pass
        async with aclosing(self._read(follow=True, tail=-1)) as following:
            async for frames in following:
                yield frames

    async def _read(self, *, follow: bool, tail: int) -> AsyncGenerator[bytes, None]:
        """Requests the log from the engine, and yields the lines that were not yielded before.

        Raises _CursorNotFound, before it yields anything, if the last line that was read is not among the last
        ``tail`` lines.
        """
        options, since, bound = self._options, self._options.since, b""
        if self.cursor:
            self.cursor.settle(self.cursor.latest)
            since = epoch_text(self.cursor.earliest)
            if tail >= 0:
                bound = self.cursor.latest
        query = LogQuery(
            stdout=options.stdout,
            stderr=options.stderr,
            follow=follow,
            since=since,
            until=options.until,
            tail=tail,
            details=options.details,
            tty=self._tty,
        )
        resumption = FollowedResumption(self.cursor) if follow else Resumption(self.cursor)
        async with aclosing(self._frames(query)) as log:
            async for frames in log:
                if bound and next(lines(frames)).time > bound:
                    raise _CursorNotFound
                bound = b""
                if fresh := resumption.take(frames):
                    yield fresh

    async def _frames(self, query: LogQuery) -> AsyncGenerator[bytes, None]:
        """Yields the frames that the query selects, from the task's saved log or else from its container."""
        if not (self._options.saved and self._saved.get(self.task_id)):
            # A task that is still in its service's history may have lost its container, as for its volumes.
            with suppress(NoSuchContainer):
                async with aclosing(self._engine.logs(self._container, query)) as log:
                    async for frames in log:
                        yield frames
                return
        if (saved := self._saved.get(self.task_id)) is None:
            raise NoSuchContainer(self._container)
        self._has_read_saved = True
        async with aclosing(read_saved(self._saved, saved, query)) as log:
            async for frames in log:
                yield frames


class _CursorNotFound(Exception):
    """The last line that was read is not near the end of the log, so the log must be searched from the
    beginning.
    """
