"""Reads the audit trail, and stores in batches the audit entries of requests that have not changed the swarm's
state, such as refused requests.
"""

from collections import Counter
from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from pyswarm.common.docker.secret_versions import file_of, split_name
from pyswarm.common.errors import InvalidArgument, PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.text import is_number
from pyswarm.common.types import ClusterEvent
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.consensus.state.notes import is_refusal

log = get_logger("audit")

#: How long notes are collected, so that they share one log entry.
COLLECT_S = 1.0
#: How many different refusals of one caller are kept in that time. Further refusals are only counted, so that a
#: flood neither fills the log nor hides the refusals of other callers.
MAX_WAITING = 20
#: The most notes in one log entry. This keeps an entry small however many callers there are.
_NOTES_PER_ENTRY = 200


class AuditTrail:
    """The audit trail on the leader. It stores in batches the entries (called notes) of requests that have not
    changed the swarm's state, and reads all entries back.

    A leader that stops loses the entries that it has collected in its last second.
    """

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._owner = TaskGroupOwner("audit")
        #: The notes that wait to be stored, each with how often it has occurred. The key is the note without its
        #: time.
        self._waiting: dict[bytes, tuple[ClusterEvent, int]] = {}
        #: How many different refusals wait, by caller.
        self._refusals: Counter[str] = Counter()

    def add(self, event: ClusterEvent) -> None:
        """Queues the audit entry of a request that has not changed the swarm's state. Storing the queue begins
        within ``COLLECT_S``.

        Queued entries that differ only in their time become one entry with a count. Once ``MAX_WAITING`` different
        refusals (denied or failed requests) of one caller are queued, a refusal that differs from all of them
        keeps only its caller, result and time.
        """
        if is_refusal(event) and _key_without_time(event) not in self._waiting:
            who = event.attributes.get("who", "")
            self._refusals[who] += 1
            if self._refusals[who] > MAX_WAITING:
                event = _without_details(event)
        note_key = _key_without_time(event)
        first, count = self._waiting.get(note_key, (event, 0))
        if not self._waiting:
            self._owner.spawn(self._store_later(), "notes")
        self._waiting[note_key] = (first, count + 1)

    async def _store_later(self) -> None:
        await self._clock.sleep(COLLECT_S)
        await self._flush()

    async def _flush(self) -> None:
        events, self._waiting = [_with_count(*noted) for noted in self._waiting.values()], {}
        self._refusals.clear()
        notes = [msgspec.msgpack.encode(event) for event in events]
        try:
            for start in range(0, len(notes), _NOTES_PER_ENTRY):
                await self._store.note(notes[start : start + _NOTES_PER_ENTRY])
        except PyswarmError as exc:
            log.warning("cannot record refused requests in the audit trail", count=len(events), reason=str(exc))

    async def read(self, filters: Mapping[str, Sequence[str]]) -> list[bytes]:
        """Returns the entries of the audit trail that pass the filters, in the order in which they were stored,
        each encoded as a ``ClusterEvent``. The method first tries to store the queued entries.

        The filters ``since`` and ``until`` are nanoseconds since 1970. Every other filter lists the wanted values
        of an entry's ``type``, ``event`` (its action) or ``id``, or of one of its attributes.
        """
        await self._flush()
        wanted = dict(filters)
        since_ns, until_ns = _parse_time_ns(wanted.pop("since", ())), _parse_time_ns(wanted.pop("until", ()))
        found = []
        for note in self._store.notes:
            event = msgspec.msgpack.decode(note, type=ClusterEvent)
            is_in_time = event.time_ns >= since_ns and (not until_ns or event.time_ns <= until_ns)
            if is_in_time and _passes(event, wanted):
                found.append(note)
        return found

    async def close(self) -> None:
        """Stops the background task that stores the queued audit entries."""
        await self._owner.stop()


def _key_without_time(event: ClusterEvent) -> bytes:
    """Returns a key that is the same for events which differ only in their time."""
    return msgspec.msgpack.encode(replace(event, time_ns=0))


def _without_details(event: ClusterEvent) -> ClusterEvent:
    kept = {name: value for name, value in event.attributes.items() if name in ("who", "result")}
    return ClusterEvent(type="system", action="other", id="", time_ns=event.time_ns, attributes=kept)


def _with_count(event: ClusterEvent, count: int) -> ClusterEvent:
    return event if count == 1 else replace(event, attributes={**event.attributes, "count": str(count)})


def _parse_time_ns(given: Sequence[str]) -> int:
    """Parses the value of a ``since`` or ``until`` filter as nanoseconds. Returns 0 if the filter is not given."""
    text = given[0] if given else "0"
    if not is_number(text) or len(text) > 20:
        raise InvalidArgument("a time in the filters is not a number of nanoseconds")
    return int(text)


def _passes(event: ClusterEvent, wanted: Mapping[str, Sequence[str]]) -> bool:
    """Returns whether the event has one of the wanted values of each filter."""
    fields = {**event.attributes, "type": event.type, "event": event.action, "id": event.id}
    for name, values in wanted.items():
        given = fields.get(name, "")
        if {given, *_other_matches(event, name, given)}.isdisjoint(values):
            return False
    return True


def _other_matches(event: ClusterEvent, field: str, value: str) -> list[str]:
    """Returns what else matches a field's value: each word of ``who``, such as the user's name, and for a version
    of a secret or config the name or ID that all its versions share.
    """
    if field == "who":
        return value.replace("(", " ").replace(")", " ").split()
    if event.type in ("secret", "config") and field in ("name", "id"):
        return [split_name(value)[0] if field == "name" else file_of(value)]
    return []
