"""Finds out when a starting task listens on its ports, so that it can be kept from getting requests too early."""

import asyncio
from typing import NamedTuple

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.host.listening import container_listeners, reachable_ports
from pyswarm.agent.tasks.transitions import HEALTHY
from pyswarm.agent.tasks.watches.interface import Wait, WatchedTask
from pyswarm.common.docker.update_order import Port, awaited_ports, declared_ports
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.services.start_times import LISTEN_TIMEOUT_S
from pyswarm.common.types import Task, TaskState

#: How long optional ports are waited for once the task listens on the necessary ports. Compose files often declare
#: ports that are not in use, such as a debugger's.
OPTIONAL_TIMEOUT_S = 5.0
_FIRST_POLL_S, _LONGEST_POLL_S = 0.02, 0.25


class AwaitedPorts(NamedTuple):
    """The ports on which a starting task has to listen before it counts as running.

    The task must listen on all ``required`` ports, to which the HTTPS proxy sends the requests for its service's
    domain names. If there are none, it must listen on at least one ``optional`` port. The remaining optional ports
    are waited for only briefly. The optional ports are those that the service publishes or declares, and only some
    tasks that take over from another task have any, as in an update of a Compose project.

    The wait for these two kinds times out. The wait for one of the ports in ``any_of``, and for all ports in
    ``inherited``, does not.
    """

    required: frozenset[Port] = frozenset()
    optional: frozenset[Port] = frozenset()
    any_of: frozenset[Port] = frozenset()
    inherited: frozenset[Port] = frozenset()


def ports_to_await(task: Task, image_port: int, *, has_health_check: bool) -> AwaitedPorts:
    """Returns the ports that a starting task has to open. A health check spares the task all but ``any_of`` and
    ``inherited``, because a check usually asks the loopback address, and so passes although no client can
    connect.
    """
    any_of = service_ports(task, image_port) if task.must_listen else frozenset()
    # A port that the service no longer declares was given up on purpose.
    inherited = any_of & {("tcp", number) for number in task.inherited_ports}
    if has_health_check:
        return AwaitedPorts(any_of=any_of, inherited=inherited)
    return AwaitedPorts(_domain_ports(task, image_port), frozenset(awaited_ports(task)), any_of, inherited)


def service_ports(task: Task, image_port: int) -> frozenset[Port]:
    """Returns the container ports of the task's domains, and those that its service publishes or exposes."""
    return _domain_ports(task, image_port) | declared_ports(task.ports, task.service_labels)


def published_ports(task: Task, image_port: int) -> frozenset[Port]:
    """Returns the container ports of the task's domains, and those that its service publishes."""
    return _domain_ports(task, image_port) | declared_ports(task.ports, {})


def _domain_ports(task: Task, image_port: int) -> frozenset[Port]:
    if task.domain_port is None:
        return frozenset()
    numbers = {task.domain_port or image_port, *task.domain_target.ports.values()} - {0}
    return frozenset(("tcp", number) for number in numbers)


async def open_among(pid: int, ports: frozenset[Port]) -> frozenset[Port]:
    """Returns those of ``ports`` on which others can reach the container with the process ``pid``."""
    return ports & await asyncio.to_thread(reachable_ports, pid, {protocol for protocol, _ in ports})


async def describe_closed(pid: int, ports: frozenset[Port]) -> str:
    """Returns the number of one of a container's closed ``ports``, with a remark if it is open on loopback."""
    listeners = await asyncio.to_thread(container_listeners, pid)
    on_loopback = ports & {("tcp", listener.port) for listener in listeners if listener.is_loopback}
    _, number = min(on_loopback or ports)
    return f"{number} (it is open only on loopback)" if on_loopback else str(number)


class PortReadiness:
    """Waits until one starting task listens on its ports. It reads the kernel's list of sockets, so the task sees
    no connection.
    """

    def __init__(self, watched: WatchedTask, clock: Clock) -> None:
        self._watched = watched
        self._clock = clock
        self._polls = Backoff(_FIRST_POLL_S, _LONGEST_POLL_S)
        self._deadline_s: float | None = None

    def wait(self, container: ContainerInfo) -> Wait | None:
        ports = self.awaited(container)
        return self._inspect_once_ready(container, ports) if ports else None

    def awaited(self, container: ContainerInfo) -> AwaitedPorts | None:
        """Returns the ports on which the container has to listen before its task counts as running. Returns None
        if there are no such ports, the container does not run or is not healthy, or the task is not starting.
        """
        watched = self._watched
        is_healthy = container.running and container.health in ("", HEALTHY)
        if watched.state is not TaskState.STARTING or not is_healthy:
            return None
        ports = ports_to_await(watched.task, watched.image_port, has_health_check=bool(container.health))
        return ports if any(ports) else None

    @property
    def has_timed_out(self) -> bool:
        """Whether the wait for the required and optional ports is over."""
        return self._deadline_s is not None and self._clock.monotonic() >= self._deadline_s

    async def missing(self, pid: int, ports: AwaitedPorts) -> frozenset[Port]:
        """Returns those of ``ports`` on which the container with the process ``pid`` does not listen yet: the
        missing ``ports.required``, or else the missing ``ports.optional``. Listening only on loopback does not
        count.

        The result is empty once the wait has timed out. That is ``LISTEN_TIMEOUT_S`` after the first call or, if
        that is sooner, ``OPTIONAL_TIMEOUT_S`` after all required ports (or, if there are none, one optional port)
        were found open. But while one of ``ports.inherited`` or all of ``ports.any_of`` are closed, these are the
        result, at any time.
        """
        now_s = self._clock.monotonic()
        if self._deadline_s is None:
            self._deadline_s = now_s + LISTEN_TIMEOUT_S
        if ports.inherited and (closed := ports.inherited - await open_among(pid, ports.inherited)):
            return closed
        if ports.any_of and not await open_among(pid, ports.any_of):
            return ports.any_of
        if self.has_timed_out:
            return frozenset()
        wanted = ports.required | ports.optional
        found = await open_among(pid, wanted)
        if found and ports.required <= found:
            self._deadline_s = min(self._deadline_s, now_s + OPTIONAL_TIMEOUT_S)
        return ports.required - found or wanted - found

    async def _inspect_once_ready(self, container: ContainerInfo, ports: AwaitedPorts) -> None:
        # The leader may withdraw the inherited ports meanwhile.
        while ports == self.awaited(container) and await self.missing(container.pid, ports):
            await self._clock.sleep(self._polls.next_s())
        self._watched.request_inspection()
