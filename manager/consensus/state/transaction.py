"""A transaction being built: reads see its own changes, and the result is one record for the log."""

from collections.abc import Callable, Iterator
from datetime import datetime

import msgspec

from pyswarm.common.compatibility.formats import format_of
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, NotFound, UpdateOutOfSequence
from pyswarm.common.types import Node, Service, Task, Version
from pyswarm.manager.consensus.state.entry import ObjectChange, Stored, TransactionRecord, encode_object, kind_of
from pyswarm.manager.consensus.state.naming import has_unique_name, name_of, taken_message
from pyswarm.manager.consensus.state.view import StagedView, View

#: How many changes a planner puts into one transaction: larger ones would hold up everybody else's.
MAX_CHANGES = 200

#: The largest record: entries travel in one message each.
MAX_RECORD_BYTES = 1_500_000


class ChangeTooLarge(FailedPrecondition):
    """One transaction with all these changes would make too long a log entry. Nothing was changed. ``about`` names
    a service or another object that it would have changed."""

    def __init__(self, message: str, about: str = "") -> None:
        super().__init__(message)
        self.about = about


class Transaction:
    """What ``Store.update`` hands to the function that builds a change. Nothing happens unless that returns."""

    def __init__(self, live: View, now: datetime, can_store: Callable[[int], bool] = lambda _: True) -> None:
        #: As ``Store.can_store``.
        self.can_store = can_store
        self._now = now
        self._view = StagedView(live)

    @property
    def view(self) -> View:
        """The state with this transaction's changes so far."""
        return self._view

    @property
    def now(self) -> datetime:
        """The time that this transaction writes into what it changes."""
        return self._now

    @property
    def changes(self) -> int:
        """How many objects the transaction creates, updates or deletes."""
        return sum(len(table.staged) for table in self._view.tables.values())

    def changed(self, kind: str) -> Iterator[tuple[Stored | None, Stored | None]]:
        """Yields each object of a kind that the transaction changes, as it was and as it will be."""
        table = self._view.tables[kind]
        for object_id, staged in table.staged.items():
            yield table.live.get(object_id), staged

    @property
    def subject(self) -> str:
        """The service of the tasks that the transaction changes, or else the name of another object."""
        staged = [obj for table in self._view.tables.values() for obj in table.staged.values() if obj is not None]
        services = (obj.service_name for obj in staged if isinstance(obj, Task))
        return next(services, "") or next(map(name_of, staged), "")

    @property
    def format(self) -> int:
        """The format that a manager must read to apply this transaction."""
        staged = (obj for table in self._view.tables.values() for obj in table.staged.values())
        return max((format_of(obj) for obj in staged if obj is not None), default=1)

    def create(self, obj: Stored) -> None:
        """Adds an object and sets its version and times. Raises AlreadyExists for its id or its name."""
        table = self._view.tables[kind_of(obj)]
        if obj.id in table:
            raise AlreadyExists(f"{table.kind} {obj.id} already exists")
        if table.staged.get(obj.id, obj) is None:
            raise FailedPrecondition(f"{table.kind} {obj.id} cannot be deleted and created at once")
        self._check_name(obj)
        stamped = _stamp(obj, Version(), created_at=self._now, updated_at=self._now)
        table.stage(obj.id, stamped)

    def update(self, obj: Stored) -> None:
        """Replaces an object. ``obj`` carries the version it was read with.

        Raises UpdateOutOfSequence when the stored one is newer, NotFound when there is none, AlreadyExists for its
        new name.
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

    def redate(self, obj: Stored) -> None:
        """Replaces an object that was read in this transaction, with the times that it has."""
        self._view.tables[kind_of(obj)].stage(obj.id, obj)

    def delete(self, obj: Stored) -> None:
        """Removes an object, read at any version. Raises NotFound when there is none."""
        table = self._view.tables[kind_of(obj)]
        if table.get(obj.id) is None:
            raise NotFound(f"{table.kind} {obj.id} not found")
        if self._live_version(table.kind, obj.id) is None:
            table.unstage(obj.id)
        else:
            table.stage(obj.id, None)

    def record(self, request_id: str) -> TransactionRecord | None:
        """Returns what to propose; None when nothing changes. Deletes come first, so that their names are free.
        Nodes are deleted last, after the volumes that outlast them were marked. Raises ChangeTooLarge."""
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
                # Checked on the way, as the tasks of a large spec may be a hundred times too much.
                size_bytes += len(data)
                self.require_fitting(size_bytes)
                if replaced is None:
                    puts.append(ObjectChange("create", kind, object_id, 0, data))
                else:
                    puts.append(ObjectChange("update", kind, object_id, replaced, data))
        changes = tuple(sorted((*deletes, *puts), key=_deletes_node))
        return TransactionRecord(request_id, changes) if changes else None

    def require_fitting(self, size_bytes: int) -> None:
        """Raises ChangeTooLarge if the record cannot have this size."""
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
    """Returns whether a change outdates the versions that clients have read. An update runs a job also with the
    same spec, and a client that sends the request again after an election must not run the job twice."""
    if isinstance(current, Service) and isinstance(changed, Service) and changed.spec.mode.is_job:
        return changed.spec != current.spec or changed.spec_version != current.spec_version
    return changed.spec != current.spec


def _check_task(old: Task, new: Task) -> None:
    """Raises FailedPrecondition for an earlier state: tasks only move forward, so its writer has lost a race."""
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
