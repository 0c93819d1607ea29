"""Tells the managers whether a task has listened on one of its service's ports, which they then demand of the
task's successor.
"""

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.tasks.watches.interface import Wait, WatchedTask
from pyswarm.agent.tasks.watches.port_readiness import open_among, service_ports
from pyswarm.common.docker.update_order import has_watched_ports
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import TaskState

#: The first and the longest interval at which a running task is examined until it has listened.
_FIRST_POLL_S, _LONGEST_POLL_S = 0.25, 5.0


class Listening:
    """Finds out whether one task has listened."""

    def __init__(self, watched: WatchedTask, clock: Clock) -> None:
        self._watched = watched
        self._clock = clock
        self.has_listened = False

    def wait(self, container: ContainerInfo) -> Wait | None:
        is_due = self._watched.state is TaskState.RUNNING and self._is_unrecorded
        return self._keep_reporting(container.pid) if is_due else None

    async def examine(self, pid: int) -> None:
        """Looks once at the ports of the container with the process ``pid``, if the managers need to know."""
        if self._is_unrecorded and not self.has_listened:
            ports = service_ports(self._watched.task, self._watched.image_port)
            self.has_listened = bool(await open_among(pid, ports))

    @property
    def _is_unrecorded(self) -> bool:
        """Whether the managers have to know if the task listens, and have not stored that it does."""
        task = self._watched.task
        return has_watched_ports(task) and not task.status.has_listened

    async def _keep_reporting(self, pid: int) -> None:
        """Tells the managers that the task listens, once it does. The report is repeated until the call is
        cancelled, because the managers store it only once all of them are upgraded.
        """
        polls = Backoff(_FIRST_POLL_S, _LONGEST_POLL_S)
        while True:
            await self._clock.sleep(polls.next_s())
            await self.examine(pid)
            if self.has_listened:
                self._watched.report_again()
