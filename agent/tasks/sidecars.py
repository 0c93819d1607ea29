"""Lets a sidecar start only once its owner is up, and makes it end when its owner ends, even when no manager can
be reached.

- A sidecar waits for its owner's first successful health check only briefly, because the check may need the
  sidecar.
- If the owner has the capability NET_ADMIN, that wait has no limit. Such an owner may be a VPN client, and the
  sidecar's traffic must not bypass its tunnel.
"""

import asyncio
from collections.abc import Callable
from enum import Enum, auto

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.tasks.transitions import STARTING, UNHEALTHY, Situation, must_end
from pyswarm.common.services.start_times import extra_wait_s
from pyswarm.common.types import Task


class NetworkState(Enum):
    """The state of a task's network namespace for its sidecars: not ready yet, usable, or about to go away."""

    PENDING = auto()
    UP = auto()
    ENDING = auto()


def health_wait_s(container: ContainerInfo) -> float | None:
    """Returns for how long sidecars wait for the container's first successful health check. Returns None if they
    wait without a limit, or if the container does not await such a check.
    """
    check = container.health_check
    is_starting = container.running and container.health == STARTING and not container.paused
    if check is None or not is_starting or container.net_admin is not False:
        return None
    return extra_wait_s(check.start_period_s, check.interval_s, check.retries)


def network_state(
    situation: Situation, container: ContainerInfo | None, *, is_wait_over: bool = False
) -> NetworkState:
    """Returns the state of a task's network namespace for its sidecars.

    ``is_wait_over`` says that the task's first successful health check is no longer awaited. The task's ports are
    not waited for, because it may be a sidecar that listens on them.
    """
    is_unwanted = situation.allowed and must_end(situation.desired, dropped=situation.dropped)
    if situation.state.ended or situation.is_out_of_service or situation.evicted or is_unwanted:
        return NetworkState.ENDING
    is_up = container is not None and container.running and container.health not in (STARTING, UNHEALTHY)
    return NetworkState.UP if is_up or is_wait_over else NetworkState.PENDING


class SharedNetworks:
    """Coordinates sidecars with their owners. It tracks the state of each task's namespace, and the sidecars in it
    that have not ended.
    """

    def __init__(self) -> None:
        self._states: dict[str, NetworkState] = {}
        #: By the owner's and the sidecar's task id, the event that wakes the sidecar's loop.
        self._sidecars: dict[str, dict[str, asyncio.Event]] = {}
        self._changed = asyncio.Event()

    def state_for(self, task: Task) -> NetworkState:
        """Returns the state (PENDING, UP or ENDING) of the other task's network namespace in which ``task`` runs
        as a sidecar. For a task that has a namespace of its own, it is always UP.
        """
        if not task.spec.pyswarm.network_service:
            return NetworkState.UP
        return self._states.get(task.network_task_id, NetworkState.PENDING)

    def offer(self, task_id: str, state: NetworkState) -> None:
        """Sets the state of a task's network namespace and, if it has changed, wakes the task's sidecars. ENDING
        is final.
        """
        if self._states.get(task_id) not in (state, NetworkState.ENDING):
            self._states[task_id] = state
            for wake in self._sidecars.get(task_id, {}).values():
                wake.set()
            self._notify()

    def join(self, task: Task, wake: asyncio.Event) -> None:
        """Registers a sidecar, so that ``wake`` is set when the state of its owner's network namespace changes.
        Does nothing for other tasks.
        """
        if task.network_container:
            self._sidecars.setdefault(task.network_task_id, {})[task.id] = wake

    def leave(self, task: Task) -> None:
        """Unregisters an ended sidecar, so that its owner no longer waits for it before it stops. Does nothing for
        other tasks.
        """
        sidecars = self._sidecars.get(task.network_task_id, {})
        if sidecars.pop(task.id, None) is not None and not sidecars:
            del self._sidecars[task.network_task_id]
            self._notify()

    def sidecar_ids(self, task_id: str) -> frozenset[str]:
        """Returns the IDs of the task's sidecars that have not ended."""
        return frozenset(self._sidecars.get(task_id, ()))

    async def until_decided(self, task: Task) -> None:
        """Waits until the other task's network namespace, in which ``task`` is to run as a sidecar, is either
        usable or about to go away.
        """
        await self._until(lambda: self.state_for(task) is not NetworkState.PENDING)

    async def end_sidecars(self, task_id: str) -> None:
        """Tells a task's sidecars to end, and waits until they have ended.

        Sidecars must end first: if the task is a VPN client and stopped before them, their traffic would take the
        host's route.
        """
        self.offer(task_id, NetworkState.ENDING)
        await self._until(lambda: task_id not in self._sidecars)

    async def forget(self, task_id: str) -> None:
        """Ends a task's sidecars, and then forgets the state of the task's network namespace."""
        await self.end_sidecars(task_id)
        del self._states[task_id]

    async def _until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            await self._changed.wait()

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()
