"""The replicated state machine: applies entries, writes and reads snapshots, and validates the state.

``apply`` raises only ``LOCAL_ERRORS``, after which this manager would differ from the others, and so has to stop.
Any other exception would hit all managers at the same entry, and again at each start, so it refuses the
transaction.
"""

import time
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import PyswarmError
from pyswarm.common.types import Task, Version
from pyswarm.manager.consensus.raft.types import LOCAL_ERRORS
from pyswarm.manager.consensus.state import entry as fmt
from pyswarm.manager.consensus.state.entry import ObjectChange, TransactionOutcome, TransactionRecord
from pyswarm.manager.consensus.state.event import Event
from pyswarm.manager.consensus.state.invariants import clash_of, problems_of, removal_clash_of
from pyswarm.manager.consensus.state.notes import Notes
from pyswarm.manager.consensus.state.sharing import SharedParts
from pyswarm.manager.consensus.state.timeline import Timeline
from pyswarm.manager.consensus.state.view import LiveView

#: How many answered request IDs are remembered, so that a repeated transaction is not applied twice.
DEDUPE_WINDOW = 4096


class CorruptStateError(PyswarmError):
    """A snapshot of the store cannot be decoded. The manager must not go on with an incomplete state."""

    code = "state_damaged"


class _EntryRefused(Exception):
    def __init__(self, outcome: TransactionOutcome) -> None:
        self.outcome = outcome


