"""The stored entries of the audit trail. Denied requests have their own limit, so they never evict a change."""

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
    """Whether an entry of the audit trail is about a request that failed."""
    return event.attributes.get("result", "ok") != "ok"


class Notes:
    """Encoded ``ClusterEvent``s, iterated in the order in which they were added."""

    def __init__(self, notes: Iterable[bytes] = ()) -> None:
        self._positions = count()
        self._changes: deque[tuple[int, bytes]] = deque(maxlen=MAX_NOTES)
        self._refusals: deque[tuple[int, bytes]] = deque(maxlen=MAX_NOTES)
        self.extend(notes)

    def extend(self, notes: Iterable[bytes]) -> None:
        """Adds notes, and drops the oldest of the same class beyond the limit. Raises nothing."""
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
