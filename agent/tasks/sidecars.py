"""Lets a sidecar run only while its owner is up, even when no manager can be reached.

A sidecar is a task that runs in the network namespace of another task, which is its owner.
"""

import asyncio
from collections.abc import Callable
from enum import Enum, auto

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.tasks.transitions import STARTING, UNHEALTHY, Situation, must_end
from pyswarm.common.types import Task


class NetworkState(Enum):
    """The state of a task's network namespace for the sidecars that share it: not ready yet, usable, or about to
    go away.
    """

    PENDING = auto()
    UP = auto()
    ENDING = auto()


def network_state(situation: Situation, container: ContainerInfo | None) -> NetworkState:
    """Returns the state of a task's network namespace for its sidecars: ENDING if the task has ended or must end,
    UP if its container runs and is neither unhealthy nor awaiting its first successful health check, and otherwise
    PENDING.

    The task's ports are not waited for, because it may be a sidecar that listens on them.
    """
    is_unwanted = situation.allowed and must_end(situation.desired, dropped=situation.dropped)
    if situation.state.ended or situation.unhealthy or situation.evicted or is_unwanted:
        return NetworkState.ENDING
    is_up = container is not None and container.running and container.health not in (STARTING, UNHEALTHY)
    return NetworkState.UP if is_up else NetworkState.PENDING


class SharedNetworks:
    """Coordinates sidecars with the tasks whose network namespaces they share. It tracks the state of each task's
    namespace, and the sidecars in it that have not ended.
    """

    def __init__(self) -> None:
        self._states: dict[str, NetworkState] = {}
        #: By the owner's and the sidecar's task id, the event that wakes the sidecar's loop.
        self._sidecars: dict[str, dict[str, asyncio.Event]] = {}
        self._changed = asyncio.Event()

    def state_for(self, task: Task) -> NetworkState:
        """Returns the state of the network namespace that a sidecar shares. For a task that is no sidecar, it is
        always UP.
        """
        if not task.spec.pyswarm.network_service:
            return NetworkState.UP
        return self._states.get(task.network_task_id, NetworkState.PENDING)

    def offer(self, task_id: str, state: NetworkState) -> None:
        """Sets the state of a task's network namespace, and wakes the task's sidecars if it has changed. ENDING is
        final.
        """
        if self._states.get(task_id) not in (state, NetworkState.ENDING):
            self._states[task_id] = state
            for wake in self._sidecars.get(task_id, {}).values():
                wake.set()
            self._notify()

    def join(self, task: Task, wake: asyncio.Event) -> None:
        """Registers a sidecar with its owner, so that ``wake`` is set when the state of the owner's network
        changes. Does nothing for other tasks.
        """
        if task.network_container:
            self._sidecars.setdefault(task.network_task_id, {})[task.id] = wake

    def leave(self, task: Task) -> None:
        """Unregisters a sidecar that has ended, so that its owner no longer waits for it. Does nothing for other
        tasks.
        """
        sidecars = self._sidecars.get(task.network_task_id, {})
        if sidecars.pop(task.id, None) is not None and not sidecars:
            del self._sidecars[task.network_task_id]
            self._notify()

    async def until_decided(self, task: Task) -> None:
        """Waits until the network namespace that a sidecar shares is either up or ending."""
        await self._until(lambda: self.state_for(task) is not NetworkState.PENDING)

    async def end_sidecars(self, task_id: str) -> None:
        """Tells a task's sidecars to end, and waits until they have ended.

        Sidecars must end before their owner: if the owner is a VPN and stopped first, their traffic would take the
        host's route.
        """
        self.offer(task_id, NetworkState.ENDING)
        await self._until(lambda: task_id not in self._sidecars)

    async def forget(self, task_id: str) -> None:
        """Ends a task's sidecars, and then forgets the state of its network namespace."""
        await self.end_sidecars(task_id)
        del self._states[task_id]

    async def _until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            await self._changed.wait()

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()
