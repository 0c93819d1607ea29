"""Timeouts for tests, which stretch while the machine is under load."""

import os
import time
from pathlib import Path


class Deadline:
    """Counts down ``limit_s`` seconds of a quiet machine.

    While N processes share each processor, a second only counts as an Nth. So a limit can be as short as what is
    promised, and also holds in a run with many workers.
    """

    def __init__(self, limit_s: float) -> None:
        self._left_s = limit_s
        self._checked_at_s = time.monotonic()

    @property
    def is_over(self) -> bool:
        """Whether the time is up."""
        now_s = time.monotonic()
        self._left_s -= (now_s - self._checked_at_s) / crowd()
        self._checked_at_s = now_s
        return self._left_s < 0


def crowd() -> float:
    """Returns how many processes share a processor, over the last minute or right now; at least 1."""
    load, _, _, running, *_ = Path("/proc/loadavg").read_text().split()
    return max(1.0, max(float(load), int(running.partition("/")[0])) / (os.cpu_count() or 1))


def pace() -> float:
    """Returns by how much a test slows a cluster's timers, so that no node looks lost on a busy machine."""
    return min(crowd(), 4.0)
