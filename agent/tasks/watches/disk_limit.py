"""Watches the writable layer of a task that has a disk limit."""

from pyswarm.agent.engine import ContainerInfo, Engine, EngineError
from pyswarm.agent.tasks.watches.interface import Wait
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Task

log = get_logger("agent")

MEASURE_INTERVAL_S = 10.0
#: The longest grace period of an evicted task. The task goes on writing while it stops, so a longer period of its
#: own does not apply.
EVICTION_GRACE_S = 2.0


class DiskLimit:
    """Measures one container's writable layer at intervals, to find out when it exceeds the task's disk limit."""

    def __init__(self, task: Task, engine: Engine, clock: Clock) -> None:
        self._engine = engine
        self._clock = clock
        self._container_name = task.container_name
        self.limit_bytes = task.spec.pyswarm.disk_limit_bytes
        self._due_s = clock.monotonic() + MEASURE_INTERVAL_S
        #: The usage that was found above the limit, or 0.
        self.exceeded_bytes = 0

    def wait(self, container: ContainerInfo) -> Wait | None:
        return self._until_exceeded() if self.limit_bytes and not self.exceeded_bytes else None

    async def _until_exceeded(self) -> None:
        """Measures the container at intervals, and returns when its disk usage is above the limit. Cancelling the
        call and calling again does not postpone the next measurement.
        """
        while True:
            await self._clock.sleep(max(0.0, self._due_s - self._clock.monotonic()))
            try:
                used_bytes = await self._engine.disk_usage(self._container_name)
            except EngineError as exc:
                log.debug("cannot measure a container", container=self._container_name, reason=str(exc))
                used_bytes = 0
            self._due_s = self._clock.monotonic() + MEASURE_INTERVAL_S
            if used_bytes > self.limit_bytes:
                self.exceeded_bytes = used_bytes
                return
