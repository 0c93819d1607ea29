"""Tells the managers on which of its service's ports a task listens, which they then demand of the task's
successor.
"""

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.tasks.watches.interface import Wait, WatchedTask
from pyswarm.agent.tasks.watches.port_readiness import open_among, service_ports
from pyswarm.common.docker.update_order import has_watched_ports
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import TaskState

#: The first and the longest interval at which a running task is examined.
_FIRST_POLL_S, _LONGEST_POLL_S = 0.25, 5.0
#: The interval while the task listens on all of its ports, which seldom changes.
_ALL_OPEN_POLL_S = 60.0


class Listening:
    """Finds out whether one task has listened, and on which TCP ports it listens now."""

    def __init__(self, watched: WatchedTask, clock: Clock) -> None:
        self._watched = watched
        self._clock = clock
        self._polls = Backoff(_FIRST_POLL_S, _LONGEST_POLL_S)
        self._are_all_open = False
        self._examined_at_s = clock.monotonic()
        self._found: tuple[int, ...] | None = None
        self.has_listened = False

    @property
    def open_ports(self) -> tuple[int, ...]:
        """The TCP ports that were open when the task was last examined, perhaps before the agent's restart."""
        return self._watched.task.status.open_ports if self._found is None else self._found

    def wait(self, container: ContainerInfo) -> Wait | None:
        is_due = self._watched.state is TaskState.RUNNING and has_watched_ports(self._watched.task)
        return self._keep_reporting(container.pid) if is_due else None

    async def examine(self, pid: int) -> None:
        """Looks once at the ports of the container with the process ``pid``, if the managers need to know."""
        if has_watched_ports(self._watched.task):
            ports = service_ports(self._watched.task, self._watched.image_port)
            found = await open_among(pid, ports)
            self._are_all_open, self._examined_at_s = found == ports, self._clock.monotonic()
            self.has_listened = self.has_listened or bool(found)
            self._found = tuple(sorted(number for protocol, number in found if protocol == "tcp"))

    @property
    def _is_recorded(self) -> bool:
        """Whether the managers have stored all that was found."""
        stored = self._watched.task.status
        return stored.open_ports == self.open_ports and (stored.has_listened or not self.has_listened)

    async def _keep_reporting(self, pid: int) -> None:
        """Tells the managers whenever the task's open ports differ from the stored ones, until the call is
        cancelled.
        """
        while True:
            is_settled = self._are_all_open and self._is_recorded
            due_s = self._examined_at_s + (_ALL_OPEN_POLL_S if is_settled else self._polls.next_s())
            await self._clock.sleep(max(due_s - self._clock.monotonic(), 0.0))
            await self.examine(pid)
            if not self._is_recorded:
                self._watched.report_again()
