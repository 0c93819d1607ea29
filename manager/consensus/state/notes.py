"""Holds the entries of the audit trail. Entries about denied or failed requests have their own limit, so they
never evict an entry about a successful change.
"""

import heapq
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import count

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.types import ClusterEvent

#: How many notes of changes are kept, and how many of refusals.
MAX_NOTES = 10_000

_decoder = msgspec.msgpack.Decoder(ClusterEvent)


def is_refusal(event: ClusterEvent) -> bool:
    """Returns whether an entry of the audit trail records a request that was denied or failed."""
    return event.attributes.get("result", "ok") != "ok"


class Notes:
    """Holds the newest entries of the audit trail, as encoded ``ClusterEvent``s, and iterates over them oldest
    first.

    Entries about successful changes, and entries about denied or failed requests, are each limited to
    ``MAX_NOTES``.
    """

    def __init__(self, notes: Iterable[bytes] = ()) -> None:
        self._positions = count()
        self._changes: deque[tuple[int, bytes]] = deque(maxlen=MAX_NOTES)
        self._refusals: deque[tuple[int, bytes]] = deque(maxlen=MAX_NOTES)
        self.extend(notes)

    def extend(self, notes: Iterable[bytes]) -> None:
        """Adds encoded audit entries, and never raises.

        Entries about successful changes, and entries about denied or failed requests, are each limited to
        ``MAX_NOTES``. Beyond that, a new entry evicts the oldest of its own kind.
        """
        for note in notes:
            kept = self._refusals if _notes_refusal(note) else self._changes
            kept.append((next(self._positions), note))

    def __iter__(self) -> Iterator[bytes]:
        return (note for _, note in heapq.merge(self._changes, self._refusals))


def _notes_refusal(note: bytes) -> bool:
    try:
        return is_refusal(_decoder.decode(note))
    except UNREADABLE_DATA:
        return False
