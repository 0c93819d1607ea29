"""Runs the components that only the leader has: starts them in order when this manager becomes the leader, and
stops them when it no longer does."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Protocol

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.log import get_logger

log = get_logger("leader")

RESTART_DELAY_S = 1.0


class Component(Protocol):
    """One loop of the leader. ``run`` reconciles everything first, then follows the store until cancelled."""

    async def run(self) -> None:
        """Works until cancelled."""
        ...


class LeaderComponents:
    """``prepare`` runs once per leadership, before the components, and makes what they all rely on."""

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
        """Starts everything, as this manager leads now."""
        async with self._changing:
            if self._owner is not None:
                return
            self._owner = TaskGroupOwner("leader")
            self._owner.spawn(self._run_all(self._owner), "start")
            log.info("became leader", term=term)

    async def stop(self) -> None:
        """Stops everything, as this manager no longer leads, or stops."""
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
            except (PyswarmError, OSError) as exc:
                log.warning("cannot start the leader's components yet", reason=str(exc))
            except Exception:
                log.exception("cannot start the leader's components yet")
            await asyncio.sleep(RESTART_DELAY_S)
        for name, component in self._components:
            owner.spawn(self._keep_running(name, component), name)

    async def _keep_running(self, name: str, component: Component) -> None:
        """Runs a component. If it fails it starts over from a full reconcile, while the others go on."""
        while True:
            try:
                await component.run()
            except asyncio.CancelledError:
                raise
            except PyswarmError as exc:
                log.warning("component failed; restarting it", part=name, reason=str(exc))
            except Exception:
                log.exception("component failed; restarting it", part=name)
            await asyncio.sleep(RESTART_DELAY_S)
