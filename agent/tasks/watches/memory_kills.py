"""Counts the processes of a task that the kernel has killed for lack of memory, while the task has lived on."""

from pyswarm.agent.engine import OOM_EXIT_S, ContainerInfo
from pyswarm.agent.tasks.watches.interface import Wait, WatchedTask
from pyswarm.common.runtime.clock import Clock


class MemoryKills:
    """Counts the engine's ``oom`` events of one task. An event counts once the task has outlived it by
    ``OOM_EXIT_S``, because an earlier exit is reported as the kill of the task itself.
    """

    def __init__(self, watched: WatchedTask, clock: Clock) -> None:
        self._watched = watched
        self._clock = clock
        self.count = watched.task.status.memory_kills
        #: The kills that count at ``_due_s``, and the later kills. The two batches bound the rate of reports.
        self._due = self._later = 0
        self._due_s = 0.0

    def note(self) -> None:
        """Records that the engine has reported a kill."""
        if self._due:
            self._later += 1
        else:
            self._due, self._due_s = 1, self._clock.monotonic() + OOM_EXIT_S

    def wait(self, _container: ContainerInfo) -> Wait | None:
        return self._count_when_due() if self._due else None

    async def _count_when_due(self) -> None:
        await self._clock.sleep(max(self._due_s - self._clock.monotonic(), 0.0))
        self.count += self._due
        self._due, self._later, self._due_s = self._later, 0, self._clock.monotonic() + OOM_EXIT_S
        self._watched.report_again()
