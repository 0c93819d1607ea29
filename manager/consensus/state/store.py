"""The store: the cluster's objects, replicated by Raft, read in memory, changed by optimistic transactions.

It belongs to one asyncio loop, on which Raft also calls ``apply`` and ``restore``. Reads cost nothing and see what
this manager applied. A change is built on the current state, proposed with the versions it read, and checked again
where it counts, at apply; when someone else was faster, it is built once more on what they left.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import TypeVar

import msgspec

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
    """The cluster's objects. Also the state machine that Raft drives: ``apply``, ``snapshot``, ``restore``."""

    def __init__(self, clock: Clock, make_request_id: Callable[[], str] = new_id) -> None:
        self._clock = clock
        self._make_request_id = make_request_id
        self._machine = Machine()
        self._proposals = ProposalQueue()
        self._watches: set[Watch] = set()
        self._admit: Admit = lambda _format: nullcontext()
        self._common_format: Callable[[], int] = lambda: NEWEST_FORMAT
        #: What changes that were too large were about, with their reasons.
        self._left_out: set[tuple[str, str]] = set()

    def bind(
        self, propose: Propose, admit: Admit | None = None, common_format: Callable[[], int] | None = None
    ) -> None:
        """Sets how changes are proposed; until then ``update`` raises Unavailable.

        Without ``admit`` and ``common_format``, all managers are taken to read what this one writes.
        """
        self._proposals.bind(propose)
        self._admit = admit or self._admit
        self._common_format = common_format or self._common_format

    @property
    def format(self) -> int:
        """The format that a manager must read to have the present state."""
        return self._machine.view.format

    @property
    def log_format(self) -> int:
        """The format that a manager must read to receive this one's log, which still has objects that are gone."""
        return self._machine.read

    @property
    def view(self) -> View:
        """The present state; take it again after an ``await``."""
        return self._machine.view

    async def update(self, build: Callable[[Transaction], T], *, reason: str = "") -> T:
        """Runs ``build`` on the present state, commits what it changed, and returns what it returned.

        ``build`` runs at once, without waiting, and may run again: it must have no effect but on its transaction.
        What it raises is passed on and nothing happens. Raises NotLeader and Unavailable when nothing was changed,
        FailedPrecondition for what not every manager can read, OutcomeUnknown when the outcome cannot be known.
        ``reason`` stands in errors and logs. The requester (``REQUESTER``) may deny the change, and audits
        it.
        """
        requester = REQUESTER.get()
        for _ in range(MAX_ATTEMPTS):
            tx = Transaction(self._machine.view, timestamp(self._clock.now()), self.can_store)
            result = build(tx)
            if requester is not None:
                requester.admit(tx)
            record = tx.record(self._make_request_id())
            if record is None:
                return result
            if requester is not None:
                record = msgspec.structs.replace(record, notes=(msgspec.Raw(requester.note(tx)),))
            encoded = encode_record(record)
            tx.require_fitting(len(encoded))
            newest = tx.format
            async with self._admitted(newest):
                outcome = await self._proposals.submit(encoded, newest)
            if outcome.status == "ok":
                if requester is not None:
                    requester.noted = True
                return result
            if outcome.status == "error":
                if outcome.code == "internal":
                    log.error("a change was refused", reason=reason, error=outcome.message)
                raise error_from_code(outcome.code, outcome.message)
        raise Unavailable(f"{reason or 'the change'}: others keep changing the same objects; try again")

    @property
    def notes(self) -> Sequence[bytes]:
        """The notes of the last changes, the oldest first."""
        return tuple(self._machine.notes)

    async def note(self, notes: Sequence[bytes]) -> None:
        """Keeps notes of what changed nothing here. Raises as ``update``."""
        record = TransactionRecord(self._make_request_id(), (), tuple(map(msgspec.Raw, notes)))
        await self._proposals.submit(encode_record(record))

    def _admitted(self, newest: int) -> AbstractAsyncContextManager[None]:
        return self._admit(newest) if newest > 1 and newest > self.format else nullcontext()

    def can_store(self, number: int) -> bool:
        """Whether every manager is known to read this format.

        For fields that nobody asked for by name: during an upgrade they are left out, and the change is stored as
        the earlier release would store it.
        """
        return number <= self._common_format() or number <= self.format

    async def require_readers(self, newest: int) -> None:
        """Raises what ``update`` would for a change of this format, if not every manager reads it."""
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
        """Carries out independent changes, as many in one transaction as its size allows.

        Returns the items for which ``carry_out`` returned False, because they no longer apply. For one that is too
        large by itself, ``instead`` returns smaller ones, of which each is carried out only after the one before.
        If it returns none, the item is logged and left out, so that it does not hold up the others. Raises as
        ``update``; what was committed stays.
        """

        def build(tx: Transaction) -> list[ItemT]:
            return [item for item in items if not carry_out(tx, item)]

        try:
            return await self.update(build, reason=reason) if items else []
        except ChangeTooLarge as exc:
            if len(items) == 1:
                parts = instead(items[0])
                if not parts:
                    self._leave_out(exc, reason)
                for part in parts:
                    if await self.update_each([part], carry_out, reason=reason, instead=instead):
                        return list(items)
                return []
        middle = len(items) // 2
        void = await self.update_each(items[:middle], carry_out, reason=reason, instead=instead)
        return void + await self.update_each(items[middle:], carry_out, reason=reason, instead=instead)

    def _leave_out(self, error: ChangeTooLarge, reason: str) -> None:
        """Logs a change that can never be stored, once, as its planner will want it again."""
        if (error.about, reason) not in self._left_out:
            self._left_out.add((error.about, reason))
            log.error("skipping a change", about=error.about, reason=reason, error=str(error))

    def watch(self, max_pending: int = MAX_PENDING_EVENTS) -> Watch:
        """Subscribes to every change from now on. Without an ``await`` between, ``view`` and ``watch`` fit
        together."""
        watch = Watch(self._watches.discard, max_pending)
        self._watches.add(watch)
        return watch

    async def follow(self, work: Callable[[Watch], Awaitable[None]]) -> None:
        """Has ``work`` take in the present state and then the changes, until cancelled. It starts over with a new
        subscription when it missed some."""
        while True:
            watch = self.watch()
            try:
                await work(watch)
            except ResyncRequired:
                log.warning("watch fell behind; resynchronizing from the current state")
            finally:
                watch.close()

    def apply(self, index: int, command: bytes) -> bytes:
        """For Raft: applies a committed entry. If it raises NewerRelease, nothing changed."""
        result, events = self._machine.apply(index, command)
        if events:
            for watch in self._watches:
                watch.push(events)
        return result

    def snapshot(self) -> Callable[[], bytes]:
        """For Raft: captures the state cheaply; the returned function serialises it and may run on any thread."""
        return self._machine.snapshot()

    def restore(self, data: bytes, index: int) -> None:
        """For Raft: replaces the whole state, after which watchers have to start over.

        If it raises CorruptStateError or NewerRelease, nothing changed.
        """
        self._machine.restore(data, index)
        for watch in self._watches:
            watch.break_off()

    def validate(self) -> None:
        """Raises AssertionError unless every invariant of the state holds."""
        self._machine.validate()

    async def close(self) -> None:
        """Stops proposing; whoever still waits for an answer gets an error."""
        await self._proposals.close()
