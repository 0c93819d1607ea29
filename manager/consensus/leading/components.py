"""Runs the background loops that only the leader has, such as the scheduler: starts them in order when this
manager becomes the leader, and stops them when it loses the leadership.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Protocol

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.log import get_logger
from pyswarm.manager.consensus.state.retries import PASSING_ERRORS

log = get_logger("leader")

RESTART_DELAY_S = 1.0
#: The longest pause after a failure. It is short, because the whole swarm waits for these loops.
_LONGEST_PAUSE_S = 2.0


class Component(Protocol):
    """A background loop that runs only while this manager leads, such as the scheduler.

    ``run`` is called again for each leadership and after each failure, so it has to start from the current state
    of the store.
    """

    async def run(self) -> None:
        """Does the component's work until it is cancelled."""
        ...


class LeaderComponents:
    """Starts and stops the leader's components (its background loops, such as the scheduler) together, and
    restarts a component that fails.

    ``prepare`` runs at the start of each leadership, before the components, and sets up what they all rely on. It
    is retried until it succeeds.
    """

    def __init__(
        self,
        components: Sequence[tuple[str, Component]],
        prepare: Callable[[], Coroutine[Any, Any, None]],
    ) -> None:
        self._components = components
        self._prepare = prepare
        self._owner: TaskGroupOwner | None = None
        self._changing = asyncio.Lock()

    async def start(self, term: int) -> None:
        """Starts the leader's background loops, such as the scheduler, once the constructor's ``prepare`` function
        has succeeded. Returns without waiting for that, and does nothing if the loops were started already.
        ``term`` is only logged.
        """
        async with self._changing:
            if self._owner is not None:
                return
            self._owner = TaskGroupOwner("leader")
            self._owner.keep(partial(self._run_all, self._owner), "start", longest_pause_s=_LONGEST_PAUSE_S)
            log.info("became leader", term=term)

    async def stop(self) -> None:
        """Cancels the leader's background loops and waits for their end. Call it when this manager loses the
        leadership or shuts down.
        """
        async with self._changing:
            if self._owner is None:
                return
            owner, self._owner = self._owner, None
            await owner.stop()
            log.info("no longer leader")

    async def _run_all(self, owner: TaskGroupOwner) -> None:
        while True:
            try:
                await self._prepare()
                break
            except PASSING_ERRORS as exc:
                log.warning("cannot start the leader's components yet", reason=str(exc))
            await asyncio.sleep(RESTART_DELAY_S)
        for name, component in self._components:
            owner.keep(partial(_run_while_leading, name, component), name, longest_pause_s=_LONGEST_PAUSE_S)


async def _run_while_leading(name: str, component: Component) -> None:
    """Runs one of the leader's background loops until it is cancelled. The loop starts again after a delay if it
    returns, or if it cannot go on for the moment, as while the leadership is being lost. Other errors are passed
    on.
    """
    while True:
        try:
            await component.run()
        except PASSING_ERRORS as exc:
            log.warning("a loop of the leader is interrupted", part=name, reason=str(exc))
        await asyncio.sleep(RESTART_DELAY_S)
