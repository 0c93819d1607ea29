"""Notices that a step of a task hangs, and says what the step waits for.

- A step hangs once it has taken longer than its limit. Failed attempts and the pauses between them count.
- A wait that may rightly take any time, as for a large image or for another task, does not count.
- A step that hangs is only reported. It goes on, because the engine or the kernel may still carry it out.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from pyswarm.agent.tasks.transitions import StepKind
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.text import escaped
from pyswarm.common.types import Task

STEP_LIMIT_S = 20.0
#: The limit for creating or starting a container. It is longer, because many tasks may have to take turns.
START_LIMIT_S = 60.0


class StepLimit(NamedTuple):
    """How long a step may take, and in ``awaited`` what it waits for, as a message names it."""

    awaited: str
    limit_s: float = STEP_LIMIT_S


_INSPECTION = StepLimit("the engine to answer about its container")


def limit_of(kind: StepKind | None, task: Task) -> StepLimit:
    """Returns the limit of a task's step. None stands for the inspection of its container."""
    match kind:
        case StepKind.MARK:
            return StepLimit("the node's disk to store the task")
        case StepKind.PREPARE:
            return StepLimit("its image, networks, volumes and container to be set up", START_LIMIT_S)
        case StepKind.START:
            return StepLimit("its volumes to be mounted and its container to start", START_LIMIT_S)
        case StepKind.STOP | StepKind.EVICT:
            return StepLimit("the engine to stop its container", STEP_LIMIT_S + task.stop_grace_s)
        case StepKind.REMOVE:
            return StepLimit("its container and volumes to be removed", START_LIMIT_S)
        case _:
            return _INSPECTION


class StepTimer:
    """Times the steps of one task. ``hang`` says what the present step waits for if it hangs, and is otherwise
    empty. ``on_change`` is called when ``hang`` changes.
    """

    def __init__(self, clock: Clock, on_change: Callable[[], None]) -> None:
        self.hang = ""
        self._clock = clock
        self._on_change = on_change
        self._limit: StepLimit | None = None
        self._due_s = 0.0
        self._error = ""
        self._counts = asyncio.Event()
        self._counts.set()
        self._timer: asyncio.Future[None] | None = None

    def begin(self, limit: StepLimit) -> None:
        """Starts timing a step. The time of a step that has failed runs on during the next attempt, and during
        inspections of the container between the attempts.
        """
        if limit == self._limit or (limit == _INSPECTION and self._limit is not None):
            return
        self.end()
        self._limit, self._due_s = limit, self._clock.monotonic() + limit.limit_s
        self._timer = TaskGroupOwner("agent").keep(self._run, "step-timer")

    def failed(self, error: str) -> None:
        """Notes the error with which an attempt at the step has failed."""
        self._error = escaped(error)
        if self.hang:
            self._describe()

    def succeeded(self, limit: StepLimit) -> None:
        """Stops timing if the step that has succeeded is the step that is being timed."""
        if limit == self._limit:
            self.end()

    def end(self) -> None:
        """Stops timing, because no step is due."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._limit, self._error = None, None, ""
        self._set_hang("")

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Encloses a wait whose time does not count."""
        began_s = self._clock.monotonic()
        self._counts.clear()
        try:
            yield
        finally:
            self._due_s += self._clock.monotonic() - began_s
            self._counts.set()

    async def _run(self) -> None:
        while (left_s := self._due_s - self._clock.monotonic()) > 0:
            await self._clock.sleep(left_s)
            await self._counts.wait()
        self._describe()

    def _describe(self) -> None:
        if self._limit is not None:
            text = f"it has waited over {self._limit.limit_s:.0f} s for {self._limit.awaited}"
            self._set_hang(f"{text}: {self._error}" if self._error else text)

    def _set_hang(self, hang: str) -> None:
        if hang != self.hang:
            self.hang = hang
            self._on_change()
