"""Limits how long a task's sidecars wait for the task to become healthy."""

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.tasks.sidecars import health_wait_s
from pyswarm.agent.tasks.watches.interface import Wait
from pyswarm.common.runtime.clock import Clock


class SidecarWait:
    """The timer of one task, which starts when its container is first seen waiting for its health check."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._since_s: float | None = None
        self._left_s: float | None = None

    def is_over(self, container: ContainerInfo | None) -> bool:
        """Returns whether the sidecars have waited long enough for the container. Call it before ``wait``."""
        self._left_s = None
        if container is not None and (wait_s := health_wait_s(container)) is not None:
            now_s = self._clock.monotonic()
            if self._since_s is None:
                self._since_s = now_s
            self._left_s = max(0.0, self._since_s + wait_s - now_s)
        return self._left_s == 0

    def wait(self, container: ContainerInfo) -> Wait | None:
        # The time is not read again, as the loop would miss an end that has come since ``is_over``.
        return self._clock.sleep(self._left_s) if self._left_s else None
