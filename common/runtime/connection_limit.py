"""Limits the open connections of a listener, so that idle ones neither use up the process's open files nor keep
other clients out. Pure."""

from collections import Counter
from collections.abc import Callable, Hashable


class ConnectionLimit:
    """At the limit, a new connection replaces an idle one: the oldest of the source that has the most of them.

    A connection is idle from its admission until ``set_busy``. It is known by any ``key``. The listener itself
    closes one that is idle for too long.
    """

    def __init__(self, max_open: int, max_open_each: int | None = None) -> None:
        self._max_open = max_open
        self._max_open_each = max_open_each or max_open
        self._open: dict[Hashable, tuple[str, Callable[[], object]]] = {}
        self._counts: Counter[str] = Counter()
        #: By source, in the order in which they became idle.
        self._idle: dict[str, dict[Hashable, None]] = {}

    def admit(self, key: Hashable, source: str, close: Callable[[], object]) -> bool:
        """Counts a new connection, whose ``close`` is called if it is replaced. If all others are busy, closes it
        and returns False."""
        if self._counts[source] >= self._max_open_each:
            has_room = self._replace_one(source)
        elif len(self._open) >= self._max_open:
            has_room = self._replace_one(max(self._idle, key=lambda each: len(self._idle[each]), default=source))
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
        """Whether one more connection from this source would close one."""
        return self._counts[source] >= self._max_open_each or len(self._open) >= self._max_open

    def set_idle(self, key: Hashable) -> None:
        """From now on, the connection may be replaced."""
        if key in self._open:
            self.set_busy(key)
            self._idle.setdefault(self._open[key][0], {})[key] = None

    def set_busy(self, key: Hashable) -> None:
        """The connection is not replaced, however long it is silent."""
        if key in self._open and (source := self._open[key][0]) in self._idle:
            self._idle[source].pop(key, None)
            if not self._idle[source]:
                del self._idle[source]

    def release(self, key: Hashable) -> None:
        """The connection has ended; may be repeated."""
        if key in self._open:
            self.set_busy(key)
            source, _ = self._open.pop(key)
            self._counts[source] -= 1
            if not self._counts[source]:
                del self._counts[source]

    def _replace_one(self, source: str) -> bool:
        if source not in self._idle:
            return False
        oldest = next(iter(self._idle[source]))
        _, close = self._open[oldest]
        self.release(oldest)
        close()
        return True
