"""The base of those loops of the leader that read the whole store once and then follow its changes.

A loop subscribes to the store, and calls ``begin`` and ``tick``. For each batch of changes it then calls
``handle`` for every event, and ``tick`` once. A loop that has missed changes starts over. A change that fails
because the leadership was lost ends the loop without an error, because whoever runs the loop learns of the loss
too, and stops the loop anyway.

Each ``tick`` is one round of the loop's ``ObjectRetries``, so that one bad object harms only itself.
"""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence

from pyswarm.common.errors import NotLeader, OutcomeUnknown, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state.event import Event
from pyswarm.manager.consensus.state.retries import ObjectRetries
from pyswarm.manager.consensus.state.store import Store
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.consensus.state.watch import Watch

log = get_logger("loop")

RETRY_DELAY_S = 0.2
#: How long a computation may run before it yields to the event loop.
SLICE_S = 0.01


class Slices:
    """Lets a long computation yield to the event loop every 10 ms, if it calls ``pause`` often.

    It reads the machine's real clock on purpose: this is about the event loop, not about the cluster's time.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._began_s = time.monotonic()

    async def pause(self) -> None:
        """Yields to the event loop if ``SLICE_S`` has passed since the last time that this method yielded."""
        if time.monotonic() - self._began_s >= SLICE_S:
            await self._clock.sleep(0)
            self._began_s = time.monotonic()


class WakeTimer:
    """A one-shot timer that calls ``wake`` at the earliest of the times that it was set to."""

    def __init__(self, name: str, clock: Clock, wake: Callable[[], None]) -> None:
        self._clock = clock
        self._wake = wake
        self._owner = TaskGroupOwner(f"{name}.timer")
        self._due_s: float | None = None
        self._sleeping: asyncio.Task[None] | None = None

    def set_in(self, delay_s: float) -> None:
        """Schedules ``wake`` in ``delay_s`` seconds, unless it is scheduled for an earlier time already."""
        due_s = self._clock.monotonic() + max(delay_s, 0.0)
        if self._due_s is not None and self._due_s <= due_s:
            return
        self._due_s = due_s
        if self._sleeping is not None:
            self._sleeping.cancel()
        self._sleeping = self._owner.spawn(self._sleep(delay_s), "sleep")

    async def _sleep(self, delay_s: float) -> None:
        await self._clock.sleep(max(delay_s, 0.0))
        self._due_s = self._sleeping = None
        self._wake()

    async def stop(self) -> None:
        """Cancels a pending call of ``wake``."""
        await self._owner.stop()


class StoreLoop(ABC):
    """The base class of the leader's loops that follow the store's changes. It calls the subclass's ``begin``,
    ``handle`` and ``tick``.
    """

    name = "loop"

    def __init__(self, store: Store, clock: Clock) -> None:
        self.store = store
        self.clock = clock
        self.slices = Slices(clock)
        self.retries = ObjectRetries(f"leader.{self.name}", store, clock)
        self._timer: WakeTimer | None = None

    async def run(self) -> None:
        """Runs the loop until it is cancelled. It calls ``begin`` and ``tick`` for the store's current state, and
        then ``handle`` and ``tick`` as the store changes.

        It starts over if it has missed changes, or if one of those methods raises Unavailable. It returns if one
        of them raises NotLeader or OutcomeUnknown, as when the leadership is lost during a change. Other errors
        are passed on.
        """
        while True:
            try:
                await self.store.follow(self._follow)
            except (NotLeader, OutcomeUnknown):
                return
            except Unavailable as exc:
                log.warning("the store cannot be changed at the moment", part=self.name, reason=str(exc))
                await self.clock.sleep(RETRY_DELAY_S)

    async def _follow(self, watch: Watch) -> None:
        timer = self._timer = WakeTimer(self.name, self.clock, watch.poke)
        try:
            await self.begin(self.store.view)
            await self._run_round()
            async for batch in watch:
                events = (*batch, *watch.drain())
                self.retries.changed(events)
                for event in events:
                    self.handle(event)
                    await self.slices.pause()
                await self._run_round()
        finally:
            self._timer = None
            await timer.stop()

    async def _run_round(self) -> None:
        with self.retries.round() as due:
            if due:
                self.retry(due)
            await self.tick()
        if (delay_s := self.retries.next_in_s()) is not None:
            self.wake_in(delay_s)

    def retry(self, failed: Sequence[FailedObject]) -> None:
        """Makes the next call of ``tick`` do the work for these objects again. A loop that uses ``retries`` must
        override this method.
        """
        raise NotImplementedError

    def wake_in(self, delay_s: float) -> None:
        """Schedules a call of ``tick`` in ``delay_s`` seconds, even if the store does not change. Only the
        earliest of the pending requests is kept. Does nothing while the loop is not running.
        """
        if self._timer is not None:
            self._timer.set_in(delay_s)

    @abstractmethod
    async def begin(self, view: View) -> None:
        """Resets the loop's own state and rebuilds it from ``view``. Called whenever a subscription to the store
        starts.

        ``view`` shows the state at the start of the subscription only until the first ``await``, so copy what is
        needed before that.
        """

    @abstractmethod
    def handle(self, event: Event) -> None:
        """Updates the loop's own state for one change in the store. ``tick`` is called after each batch of
        changes.
        """

    @abstractmethod
    async def tick(self) -> None:
        """Does the loop's pending work. Called after ``begin``, after each batch of changes, and when ``wake_in``
        asked for it.
        """