class Machine:
    """Holds the cluster's objects and the outcomes of recent requests, and applies log entries to them.

    Both depend on the log entries alone, so they are the same on every manager.
    """

    def __init__(self) -> None:
        self.view = LiveView()
        #: The newest format of what was restored and applied: a manager that receives this log has to read it.
        self.read = 1
        #: The audit entries, as ``manager.access.audit`` has encoded them, oldest first.
        self.notes = Notes()
        self.timeline = Timeline()
        self._recent: OrderedDict[str, TransactionOutcome] = OrderedDict()
        self._shared = SharedParts()

    def apply(self, index: int, command: bytes) -> tuple[bytes, tuple[Event, ...]]:
        """Applies one log entry. Returns the encoded outcome of each transaction, and an event for each change of
        an object. A damaged entry changes no object, and gets a single outcome with an error.

        Raises NewerRelease, without changing anything, for an entry that only a newer release of pyswarm can read.
        """
        try:
            records, schema = fmt.decode_entry(command), fmt.schema_of(command)
        except (*UNREADABLE_DATA, IndexError) as exc:
            self.view.applied = index
            return fmt.encode_outcomes((_internal(f"log entry {index} cannot be read: {exc}"),)), ()
        self.view.applied = index
        self.read = max(self.read, schema)
        events: list[Event] = []
        version = Version(index=index)
        outcomes = [self._apply_record(version, record, events) for record in records]
        return fmt.encode_outcomes(outcomes), tuple(events)

    def _apply_record(
        self, version: Version, record: TransactionRecord, events: list[Event]
    ) -> TransactionOutcome:
        """Applies one transaction completely or not at all, adds its changes to ``events``, and returns its
        outcome.

        A request ID that was applied recently gets its earlier outcome, and changes nothing.
        """
        index = version.index
        known = self._recent.get(record.request_id)
        if known is not None:
            return known
        done: list[Event] = []
        try:
            for change in record.changes:
                done.append(self._perform(version, change))
        except _EntryRefused as refusal:
            self._undo(done)
            outcome = refusal.outcome
        except LOCAL_ERRORS:
            raise
        except Exception as exc:  # noqa: BLE001 - see the module's docstring
            self._undo(done)
            outcome = _internal(f"log entry {index} cannot be applied: {type(exc).__name__}: {exc}")
        else:
            events.extend(done)
            self.notes.extend(map(bytes, record.notes))
            self.timeline.extend(map(bytes, record.timeline))
            outcome = TransactionOutcome("ok", index)
        self._recent[record.request_id] = outcome
        if len(self._recent) > DEDUPE_WINDOW:
            self._recent.popitem(last=False)
        return outcome

    def _perform(self, version: Version, change: ObjectChange) -> Event:
        """Applies one object's change and returns its event. Raises _EntryRefused if the object has changed since
        the transaction read it, or if ``clash_of`` or ``removal_clash_of`` finds that the change would break an
        invariant of the store.
        """
        index = version.index
        table = self.view.tables[change.kind]
        old = table.get(change.id)
        if (0 if old is None else old.version.index) != change.replaces or (
            old is not None and change.op == "create"
        ):
            raise _EntryRefused(
                TransactionOutcome("conflict", index, message=f"{change.kind} {change.id} changed meanwhile")
            )
        if change.op == "delete":
            refusal = None if old is None else removal_clash_of(self.view, old, self.read)
            if refusal is not None:
                raise _EntryRefused(refusal)
            table.remove(change.id)
            return Event("remove", old, None)
        obj = fmt.decode_object(change.kind, change.obj)
        if isinstance(obj, Task):
            obj = self._shared.task(obj, old, self.view, version)
        else:
            obj = msgspec.structs.replace(obj, version=version)
        clash = clash_of(self.view, obj)
        if clash is not None:
            raise _EntryRefused(clash)
        table.put(obj)
        return Event("create" if old is None else "update", old, obj)

    def _undo(self, done: list[Event]) -> None:
        for event in reversed(done):
            if event.old is not None:
                self.view.tables[fmt.kind_of(event.old)].put(event.old)
            elif event.new is not None:
                self.view.tables[fmt.kind_of(event.new)].remove(event.new.id)

    def snapshot(self) -> Callable[[], bytes]:
        """Captures the present state; the returned function serialises it, on any thread."""
        index = self.view.applied
        # Empty tables are left out, because the previous release cannot read a snapshot that names a new kind.
        tables = {kind: table.copy() for kind, table in self.view.tables.items() if table}
        recent, schema, notes = list(self._recent.items()), self.view.format, tuple(self.notes)
        timeline = self.timeline.encoded()

        def serialise() -> bytes:
            return b"".join(_yielding(fmt.snapshot_pieces(index, tables, recent, schema, notes, timeline)))

        return serialise

    def restore(self, data: bytes, index: int) -> None:
        """Replaces the whole state. If it raises CorruptStateError or NewerRelease, the state stays as it was."""
        view = LiveView()
        try:
            body = fmt.decode_snapshot(data)
            version = Version()
            # The tasks come after the services and nodes, because they share parts of those.
            for kind, raws in body.objects.items():
                table = view.tables[kind]
                for raw in raws:
                    obj = fmt.decode_object(kind, raw)
                    if isinstance(obj, Task):
                        if obj.version != version:
                            version = obj.version
                        obj = self._shared.task(obj, None, view, version)
                    table.put(obj)
        except (*UNREADABLE_DATA, KeyError) as exc:
            raise CorruptStateError(f"the snapshot at index {index} cannot be read: {exc}") from exc
        view.applied = index
        self.read = max(self.read, fmt.schema_of(data))
        self.view = view
        self._recent = OrderedDict(body.recent)
        self.notes = Notes(map(bytes, body.notes))
        self.timeline = Timeline(map(bytes, body.timeline))

    def validate(self) -> None:
        """Raises AssertionError naming every invariant that does not hold."""
        problems = list(problems_of(self.view))
        if len(self._recent) > DEDUPE_WINDOW:
            problems.append(f"{len(self._recent)} request ids are remembered")
        if problems:
            raise AssertionError("; ".join(problems))


def _yielding(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yields ``pieces``, and releases the GIL after each piece so that other threads can run.

    Otherwise the event loop would wait for the interpreter's whole switch interval each time that it wakes up.
    """
    for piece in pieces:
        yield piece
        time.sleep(0)


def _internal(message: str) -> TransactionOutcome:
    return TransactionOutcome("error", code="internal", message=message)
