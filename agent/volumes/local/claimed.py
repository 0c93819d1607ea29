"""Keeps the volumes in which services have data out of the reach of a prune on the engine's own socket."""

import asyncio
from collections.abc import Iterable

from pyswarm.agent.engine import Engine, EngineError, EngineUnavailable
from pyswarm.agent.engine.keeper import Keeper, is_recreated
from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.agent.volumes.local.deletion_plan import Part, Why
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import Containment
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types.failures import FailedObject
from pyswarm.proto.queries import KEEPER_FAULT

log = get_logger("volumes")

#: The longest and the shortest time between two checks of the keeper. A project's volumes come in a burst.
INTERVAL_S, PAUSE_S = 30.0, 1.0


class ClaimedVolumes:
    """Has the keeper container mount the volumes that the leader names. Until a leader has named them, the keeper
    of an earlier agent stays as it is.
    """

    def __init__(self, engine: Engine, host: HostVolumes) -> None:
        self._engine = engine
        self._host = host
        self._store = host.store
        self._names: frozenset[str] | None = None
        self._is_due = asyncio.Event()
        #: Why the last check could not bring the keeper up to date; empty if it could.
        self._fault = ""

    def register_queries(self, handlers: QueryHandlers) -> None:
        """Registers the handler that tells the leader why the keeper cannot start."""
        handlers.register(KEEPER_FAULT, lambda _request: self._fault if self._names else "")

    def set(self, names: Iterable[str]) -> None:
        """Replaces the names of the volumes to protect."""
        before, self._names = self._names, frozenset(names)
        if self._names != before:
            self._is_due.set()

    def request_check(self) -> None:
        """Has the keeper checked soon, because it may have ended."""
        if self._names:
            self._is_due.set()

    def _plain_names(self) -> frozenset[str]:
        """Returns the names to protect, without those of usable fixed-size volumes. A plain volume with such a
        name is a stray, which the user must be able to remove on the engine.
        """
        return frozenset(name for name in self._names or () if not self._is_sized(name))

    def _is_sized(self, name: str) -> bool:
        try:
            return self._store.has(name) and self._store.get(name).is_complete
        except (PyswarmError, OSError):
            return False

    async def check(self, keeper: Keeper) -> None:
        """Brings the keeper up to date, and deletes the empty volumes that its mounts have created in place of
        pruned volumes, so that the managers see the loss.
        """
        for name in await keeper.keep(self._plain_names()):
            with Containment("agent.pruned-volumes", FailedObject("volume", name)):
                await self._delete_if_recreated(name)

    async def _delete_if_recreated(self, name: str) -> None:
        try:
            async with self._store.lock(name):
                for volume in await self._engine.volumes(name):
                    if is_recreated(volume.labels, volume.mountpoint):
                        await self._host.delete(name, Why.REDUNDANT, Part.ENGINE)
        except PyswarmError as exc:
            log.warning("an empty volume stays in place of a pruned volume", volume=name, reason=str(exc))

    async def run(self, keeper: Keeper, clock: Clock) -> None:
        """Checks the keeper after each change and at intervals, until it is cancelled."""
        while True:
            self._is_due.clear()
            try:
                if self._names is not None:
                    await self.check(keeper)
                self._fault = ""
            except EngineError as exc:
                # The outage of an engine is logged elsewhere.
                if not isinstance(exc, EngineUnavailable) and str(exc) != self._fault:
                    self._fault = str(exc)
                    log.warning("cannot protect the volumes of services from a prune", reason=self._fault)
            await clock.sleep(INTERVAL_S if self._fault else PAUSE_S)
            await wait_at_most(self._is_due, clock, 0 if self._fault else INTERVAL_S)
