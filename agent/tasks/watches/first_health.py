"""Has a starting task count as healthy as soon as it passes one of its early health checks."""

from msgspec.structs import replace

from pyswarm.agent.engine import ContainerInfo, Engine, HealthCheck
from pyswarm.agent.tasks.early_checks import EarlyChecks, early_check_of
from pyswarm.agent.tasks.transitions import HEALTHY, STARTING, UNHEALTHY
from pyswarm.agent.tasks.watches.interface import Wait, WatchedTask
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import TaskState


class FirstHealth:
    """Runs the early health checks of one task while it starts."""

    def __init__(self, watched: WatchedTask, engine: Engine, clock: Clock) -> None:
        self._watched = watched
        self._checks = EarlyChecks(engine, clock, watched.task)

    def wait(self, container: ContainerInfo) -> Wait | None:
        check = self._due_check(container)
        return self._inspect_once_passed(container, check) if check else None

    def with_result(self, container: ContainerInfo) -> ContainerInfo:
        """Returns the container as healthy if it has passed a check, and the engine has no verdict yet."""
        # After a restart of the agent, only the task's state tells that a check has passed.
        has_passed = self._checks.has_passed or self._watched.state is TaskState.RUNNING
        if has_passed and container.health == STARTING and not container.paused:
            return replace(container, health=HEALTHY)
        return container

    def _due_check(self, container: ContainerInfo) -> HealthCheck | None:
        """Returns the health check that the agent has to run until its first success, or None."""
        if (shown := self._watched.running_container) is not None and shown.health == UNHEALTHY:
            return None  # Only the engine's own check can revise the engine's verdict.
        is_awaited = (
            self._watched.state is TaskState.STARTING and container.health == STARTING and not container.paused
        )
        return early_check_of(container, self._watched.task) if is_awaited else None

    async def _inspect_once_passed(self, container: ContainerInfo, check: HealthCheck) -> None:
        await self._checks.until_passed(container, check)
        self._watched.request_inspection()

    def close(self) -> None:
        """Stops watching a check that still runs."""
        self._checks.close()
