"""The store: the cluster's objects, replicated by Raft, read in memory, and changed by optimistic transactions.

The store belongs to one asyncio loop, on which Raft also calls ``apply`` and ``restore``. Reads involve no other
manager, and see what this manager has applied. A change is built on the current state, and is proposed with the
versions of the objects that it replaces. The versions are checked when the entry is applied. If another change of
those objects came first, the change is built again on the new state, up to ``MAX_ATTEMPTS`` times in all.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import TypeVar

import msgspec

from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.errors import Unavailable, error_from_code
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import timestamp
from pyswarm.manager.consensus.state.entry import TransactionRecord, encode_record
from pyswarm.manager.consensus.state.machine import Machine
from pyswarm.manager.consensus.state.proposals import ProposalQueue, Propose
from pyswarm.manager.consensus.state.requester import REQUESTER
from pyswarm.manager.consensus.state.timeline import Timeline
from pyswarm.manager.consensus.state.transaction import ChangeTooLarge, Transaction
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.consensus.state.watch import MAX_PENDING_EVENTS, ResyncRequired, Watch

log = get_logger("store")

T = TypeVar("T")
ItemT = TypeVar("ItemT")

MAX_ATTEMPTS = 10


#: A context in which the first change of a newer format may be stored. Entering it raises FailedPrecondition if
#: not every manager reads that format.
Admit = Callable[[int], AbstractAsyncContextManager[None]]


class Store:
    """Holds the cluster's objects: ``view`` reads them, ``update`` changes them, and ``watch`` follows their
    changes.

    It is also the state machine that Raft drives, through ``apply``, ``snapshot`` and ``restore``.
    """

    def __init__(self, clock: Clock, make_request_id: Callable[[], str] = new_id) -> None:
        self._clock = clock
        self._make_request_id = make_request_id
        self._machine = Machine()
        self._proposals = ProposalQueue()
        #: An ordered set, so that the order in which watchers wake up does not depend on memory addresses.
        self._watches: dict[Watch, None] = {}
        self._admit: Admit = lambda _format: nullcontext()
        self._common_format: Callable[[], int] = lambda: NEWEST_FORMAT
        #: Adds the timeline's entries to each transaction that is about to be committed.
        self.narrate: Callable[[Transaction], None] = lambda _tx: None
        #: The subject and reason of each change that was skipped as too large, so that it is logged only once.
        self._logged_as_skipped: set[tuple[str, str]] = set()

    def bind(
        self, propose: Propose, admit: Admit | None = None, common_format: Callable[[], int] | None = None
    ) -> None:
        """Connects the store to Raft's ``propose``. Until then, ``update`` raises Unavailable for any change.

        The other two arguments serve upgrades, when managers run different releases of pyswarm. ``admit`` returns
        a context manager that refuses a change in a new format unless all managers can read it. ``common_format``
        returns the newest format that all managers can read. Without them, all managers are assumed to read what
        this manager writes.
        """
        self._proposals.bind(propose)
        self._admit = admit or self._admit
        self._common_format = common_format or self._common_format

    @property
    def format(self) -> int:
        """The lowest format that can hold the current state. A manager's release of pyswarm must be able to read
        that format.
        """
        return self._machine.view.format

    @property
    def log_format(self) -> int:
        """The highest format among the snapshots and log entries that this manager has applied. A manager that is
        to receive this Raft log must be able to read that format.

        It may be higher than the current state needs, because the log may still hold objects that were removed.
        """
        return max(self._machine.read, previous_release.FORMAT)

    @property
    def view(self) -> View:
        """The current state. Read this property again after an ``await``, because a snapshot may have replaced the
        view.
        """
        return self._machine.view

    async def update(self, build: Callable[[Transaction], T], *, reason: str = "") -> T:
        """Runs ``build`` in a transaction on the current state, commits its changes, and returns its result.

        ``build`` is synchronous and is run again after a conflict, so it must affect nothing but its transaction.
        If it raises, the error is passed on and nothing is stored. The current requester (``REQUESTER``) may deny
        the change, and supplies its audit entry. ``reason`` appears in errors and logs.

        OutcomeUnknown means that the change may have been stored. Errors after which nothing was changed include
        NotLeader, Unavailable, PermissionDenied from the requester, AlreadyExists for a name that is taken,
        ChangeTooLarge, and FailedPrecondition if not every manager can read the change.
        """
        requester = REQUESTER.get()
        for _ in range(MAX_ATTEMPTS):
            tx = Transaction(self._machine.view, timestamp(self._clock.now()), self.can_store)
            result = build(tx)
            if requester is not None:
                requester.admit(tx)
            self.narrate(tx)
            record = tx.record(self._make_request_id())
            if record is None:
                return result
            if requester is not None and (note := requester.note(tx)) is not None:
                record = msgspec.structs.replace(record, notes=(msgspec.Raw(note),))
            encoded = encode_record(record)
            tx.require_fitting(len(encoded))
            newest = tx.format
            async with self._admitted(newest):
                outcome = await self._proposals.submit(encoded, newest)
            if outcome.status == "ok":
                if requester is not None and record.notes:
                    requester.noted = True
                return result
            if outcome.status == "error":
                if outcome.code == "internal":
                    log.error("a change was refused", reason=reason, error=outcome.message)
                raise error_from_code(outcome.code, outcome.message)
        raise Unavailable(f"{reason or 'the change'}: others keep changing the same objects; try again")

    @property
    def notes(self) -> Sequence[bytes]:
        """The encoded entries of the audit trail, oldest first."""
        return tuple(self._machine.notes)

    @property
    def timeline(self) -> Timeline:
        """The current timeline, for reading. Transactions add to it."""
        return self._machine.timeline

    async def note(self, notes: Sequence[bytes]) -> None:
        """Stores encoded audit entries for requests that changed nothing in the store.

        Raises, for example, NotLeader or Unavailable if nothing was stored, and OutcomeUnknown if the entries may
        have been stored.
        """
        record = TransactionRecord(self._make_request_id(), (), tuple(map(msgspec.Raw, notes)))
        await self._proposals.submit(encode_record(record), previous_release.FORMAT)

    def _admitted(self, newest: int) -> AbstractAsyncContextManager[None]:
        """Returns the context manager within which to store a change that needs the format ``newest``.

        If the store has no data of that format or a higher one yet, entering the context raises FailedPrecondition
        unless all managers can read the format.
        """
        return self._admit(newest) if newest > previous_release.FORMAT and newest > self.format else nullcontext()

    def can_store(self, number: int) -> bool:
        """Returns whether data that needs the format ``number`` may be stored: all managers are known to read that
        format, or the store has such data already.

        Use it for fields that no user has asked for. While some managers still run the previous release, those
        fields are left out, and the change is stored as that release would store it.
        """
        return number <= self._common_format() or number <= self.format

    async def require_readers(self, newest: int) -> None:
        """Raises FailedPrecondition if a change that needs the format ``newest`` cannot be stored, because a
        manager runs the previous release or does not answer.

        Nothing is checked if the store has such data already. The check raises NotLeader unless this manager
        leads.
        """
        async with self._admitted(newest):
            pass

    async def update_each(
        self,
        items: Sequence[ItemT],
        carry_out: Callable[[Transaction, ItemT], bool],
        *,
        reason: str,
        instead: Callable[[ItemT], Sequence[ItemT]] = lambda _item: (),
    ) -> list[ItemT]:
        """Calls ``carry_out`` for each of ``items`` to make an independent change, and commits the changes in one
        transaction, or in several if that would be too large.

        Returns the items for which ``carry_out`` returned False, because they no longer apply.

        If one item alone is too large, ``instead`` returns smaller items to replace it. They are committed in
        order, up to the first that no longer applies. If ``instead`` returns nothing, the item is logged and
        skipped, so that it does not hold up the other items. Raises the same errors as ``update``; what was
        committed before an error stays.
        """

        def build(tx: Transaction) -> list[ItemT]:
            return [item for item in items if not carry_out(tx, item)]

        try:
            return await self.update(build, reason=reason) if items else []
        except ChangeTooLarge as exc:
            if len(items) == 1:
                parts = instead(items[0])
                if not parts:
                    self._log_skipped(exc, reason)
                for part in parts:
                    if await self.update_each([part], carry_out, reason=reason, instead=instead):
                        return list(items)
                return []
        middle = len(items) // 2
        obsolete = await self.update_each(items[:middle], carry_out, reason=reason, instead=instead)
        return obsolete + await self.update_each(items[middle:], carry_out, reason=reason, instead=instead)

    def _log_skipped(self, error: ChangeTooLarge, reason: str) -> None:
        """Logs that a change is skipped as too large. Each combination of affected object and ``reason`` is logged
        only once, because the caller will try the change again.
        """
        if (error.about, reason) not in self._logged_as_skipped:
            self._logged_as_skipped.add((error.about, reason))
            log.error("skipping a change", about=error.about, reason=reason, error=str(error))

    def watch(self, max_pending: int = MAX_PENDING_EVENTS) -> Watch:
        """Returns a subscription to all changes of the store from now on. If the caller reads ``view`` with no
        ``await`` in between, the subscription has exactly the changes after that state.

        A reader that falls more than ``max_pending`` events behind gets ResyncRequired.
        """
        watch = Watch(lambda closed: self._watches.pop(closed, None), max_pending)
        self._watches[watch] = None
        return watch

    async def follow(self, work: Callable[[Watch], Awaitable[None]]) -> None:
        """Runs ``work`` with a subscription to the store's changes, until cancelled.

        ``work`` should read the current state and then follow the subscription. It is started again with a new
        subscription when it has missed changes, or returns.
        """
        while True:
            watch = self.watch()
            try:
                await work(watch)
            except ResyncRequired:
                log.warning("watch fell behind; resynchronizing from the current state")
            finally:
                watch.close()

    def apply(self, index: int, command: bytes) -> bytes:
        """Applies a committed log entry, notifies the watchers, and returns the encoded outcomes. Raft calls it.

        If it raises NewerRelease, nothing has changed.
        """
        result, events = self._machine.apply(index, command)
        if events:
            for watch in self._watches:
                watch.push(events)
        return result

    def snapshot(self) -> Callable[[], bytes]:
        """Captures the state cheaply for Raft, and returns a function that serialises it and may run on any
        thread.
        """
        return self._machine.snapshot()

    def restore(self, data: bytes, index: int) -> None:
        """Replaces the whole state with a snapshot, after which watchers have to start over. Raft calls it.

        If it raises CorruptStateError or NewerRelease, nothing has changed.
        """
        self._machine.restore(data, index)
        for watch in self._watches:
            watch.break_off()

    def validate(self) -> None:
        """Raises AssertionError unless every invariant of the state holds."""
        self._machine.validate()

    async def close(self) -> None:
        """Stops proposing changes to Raft. Callers that still wait for their change get an error."""
        await self._proposals.close()
