"""Batches events: handles the first one after an idle period almost at once, and later ones together."""

import asyncio

from pyswarm.common.runtime.clock import Clock

QUIET_DELAY_S = 0.01
BATCH_S = 0.1
#: The time between batches for things that others wait for.
URGENT_BATCH_S = 0.03
MAX_BATCH = 100


class BatchTrigger:
    """Wakes a consumer for batches of work: promptly after an idle period, and at a limited rate under load.

    Producers call ``notify()``. ``wait()`` returns when it is time to handle everything that was notified.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._wakeup = asyncio.Event()
        self._waiting = 0
        self._urgent = False
        self._last_s = clock.monotonic() - BATCH_S

    def notify(self, *, urgent: bool = False) -> None:
        """Announces one more piece of work. ``urgent`` makes ``wait()`` return sooner, for work that others wait
        for.
        """
        self._waiting += 1
        self._urgent = self._urgent or urgent
        self._wakeup.set()

    async def wait(self) -> None:
        """Waits until there is work, and it is time to handle the next batch.

        After an idle period that is 10 ms after the first notification, so that work which arrives together is
        handled together. Later batches are 100 ms apart, or less if some work is urgent or much has piled up.
        """
        await self._wakeup.wait()
        begun_s = self._clock.monotonic()
        while self._waiting < MAX_BATCH:
            pause_s = URGENT_BATCH_S if self._urgent else BATCH_S
            left_s = max(begun_s + QUIET_DELAY_S, self._last_s + pause_s) - self._clock.monotonic()
            if left_s <= 0:
                break
            await self._clock.sleep(min(left_s, QUIET_DELAY_S))
        self._wakeup.clear()
        self._waiting, self._urgent = 0, False
        self._last_s = self._clock.monotonic()
