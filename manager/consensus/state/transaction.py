"""The transaction in which a change of the store is built. Reads see the transaction's own changes, and the result
is encoded for the Raft log.
"""

from collections.abc import Callable, Iterator
from datetime import datetime

import msgspec

from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.formats import format_of
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, NotFound, UpdateOutOfSequence
from pyswarm.common.types import Node, Service, Task, Version
from pyswarm.common.types.timeline import TimelineEntry
from pyswarm.manager.consensus.state.entry import ObjectChange, Stored, TransactionRecord, encode_object, kind_of
from pyswarm.manager.consensus.state.naming import has_unique_name, name_of, taken_message
from pyswarm.manager.consensus.state.view import StagedView, View

#: How many changes a planner puts into one transaction: larger ones would hold up everybody else's.
MAX_CHANGES = 200

#: The largest record: entries travel in one message each.
MAX_RECORD_BYTES = 1_500_000


class ChangeTooLarge(FailedPrecondition):
    """A transaction exceeds the size limit for one transaction in the Raft log, and nothing was changed.

    ``about`` names a service or another object that the transaction would have changed.
    """

    def __init__(self, message: str, about: str = "") -> None:
        super().__init__(message)
        self.about = about


class Transaction:
    """Collects creations, updates and deletions that are committed together. Its ``view`` includes its own
    changes.

    ``Store.update`` passes it to the function that builds a change, and commits it only if that function returns.
    """

    def __init__(self, live: View, now: datetime, can_store: Callable[[int], bool] = lambda _: True) -> None:
        #: Returns whether data of a format may be stored, as ``Store.can_store`` does.
        self.can_store = can_store
        self._now = now
        self._view = StagedView(live)
        #: The entries of the timeline that are stored with the changes, by ID.
        self.timeline_entries: dict[str, TimelineEntry] = {}

    @property
    def view(self) -> View:
        """The state with this transaction's changes so far."""
        return self._view

    @property
    def now(self) -> datetime:
        """The timestamp that this transaction writes into the objects that it creates or updates."""
        return self._now

    @property
    def changes(self) -> int:
        """How many objects the transaction creates, updates or deletes."""
        return sum(len(table.staged) for table in self._view.tables.values())

    def changed(self, kind: str) -> Iterator[tuple[Stored | None, Stored | None]]:
        """Yields (old, new) for each object of ``kind`` that the transaction changes. ``old`` is None for a
        creation, and ``new`` for a deletion.
        """
        table = self._view.tables[kind]
        for object_id, staged in table.staged.items():
            yield table.live.get(object_id), staged

    @property
    def subject(self) -> str:
        """A name for the transaction in errors: the service of a task that it stores, or else the name of the
        first object that it stores. The name may be empty, as for a transaction that only deletes.
        """
        staged = [obj for table in self._view.tables.values() for obj in table.staged.values() if obj is not None]
        services = (obj.service_name for obj in staged if isinstance(obj, Task))
        return next(services, "") or next(map(name_of, staged), "")

    @property
    def format(self) -> int:
        """The lowest format that can hold the objects that this transaction stores. A manager's release of pyswarm
        must be able to read that format to apply the transaction.
        """
        staged = (obj for table in self._view.tables.values() for obj in table.staged.values())
        return max((format_of(obj) for obj in staged if obj is not None), default=previous_release.FORMAT)

    def create(self, obj: Stored) -> None:
        """Adds a new object, and sets its creation and update times. Raises AlreadyExists if its ID is taken, or
        if its name has to be unique and is taken. Raises FailedPrecondition if this transaction has deleted an
        object with that ID.
        """
        table = self._view.tables[kind_of(obj)]
        if obj.id in table:
            raise AlreadyExists(f"{table.kind} {obj.id} already exists")
        if table.staged.get(obj.id, obj) is None:
            raise FailedPrecondition(f"{table.kind} {obj.id} cannot be deleted and created at once")
        self._check_name(obj)
        stamped = _stamp(obj, Version(), created_at=self._now, updated_at=self._now)
        table.stage(obj.id, stamped)

    def update(self, obj: Stored) -> None:
        """Replaces a stored object with ``obj``, which must carry the version that it was read with. Does nothing
        if both are equal.

        Raises UpdateOutOfSequence if the stored version differs, NotFound if the object is gone, AlreadyExists if
        its new name has to be unique and is taken, and FailedPrecondition if a task would go back to an earlier
        state.
        """
        table = self._view.tables[kind_of(obj)]
        current = table.get(obj.id)
        if current is None:
            raise NotFound(f"{table.kind} {obj.id} not found")
        if current.version != obj.version:
            raise UpdateOutOfSequence()
        if current == obj:
            return
        if isinstance(obj, Task) and isinstance(current, Task):
            _check_task(current, obj)
        if name_of(obj) != name_of(current):
            self._check_name(obj)
        if isinstance(obj, Node | Service) and isinstance(current, Node | Service) and _is_updated(current, obj):
            obj = msgspec.structs.replace(obj, spec_after=current.version.index)
        stamped = _stamp(obj, obj.version, created_at=current.created_at, updated_at=self._now)
        table.stage(obj.id, stamped)

    def rewrite(self, obj: Stored) -> None:
        """Replaces an object without any checks and without setting ``updated_at``, to correct its timestamps or
        to convert its form. The object must have been read in this transaction.
        """
        self._view.tables[kind_of(obj)].stage(obj.id, obj)

    def delete(self, obj: Stored) -> None:
        """Removes the object with ``obj``'s ID, whatever version ``obj`` has. Raises NotFound if there is no such
        object.
        """
        table = self._view.tables[kind_of(obj)]
        if table.get(obj.id) is None:
            raise NotFound(f"{table.kind} {obj.id} not found")
        if self._live_version(table.kind, obj.id) is None:
            table.unstage(obj.id)
        else:
            table.stage(obj.id, None)

    def add_to_timeline(self, entry: TimelineEntry) -> None:
        """Adds an entry to the timeline, or replaces the entry with its ID."""
        self.timeline_entries[entry.id] = entry

    def record(self, request_id: str) -> TransactionRecord | None:
        """Returns the transaction's changes in the form in which the Raft log stores them, or None if it changes
        nothing. Raises ChangeTooLarge if they exceed the size limit.

        Deletions come first, so that the deleted objects' names are free. Only nodes are deleted last, because
        their remaining volumes must first be marked as volumes of a removed node.
        """
        deletes: list[ObjectChange] = []
        puts: list[ObjectChange] = []
        size_bytes = 0
        for kind, table in self._view.tables.items():
            for object_id, obj in table.staged.items():
                replaced = self._live_version(kind, object_id)
                if obj is None:
                    deletes.append(ObjectChange("delete", kind, object_id, replaced or 0))
                    continue
                data = encode_object(obj)
                # The size is checked after each object, because the tasks of a large spec may exceed the limit a
                # hundredfold.
                size_bytes += len(data)
                self.require_fitting(size_bytes)
                if replaced is None:
                    puts.append(ObjectChange("create", kind, object_id, 0, data))
                else:
                    puts.append(ObjectChange("update", kind, object_id, replaced, data))
        changes = tuple(sorted((*deletes, *puts), key=_deletes_node))
        timeline = tuple(msgspec.Raw(msgspec.msgpack.encode(entry)) for entry in self.timeline_entries.values())
        return TransactionRecord(request_id, changes, timeline=timeline) if changes or timeline else None

    def require_fitting(self, size_bytes: int) -> None:
        """Raises ChangeTooLarge if ``size_bytes`` exceeds the size limit for one transaction in the Raft log."""
        if size_bytes > MAX_RECORD_BYTES:
            raise ChangeTooLarge(
                f"this change is too large: at most {MAX_RECORD_BYTES} bytes are allowed", self.subject
            )

    def _live_version(self, kind: str, object_id: str) -> int | None:
        live = self._view.tables[kind].live.get(object_id)
        return None if live is None else live.version.index

    def _check_name(self, obj: Stored) -> None:
        if not has_unique_name(obj) or not name_of(obj):
            return
        holders = self._view.tables[kind_of(obj)].named(name_of(obj))
        if any(holder.id != obj.id for holder in holders):
            raise AlreadyExists(taken_message(obj))


