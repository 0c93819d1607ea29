"""Holds the entries of the timeline, which are replicated beside the objects, as those of the audit trail are.

- An entry replaces the entry with the same ID, so a crash loop stays one entry.
- Entries are dropped only when the timeline is full. Those that are older than ``TIMELINE_PERIOD`` go first, then
  those of the name that has the most entries, so that one busy service does not push out the others.
- The result depends only on the entries and their order, and is the same after a snapshot.
"""

from collections.abc import Iterable, Iterator

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import Service
from pyswarm.common.types.timeline import MAX_TIMELINE_BYTES, TIMELINE_PERIOD, TimelineEntry

#: A name with no more entries than this loses them only in the order of their age.
FAIR_SHARE = 100
_MAX_AFFECTED = 50

_decoder = msgspec.msgpack.Decoder(TimelineEntry)


def affected_by_name(services: Iterable[Service | None]) -> dict[str, str]:
    """Returns the value for ``TimelineEntry.affected``. A None stands for a service that no longer exists."""
    stacks = {service.spec.name: service.spec.labels.get(STACK_LABEL, "") for service in services if service}
    return dict(sorted(stacks.items())[:_MAX_AFFECTED])


class Timeline:
    """Holds encoded ``TimelineEntry`` objects within ``MAX_TIMELINE_BYTES``, in the order of their last writes."""

    def __init__(self, encoded: Iterable[bytes] = ()) -> None:
        self.size_bytes = 0
        self._encoded: dict[str, bytes] = {}
        #: Ordered sets of IDs.
        self._ids_by_name: dict[str, dict[str, None]] = {}
        self._open_ids: dict[str, None] = {}
        self.extend(encoded)

    def extend(self, encoded: Iterable[bytes]) -> None:
        """Adds or replaces entries, and never raises. An entry that cannot be read is left out."""
        for data in encoded:
            try:
                entry = _decoder.decode(data)
            except UNREADABLE_DATA:
                continue
            if entry.id in self._encoded:
                self._remove(entry.id)
            self._encoded[entry.id] = data
            self._ids_by_name.setdefault(entry.name, {})[entry.id] = None
            if entry.is_open:
                self._open_ids[entry.id] = None
            self.size_bytes += len(data)
            while self.size_bytes > MAX_TIMELINE_BYTES:
                self._remove(self._next_to_drop(entry))

    def _next_to_drop(self, newest: TimelineEntry) -> str:
        oldest = self._get(next(iter(self._encoded)))
        if newest.last_at.timestamp() - oldest.last_at.timestamp() > TIMELINE_PERIOD.total_seconds():
            return oldest.id
        count, name = max((len(ids), name) for name, ids in self._ids_by_name.items())
        return next(iter(self._ids_by_name[name])) if count > FAIR_SHARE else oldest.id

    def _remove(self, entry_id: str) -> None:
        name = self._get(entry_id).name
        self.size_bytes -= len(self._encoded.pop(entry_id))
        self._open_ids.pop(entry_id, None)
        del self._ids_by_name[name][entry_id]
        if not self._ids_by_name[name]:
            del self._ids_by_name[name]

    def _get(self, entry_id: str) -> TimelineEntry:
        return _decoder.decode(self._encoded[entry_id])

    def encoded(self) -> tuple[bytes, ...]:
        """Returns all entries as they are stored."""
        return tuple(self._encoded.values())

    def entries(self) -> Iterator[TimelineEntry]:
        """Yields all entries, as they are at the time of the call."""
        return map(_decoder.decode, self.encoded())

    def newest(self) -> Iterator[TimelineEntry]:
        """Yields the entries, beginning with the one that was written last."""
        return map(_decoder.decode, reversed(self._encoded.values()))

    def newest_of(self, name: str) -> Iterator[TimelineEntry]:
        """Yields the entries about the objects with this name, beginning with the one that was written last."""
        return map(self._get, reversed(self._ids_by_name.get(name, {})))

    def open_entries(self, kind: str) -> dict[str, TimelineEntry]:
        """Returns the entries of a kind that have not ended, by their keys."""
        return {entry.key: entry for entry in map(self._get, self._open_ids) if entry.kind == kind}
