"""Limits what all streams of one node may use of a server: concurrent calls, and memory for responses.

The size of an answer is known only once it exists, which is too late to refuse the call. So a call is charged at
its start with the size of its method's largest recent answers, and later with that of its own answer, until the
caller has read it. Calls are started in small lots, so that the first answers are measured before the last calls
start.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from typing import Protocol

#: The limit for calls, or cancellations, in one message. No client of ours has more under way, so the stream is
#: ended.
MAX_IN_FLIGHT = 1000
#: While this many calls of a node wait to start, or requests of this size, nothing more is read from it. Clients
#: of ours leave fewer waiting, so their cancellations are always read.
MAX_QUEUED = 2 * MAX_IN_FLIGHT
MAX_QUEUED_BYTES = 16 * 1024 * 1024
#: No further call of a node starts while its running calls and unread answers are charged with this much.
MAX_UNREAD_BYTES = 16 * 1024 * 1024
#: The least that a running call is charged with.
MIN_CHARGE_BYTES = 64 * 1024
#: How much may be charged in one turn of the event loop.
LOT_BYTES = 1024 * 1024
#: A node of ours opens two or three, and more after breaks that this side notices later.
MAX_STREAMS = 16


class Charges:
    """What to charge a call of each method: the size of its largest recent answers."""

    def __init__(self, methods: Mapping[str, object]) -> None:
        self._bytes = dict.fromkeys(methods, 0)

    def of(self, method: str) -> int:
        """The charge for a call of ``method``, in bytes."""
        return max(self._bytes.get(method, 0), MIN_CHARGE_BYTES)

    def weighed(self, method: str, size: int) -> None:
        """Takes the size of an answer into account."""
        known = self._bytes.get(method)
        if known is not None:
            self._bytes[method] = max(size, known - known // 16)


class PeerStream(Protocol):
    """A stream, as far as ``Peer`` needs it."""

    @property
    def idle(self) -> bool:
        """Whether none of its calls runs and none of its answers is unread."""

    def next_charge(self) -> int | None:
        """The charge for its next call, in bytes; None when no call waits."""

    def begin_next(self) -> None:
        """Starts the next call."""


class PeerStreams:
    """All streams of one node."""

    def __init__(self) -> None:
        self.queued = 0
        self.queued_bytes = 0
        #: The charges for running calls and unread answers.
        self.charged_bytes = 0
        self._streams: deque[PeerStream] = deque()
        self._turn_is_due = False
        self._changed = asyncio.Event()

    def open(self, stream: PeerStream) -> bool:
        """Adds a stream; returns False if the node has too many."""
        if len(self._streams) >= MAX_STREAMS:
            return False
        self._streams.append(stream)
        return True

    def close(self, stream: PeerStream) -> bool:
        """Removes a stream; returns whether it was the last."""
        self._streams.remove(stream)
        self.changed()
        return not self._streams

    def changed(self) -> None:
        """Looks for calls to start in the loop's next turn, as there are new ones or there is room for some."""
        self._changed.set()
        if not self._turn_is_due:
            self._turn_is_due = True
            asyncio.get_running_loop().call_soon(self._turn)

    async def room_to_read(self) -> None:
        """Waits until more calls of the node may be read."""
        while self.queued >= MAX_QUEUED or self.queued_bytes >= MAX_QUEUED_BYTES:
            self._changed.clear()
            await self._changed.wait()

    def _turn(self) -> None:
        self._turn_is_due = False
        left_bytes = LOT_BYTES
        while (found := self._next()) is not None:
            begin, charge = found
            begin()
            left_bytes -= charge
            if left_bytes <= 0:
                self.changed()
                return

    def _next(self) -> tuple[Callable[[], None], int] | None:
        """The next call to start, with its charge; streams take turns. An idle stream may always start one, or
        else a stream whose answers nobody reads would block the node's others."""
        for _ in range(len(self._streams)):
            stream = self._streams[0]
            self._streams.rotate(-1)
            charge = stream.next_charge()
            if charge is not None and (stream.idle or self.charged_bytes + charge <= MAX_UNREAD_BYTES):
                return stream.begin_next, charge
        return None