def _deletes_node(change: ObjectChange) -> bool:
    return change.kind == "node" and change.op == "delete"


def _is_updated(current: Node | Service, changed: Node | Service) -> bool:
    """Returns whether a change of a node or service counts as an update for clients, so that their requests based
    on an older version of the object are refused. That is so if the spec changes.

    For a job service, a new ``spec_version`` counts too. An update runs a job even with the same spec, and a
    client that repeats its request after an election must not run the job twice.
    """
    if isinstance(current, Service) and isinstance(changed, Service) and changed.spec.mode.is_job:
        return changed.spec != current.spec or changed.spec_version != current.spec_version
    return changed.spec != current.spec


def _check_task(old: Task, new: Task) -> None:
    """Raises FailedPrecondition if the task's state or desired state would go backwards.

    Tasks only move forward, so the writer of such a change has lost a race.
    """
    if new.status.state.rank < old.status.state.rank:
        raise FailedPrecondition(
            f"task {old.id} cannot go back from {old.status.state.value} to {new.status.state.value}"
        )
    if new.desired_state.rank < old.desired_state.rank:
        raise FailedPrecondition(
            f"task {old.id} cannot be wanted {new.desired_state.value} again: "
            f"it is to be {old.desired_state.value}"
        )


def _stamp(obj: Stored, version: Version, *, created_at: datetime, updated_at: datetime) -> Stored:
    return msgspec.structs.replace(obj, version=version, created_at=created_at, updated_at=updated_at)
