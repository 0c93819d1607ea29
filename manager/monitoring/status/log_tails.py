"""Fetches the last log lines of failed tasks for the status, once for each task."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing, suppress
from contextvars import Context

from msgspec.structs import replace

from pyswarm.common.docker import log_frames
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.text import MAX_EXCERPT_CHARS, one_line
from pyswarm.common.types.status import Problem
from pyswarm.proto.v1 import logs_pb2 as pb

ReadLogs = Callable[[pb.ReadLogsRequest], AsyncGenerator[pb.ReadLogsMessage, None]]

TAIL_LINES = 5
#: How many problems of a status get log lines, beginning with the first.
MAX_TAILS = 5
#: How long a status waits for log lines. A slow node must not hold up the status, so its lines appear in a later
#: status.
_WAIT_S = 0.3
_TIMEOUT_S = 10.0
_MAX_KEPT = 100


class LogTails:
    """Fetches and caches the last log lines of failed tasks, to show them with their problems. Only the leader
    uses it.
    """

    def __init__(self, read: ReadLogs) -> None:
        self._read = read
        self._owner = TaskGroupOwner("status.logs")
        #: The fetches of log lines, by the ID of the failed task, the oldest first.
        self._tails: dict[str, asyncio.Task[tuple[str, ...]]] = {}

    async def add_to(self, problems: Sequence[Problem]) -> tuple[Problem, ...]:
        """Returns the problems, with the last log lines of the failed task added to the first ``MAX_TAILS`` that
        name one. Lines that do not arrive within a short wait are left out, and a later call gets them.
        """
        wanted = [problem.task_id for problem in problems if problem.task_id][:MAX_TAILS]
        # The fetches run in an empty context, as all callers share the result and no caller is charged for it.
        started = {
            task_id: Context().run(self._owner.spawn, self._fetch(task_id), "fetch")
            for task_id in wanted
            if task_id not in self._tails
        }
        self._tails = dict([*self._tails.items(), *started.items()][-_MAX_KEPT:])
        if started:
            await asyncio.wait(started.values(), timeout=_WAIT_S)
        return tuple(replace(problem, log=problem.log or self._lines(problem.task_id)) for problem in problems)

    async def stop(self) -> None:
        """Cancels the fetches of log lines that are still running."""
        await self._owner.stop()

    def _lines(self, task_id: str) -> tuple[str, ...]:
        tail = self._tails.get(task_id)
        return tail.result() if tail is not None and _has_result(tail) else ()

    async def _fetch(self, task_id: str) -> tuple[str, ...]:
        options = pb.LogOptions(stdout=True, stderr=True, tail=TAIL_LINES)
        lines: list[str] = []
        # An error is ignored, because a problem is useful without its log.
        with suppress(PyswarmError, TimeoutError):
            messages = self._read(pb.ReadLogsRequest(task_id=task_id, options=options))
            async with asyncio.timeout(_TIMEOUT_S), aclosing(messages):
                async for message in messages:
                    texts = (line.text for chunk in message.chunks for line in log_frames.lines(chunk.frames))
                    lines += (one_line(text.decode(errors="replace"), MAX_EXCERPT_CHARS) for text in texts)
                    del lines[:-TAIL_LINES]
        # Lines that only underline or point at another one mean nothing without their indentation.
        return tuple(line for line in lines if any(map(str.isalnum, line)))


def _has_result(task: asyncio.Task[tuple[str, ...]]) -> bool:
    return task.done() and not task.cancelled() and task.exception() is None
