"""Time as a parameter, so that tests can use a clock of their own."""

import asyncio
import time
from typing import Protocol


class Clock(Protocol):
    """The source of time for a component: either the machine's clock, or a simulated clock in tests."""

    def now(self) -> float:
        """Returns the seconds since the epoch, for times that are shown to people or stored."""
        ...

    def monotonic(self) -> float:
        """Returns the seconds on a clock that never goes back, for measuring intervals."""
        ...

    async def sleep(self, delay_s: float) -> None:
        """Waits ``delay_s`` seconds of this clock."""
        ...


class SystemClock:
    """The ``Clock`` that reads the machine's real time."""

    def now(self) -> float:
        return time.time()

    def monotonic(self) -> float:
        return time.monotonic()

    async def sleep(self, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
