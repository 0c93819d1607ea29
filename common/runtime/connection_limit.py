"""Limits the open connections of a listener, so that idle ones neither use up the process's open files nor keep
other clients out. Pure."""

from collections import Counter
from collections.abc import Callable, Hashable


class ConnectionLimit:
    """Limits a listener's open connections, in all and for each source (client address), by closing idle
    connections to make room for new ones.

    At the overall limit, the oldest idle connection of the source with the most idle connections is closed. A
    source at its own limit loses its own oldest idle connection. A connection is known by any ``key``, and is idle
    from its admission until ``set_busy``. The listener itself closes a connection that is idle for too long.
    """

    def __init__(self, max_open: int, max_open_each: int | None = None) -> None:
        self._max_open = max_open
        self._max_open_each = max_open_each or max_open
        self._open: dict[Hashable, tuple[str, Callable[[], object]]] = {}
        self._counts: Counter[str] = Counter()
        #: The idle connections of each source, in the order in which they became idle.
        self._idle: dict[str, dict[Hashable, None]] = {}

    def admit(self, key: Hashable, source: str, close: Callable[[], object]) -> bool:
        """Counts a new connection and returns True, after closing an idle connection if a limit is reached.

        If no idle connection can make room, it closes the new connection and returns False. ``close`` is also
        called if the connection has to make room later.
        """
        if self._counts[source] >= self._max_open_each:
            has_room = self._replace_one(source)
        elif len(self._open) >= self._max_open:
            has_room = self._replace_one(max(self._idle, key=lambda other: len(self._idle[other]), default=source))
        else:
            has_room = True
        if not has_room:
            close()
            return False
        self._open[key] = (source, close)
        self._counts[source] += 1
        self.set_idle(key)
        return True

    def is_full(self, source: str) -> bool:
        """Returns whether a limit is reached, so that one more connection from this source would cause a
        connection to be closed.
        """
        return self._counts[source] >= self._max_open_each or len(self._open) >= self._max_open

    def set_idle(self, key: Hashable) -> None:
        """Marks a connection as idle, so that it may be closed to make room for a new connection."""
        if key in self._open:
            self.set_busy(key)
            self._idle.setdefault(self._open[key][0], {})[key] = None

    def set_busy(self, key: Hashable) -> None:
        """Marks a connection as busy, so that it is not closed to make room, however long it is silent."""
        if key in self._open and (source := self._open[key][0]) in self._idle:
            self._idle[source].pop(key, None)
            if not self._idle[source]:
                del self._idle[source]

    def release(self, key: Hashable) -> None:
        """Stops counting a connection that has ended. Calling it again has no effect."""
        if key in self._open:
            self.set_busy(key)
            source, _ = self._open.pop(key)
            self._counts[source] -= 1
            if not self._counts[source]:
                del self._counts[source]

    def _replace_one(self, source: str) -> bool:
        """Closes the source's oldest idle connection. Returns False if the source has no idle connection."""
        if source not in self._idle:
            return False
        oldest = next(iter(self._idle[source]))
        _, close = self._open[oldest]
        self.release(oldest)
        close()
        return True
