"""Tells when a command should stop waiting for a backup."""

import time
from typing import Any

#: How long a command waits for a backup that reports no progress. A host reports none while it lists or measures
#: files, or flushes its disk.
STALL_TIMEOUT_S = 300.0
NO_PROGRESS = f"has reported no progress for {STALL_TIMEOUT_S / 60:g} minutes"


class StallTimer:
    """Measures for how long the awaited operations have been at the same step and the same number of bytes."""

    def __init__(self) -> None:
        self._positions: set[tuple[str, str, int]] = set()
        self._changed_s = time.monotonic()

    def has_stalled(self, operations: list[Any]) -> bool:
        """Takes the API's present descriptions of the awaited operations, and returns whether none of them has
        made progress for ``STALL_TIMEOUT_S``.
        """
        positions = {(op["ID"], op["Step"], op["Progress"]["DoneBytes"]) for op in operations}
        if positions != self._positions:
            self._positions, self._changed_s = positions, time.monotonic()
        return time.monotonic() - self._changed_s >= STALL_TIMEOUT_S
