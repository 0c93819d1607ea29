"""Keeps the volumes in which services have data out of the reach of a prune on the engine's own socket."""

import asyncio
from collections.abc import Iterable

from pyswarm.agent.engine import EngineError, EngineUnavailable
from pyswarm.agent.engine.keeper import Keeper
from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger

log = get_logger("volumes")

#: The longest and the shortest time between two checks of the keeper. A project's volumes come in a burst.
INTERVAL_S, PAUSE_S = 30.0, 1.0


class ClaimedVolumes:
    """Has the keeper container mount the volumes that the leader names. Until a leader has named them, the keeper
    of an earlier agent stays as it is.
    """

    def __init__(self) -> None:
        self._names: frozenset[str] | None = None
        self._is_due = asyncio.Event()

    def set(self, names: Iterable[str]) -> None:
        """Replaces the names of the volumes to protect."""
        before, self._names = self._names, frozenset(names)
        if self._names != before:
            self._is_due.set()

    def request_check(self) -> None:
        """Has the keeper checked soon, because it may have ended."""
        if self._names:
            self._is_due.set()

    async def run(self, keeper: Keeper, clock: Clock) -> None:
        """Checks the keeper after each change and at intervals, until it is cancelled."""
        logged = ""
        while True:
            self._is_due.clear()
            try:
                if self._names is not None:
                    await keeper.keep(self._names)
                logged = ""
            except EngineError as exc:
                # The outage of an engine is logged elsewhere.
                if not isinstance(exc, EngineUnavailable) and str(exc) != logged:
                    logged = str(exc)
                    log.warning("cannot protect the volumes of services from a prune", reason=logged)
            await clock.sleep(INTERVAL_S if logged else PAUSE_S)
            await wait_at_most(self._is_due, clock, 0 if logged else INTERVAL_S)
