"""Batches small transactions into Raft log entries: while one entry is being committed, the transactions for the
next entry queue up.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from pyswarm.common.errors import OutcomeUnknown, PyswarmError, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.manager.consensus.state.entry import TransactionOutcome, decode_outcomes, encode_entry

#: The most bytes of transactions that are batched into one entry. A larger transaction gets an entry of its own.
MAX_ENTRY_BYTES = 256_000
MAX_QUEUED = 10_000

Propose = Callable[[bytes], Awaitable[bytes]]


class _QueuedRecord(NamedTuple):
    record: bytes
    schema: int
    future: asyncio.Future[TransactionOutcome]


class ProposalQueue:
    """Batches encoded transactions into log entries and proposes one entry at a time. Each caller gets its own
    transaction's outcome.
    """

    def __init__(self) -> None:
        self._propose: Propose | None = None
        self._queue: deque[_QueuedRecord] = deque()
        self._owner = TaskGroupOwner("store")
        self._draining = False

    def bind(self, propose: Propose) -> None:
        """Sets the function that proposes an entry to Raft. Until then, ``submit`` raises Unavailable."""
        self._propose = propose

    async def submit(self, record: bytes, schema: int) -> TransactionOutcome:
        """Queues an encoded transaction, and returns its outcome once Raft has committed and applied it.
        ``schema`` is the format that a manager needs to read the transaction.

        Raises Unavailable before ``bind`` or if the queue is full, and passes on Raft's errors.
        """
        if self._propose is None:
            raise Unavailable("the manager is still starting")
        if len(self._queue) >= MAX_QUEUED:
            raise Unavailable(f"the manager is overloaded: {len(self._queue)} changes are waiting")
        future: asyncio.Future[TransactionOutcome] = asyncio.get_running_loop().create_future()
        self._queue.append(_QueuedRecord(record, schema, future))
        if not self._draining:
            self._draining = True
            self._owner.spawn(self._drain(self._propose), "proposals")
        return await future

    async def _drain(self, propose: Propose) -> None:
        try:
            while self._queue:
                await self._send(propose, self._take())
                # Lets transactions that met a conflict be built again, so that they are in the next entry already.
                await asyncio.sleep(0)
        finally:
            self._draining = False

    def _take(self) -> list[_QueuedRecord]:
        """Removes and returns the queued transactions that fit into the next entry. Those of cancelled callers are
        dropped.
        """
        taken: list[_QueuedRecord] = []
        size = 0
        while self._queue and (not taken or size + len(self._queue[0].record) <= MAX_ENTRY_BYTES):
            first = self._queue.popleft()
            if first.future.cancelled():
                continue
            taken.append(first)
            size += len(first.record)
        return taken

    async def _send(self, propose: Propose, taken: list[_QueuedRecord]) -> None:
        """Proposes ``taken`` as one log entry, and gives each waiting caller its outcome or the error."""
        if not taken:
            return
        try:
            entry = encode_entry([queued.record for queued in taken], max(queued.schema for queued in taken))
            outcomes = decode_outcomes(await propose(entry))
        except BaseException as exc:
            failure = exc
            if not isinstance(exc, Exception):
                # Stopped while the proposal was on its way: it may be in the log by now.
                failure = OutcomeUnknown("the manager is stopping; the change may be stored")
            elif not isinstance(exc, PyswarmError):
                # After any other error, a caller may build its change again, and would then store it twice.
                failure = OutcomeUnknown("internal error of the manager; the change may be stored")
            for queued in taken:
                if not queued.future.done():
                    queued.future.set_exception(failure)
            if isinstance(exc, PyswarmError):
                return
            raise
        if len(outcomes) != len(taken):
            # An entry that could not be read has one answer for all of its records.
            outcomes = outcomes[:1] * len(taken)
        for queued, outcome in zip(taken, outcomes, strict=True):
            if not queued.future.done():
                queued.future.set_result(outcome)

    async def close(self) -> None:
        """Stops proposing, and fails all waiting callers. A transaction that was already proposed gets
        OutcomeUnknown.
        """
        await self._owner.stop()
        while self._queue:
            future = self._queue.popleft().future
            if not future.done():
                future.set_exception(Unavailable("the manager is stopping"))
