"""Copies the end of a container's log from the engine into the host's saved logs, and tells the leader which logs
this host has.

The managers replace a task when they hear of its end, and its container is removed only later. So no replacement
waits for a log to be saved.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import aclosing, suppress

from msgspec.structs import replace

from pyswarm.agent.engine import (
    ContainerInfo,
    Engine,
    EngineError,
    EngineUnavailable,
    LogQuery,
    LogsUnreadable,
    NoSuchContainer,
)
from pyswarm.agent.logs.saved.store import SavedLogs
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.log_frames import epoch_text, lines
from pyswarm.common.errors import Unavailable
from pyswarm.common.ids import is_id
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Task, TaskState, TaskStatus
from pyswarm.common.types.saved_logs import SavedLog, SavedLogQuery, place_in_series

log = get_logger("agent")

MAX_LOG_BYTES = 1024 * 1024
#: An engine finds the end of a log only by a number of lines, so more and more lines are requested. Even empty
#: lines exceed ``MAX_LOG_BYTES`` with the last number.
_TAILS = (100, 3000, 30_000)
#: For how long the engine may hold up a container's removal by sending its log slowly.
READ_TIMEOUT_S = 10.0
#: For how long no log is requested whose collector was silent. To read a stopped container's log, the engine
#: starts its log driver again, which waits for the collector. So each removal would take ``READ_TIMEOUT_S``.
SILENT_COLLECTOR_S = 60.0
#: How many logs are read at once, which bounds the memory when a large service is removed.
_MAX_READS = 4
#: A label can be far longer than the name of any stack.
_MAX_STACK_CHARS = 255


class LogSaver:
    """Saves the logs of this host's containers. ``tasks`` returns the node's tasks by their IDs, each with its
    last observed status.
    """

    def __init__(
        self,
        engine: Engine,
        store: SavedLogs,
        clock: Clock,
        tasks: Callable[[], Mapping[str, tuple[Task, TaskStatus]]],
    ) -> None:
        self._engine = engine
        self._store = store
        self._clock = clock
        self._tasks = tasks
        self._reading = asyncio.Semaphore(_MAX_READS)
        #: Until when each silent log collector is avoided, in monotonic time.
        self._silent_until_s: dict[str, float] = {}
        #: The tasks of Docker Swarm whose containers had ended when their logs were saved.
        self._ended_former_ids: set[str] = set()

    async def before_removal(self, name: str) -> None:
        """Saves the log of a container that is about to be removed, if it is a task's. Raises EngineUnavailable,
        so that the removal waits for the engine. After any other failure, the container may go without its log.
        """
        if self._store.is_off:
            return
        try:
            container = await self._engine.inspect(name)
            if (known := self._tasks().get(container.task_id)) is not None:
                task, status = known
                # A task whose container could not start has an empty log, which users may ask for.
                if container.started or status.state is TaskState.FAILED:
                    await self._save(self._of_task(task, status), container)
            elif container.task_id:
                await self._save_unassigned(container, stack="")
        except (NoSuchContainer, LogsUnreadable):
            pass
        except EngineUnavailable:
            raise
        except (EngineError, OSError) as exc:
            log.warning("cannot save a container's log", container=name, reason=str(exc))

    async def save_former(self, stacks: Mapping[str, str]) -> list[str]:
        """Saves the logs of containers of Docker Swarm's tasks. ``stacks`` has their stacks by container ID.
        Returns a text for each log that could not be saved.
        """
        failures = []

        async def save(container_id: str, stack: str) -> None:
            try:
                with suppress(NoSuchContainer, LogsUnreadable):
                    container = await self._engine.inspect(container_id)
                    if container_id not in self._ended_former_ids:
                        await self._save_unassigned(container, stack)
                    if not container.running:
                        self._ended_former_ids.add(container_id)
            except (EngineError, OSError) as exc:
                failures.append(str(exc))

        if not self._store.is_off:
            await asyncio.gather(*(save(*item) for item in stacks.items()))
        return failures

    async def find(self, query: SavedLogQuery) -> list[SavedLog]:
        """Returns the records of the logs that the query selects. They include the node's own tasks, because the
        managers forget a task before its log is saved.
        """
        try:
            saved = await self._store.all()
        except OSError as exc:
            raise Unavailable(f"the saved logs cannot be read: {exc}") from exc
        unsaved = (
            self._of_task(task, status)
            for task, status in self._tasks().values()
            if task.service_id and task.id not in saved
        )
        return list(filter(query.selects, (*saved.values(), *unsaved)))

    def _of_task(self, task: Task, status: TaskStatus) -> SavedLog:
        now_s = self._clock.now()
        return SavedLog(
            task_id=task.id,
            service_id=task.service_id,
            container=task.container_name,
            stack=task.service_labels.get(STACK_LABEL, "")[:_MAX_STACK_CHARS],
            tty=task.spec.container_spec.tty,
            place=place_in_series(task, status),
            saved_s=now_s,
            last_line_s=now_s,
        )

    async def _save_unassigned(self, container: ContainerInfo, stack: str) -> None:
        """Saves the log of a container whose task this node does not have, by the container's name and labels."""
        task_id = container.name.rpartition(".")[2]
        if container.started and is_id(task_id) and is_id(container.service_id):
            saved = SavedLog(
                task_id=task_id,
                service_id=container.service_id,
                container=container.name,
                stack=stack[:_MAX_STACK_CHARS],
                tty=container.has_tty,
                saved_s=self._clock.now(),
            )
            await self._save(saved, container)

    async def _save(self, saved: SavedLog, container: ContainerInfo) -> None:
        # A running container's log is read without its collector.
        collector = "" if container.running else container.log_collector
        async with self._reading:
            frames, is_cut = await self._end_of(saved, collector)
            if is_cut and not frames and saved.task_id in await self._store.all():
                return  # A takeover has saved the log while its container ran, which is better than nothing.
            last = deque(lines(frames), maxlen=1)
            last_line_s = float(epoch_text(last[0].time)) if last else saved.saved_s
            await self._store.add(
                replace(saved, size_bytes=len(frames), last_line_s=last_line_s, is_cut=is_cut), frames
            )

    async def _end_of(self, saved: SavedLog, collector: str) -> tuple[bytes, bool]:
        """Returns the last frames of a container's log, up to ``MAX_LOG_BYTES``, and whether the log has earlier
        frames. If the engine is too slow, or fails at an earlier line, the result has fewer frames. It has none
        if ``collector``, the log collector on which the reading depends, has just been silent.
        """
        now_s = self._clock.monotonic()
        self._silent_until_s = {name: end_s for name, end_s in self._silent_until_s.items() if end_s > now_s}
        if collector in self._silent_until_s:
            log.warning("a log is not saved, because its collector does not answer", container=saved.container)
            return b"", True
        frames = b""
        try:
            async with asyncio.timeout(READ_TIMEOUT_S):
                for tail in _TAILS:
                    frames, line_count, is_full = await self._last_lines(saved, tail)
                    if is_full or line_count < tail:
                        return frames, is_full
        except TimeoutError:
            log.warning("the engine is too slow for the whole end of a log to be saved", container=saved.container)
            if collector and not frames:
                self._silent_until_s[collector] = self._clock.monotonic() + SILENT_COLLECTOR_S
        except (EngineUnavailable, LogsUnreadable, NoSuchContainer):
            raise
        except EngineError as exc:
            # A power cut can damage a line of the engine's file.
            log.warning("cannot save the whole end of a log", container=saved.container, reason=str(exc))
        return frames, True

    async def _last_lines(self, saved: SavedLog, tail: int) -> tuple[bytes, int, bool]:
        """Reads the last ``tail`` lines of a container's log. Returns the last frames that fit into
        ``MAX_LOG_BYTES``, the number of lines read, and whether any did not fit.
        """
        kept: deque[bytes] = deque()
        size_bytes = line_count = 0
        query = LogQuery(tail=tail, details=True, tty=saved.tty)
        async with aclosing(self._engine.logs(saved.container, query)) as pieces:
            async for frames in pieces:
                start = 0
                for line in lines(frames):
                    kept.append(frames[start : line.end])
                    start, line_count = line.end, line_count + 1
                size_bytes += len(frames)
                while size_bytes > MAX_LOG_BYTES:
                    size_bytes -= len(kept.popleft())
        return b"".join(kept), line_count, len(kept) < line_count
