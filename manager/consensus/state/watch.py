"""Subscriptions to the store's changes."""

import asyncio
from collections import deque
from collections.abc import Callable

from pyswarm.common.errors import PyswarmError
from pyswarm.manager.consensus.state.event import Event

#: A watcher that is this many changes behind starts over from the view instead.
MAX_PENDING_EVENTS = 50_000


class ResyncRequired(PyswarmError):
    """A subscription to the store has missed changes: its reader fell too far behind, or a snapshot replaced the
    state.

    Read the store's current state again, and open a new subscription.
    """

    code = "resync_required"
    retryable = True


class Watch:
    """A subscription to the store's changes, with one batch of events for each log entry that changed something.

    Read it with ``async for batch in watch``, and close it when done. A wait may be cancelled without losing a
    batch.
    """

    def __init__(self, on_close: Callable[["Watch"], None], max_pending: int = MAX_PENDING_EVENTS) -> None:
        self._on_close = on_close
        self._max_pending = max_pending
        self._batches: deque[tuple[Event, ...]] = deque()
        self._pending = 0
        self._wake = asyncio.Event()
        self._gap = False
        self._closed = False

    def __aiter__(self) -> "Watch":
        return self

    async def __anext__(self) -> tuple[Event, ...]:
        while True:
            if self._gap:
                raise ResyncRequired("changes were missed; resynchronizing from the current state")
            if self._batches:
                return self._pop()
            if self._closed:
                raise StopAsyncIteration
            self._wake.clear()
            await self._wake.wait()

    def drain(self) -> tuple[Event, ...]:
        """Removes and returns all queued events, without waiting."""
        events: list[Event] = []
        while self._batches and not self._gap:
            events.extend(self._pop())
        return tuple(events)

    @property
    def has_gap(self) -> bool:
        """Whether changes were missed, so that the next step of ``async for`` raises ResyncRequired."""
        return self._gap

    def poke(self) -> None:
        """Wakes the reader with an empty batch, unless a batch is waiting already. Timers wake a loop this way."""
        if not self._batches:
            self._batches.append(())
            self._wake.set()

    def close(self) -> None:
        """Ends the subscription; what is queued can still be read."""
        self._closed = True
        self._wake.set()
        self._on_close(self)

    def push(self, batch: tuple[Event, ...]) -> None:
        """Queues one batch of the store's events. If that would put the reader too far behind, it drops all queued
        events instead, and the reader gets ResyncRequired.
        """
        if self._gap or self._closed:
            return
        if self._pending + len(batch) > self._max_pending:
            self.break_off()
            return
        self._pending += len(batch)
        self._batches.append(batch)
        self._wake.set()

    def break_off(self) -> None:
        """Drops the queued events and records that changes were missed, so that the reader gets ResyncRequired."""
        self._gap = True
        self._batches.clear()
        self._wake.set()

    def _pop(self) -> tuple[Event, ...]:
        batch = self._batches.popleft()
        self._pending -= len(batch)
        return batch
