"""Reuses listings of the host's firewall rules for as long as the kernel's ruleset is the same. The regular
comparisons with the kernel then cost an idle host almost nothing.

The kernel counts the nftables transactions of a network namespace, including those of ``iptables-nft``. This count
is the *generation*. It does not cover legacy tables, counters, or the elements of sets that packets fill or that
expire.
"""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, TypeVar, cast

from pyswarm.overlay.linux.netns import present_namespace
from pyswarm.overlay.linux.nftmessages import TableSocket, next_nft_generation

T = TypeVar("T")

#: The kernel counts a transaction before it has made all of its changes. So a listing is reused only if it was
#: read at least this long after a new generation was first seen.
_COMMIT_S = 1.0


class RuleListings:
    """The listings of the rules in one network namespace. Nothing is reused until `begin`. Thread-safe."""

    def __init__(self, monotonic: Callable[[], float] = time.monotonic) -> None:
        self._monotonic = monotonic
        self._lock = threading.Lock()
        self._namespace: int | None = None
        #: The socket stays open, as closing it waits some 10 ms for the kernel.
        self._socket: TableSocket | None = None
        self._generation: int | None = None
        self._changed_s = 0.0
        self._listings: dict[tuple[str, ...], Any] = {}

    def begin(self) -> None:
        """Begins to reuse the listings of the calling thread's network namespace."""
        self._namespace = present_namespace()

    def listed(
        self, command: tuple[str, ...], read: Callable[[], T], has_succeeded: Callable[[T], bool] = lambda _: True
    ) -> T:
        """Returns what ``read`` returns, or has returned for this ``command`` since the ruleset last changed. A
        result is reused only if ``has_succeeded`` accepts it.
        """
        with self._lock:
            listings = self._current()
        if command in listings:
            return cast(T, listings[command])
        # If the ruleset changes during the reading, this dictionary is not used again.
        if has_succeeded(result := read()):
            listings[command] = result
        return result

    @contextmanager
    def kept_through_transaction(self) -> Iterator[None]:
        """Keeps the listings although the block commits one transaction, unless a further one came meanwhile.
        That transaction must change nothing that a reader of the listings compares.
        """
        with self._lock:
            self._current()  # This drops the listings that an earlier transaction has outdated.
            yield
            if self._generation is not None:
                after = next_nft_generation(self._generation)
                if self._ask_generation() == after:
                    self._generation = after

    def _current(self) -> dict[tuple[str, ...], Any]:
        """Returns the listings of the present generation. The dictionary is a new one if nothing may be reused."""
        if (generation := self._ask_generation()) is None:
            return {}
        if generation != self._generation:
            self._generation, self._changed_s, self._listings = generation, self._monotonic(), {}
        return self._listings if self._monotonic() - self._changed_s >= _COMMIT_S else {}

    def _ask_generation(self) -> int | None:
        """Returns the kernel's generation, or None if it does not answer or the thread is in another namespace."""
        with suppress(OSError):
            if self._namespace == present_namespace():
                self._socket = self._socket or TableSocket()
                return self._socket.nft_generation()
        return None


#: The listings of the host's own namespace. The daemon calls `RuleListings.begin` at its start.
HOST_LISTINGS = RuleListings()
