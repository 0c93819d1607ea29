"""Limits what the multiplexed gRPC streams of one node may use of a server together: concurrent calls, and memory
for responses.

The size of an answer is known only once it exists, which is too late to refuse the call. So a call first counts
against the memory limit with the size of its method's largest recent answers, and later with the size of its own
answer, until the caller has read it. Calls are started in small batches, so that the first answers are measured
before the last calls start.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from typing import Protocol

#: The most calls, or cancellations, in one message. pyswarm's client never has more in flight, so a stream that
#: exceeds the limit is ended.
MAX_IN_FLIGHT = 1000
#: While this many calls of a node wait to start, or their requests have this size, nothing more is read from the
#: node, not even cancellations. One stream of pyswarm's client stays below the limit on the number of calls.
MAX_QUEUED = 2 * MAX_IN_FLIGHT
MAX_QUEUED_BYTES = 16 * 1024 * 1024
#: The limit on the charges for a node's running calls and unread answers. A call that would exceed it waits,
#: unless its stream has no running call and no unread answer.
MAX_UNREAD_BYTES = 16 * 1024 * 1024
#: The least that a running call is charged with.
MIN_CHARGE_BYTES = 64 * 1024
#: Once this much was charged for a node in one turn of the event loop, its other calls wait for the next turn.
LOT_BYTES = 1024 * 1024
#: The most open streams of one node. A node usually has two or three, and more after broken connections that the
#: server has not noticed yet.
MAX_STREAMS = 16


class Charges:
    """Estimates how many bytes the answer to a call will take, from the largest recent answers of its method. A
    call is charged with that estimate against its node's memory limit.
    """

    def __init__(self, methods: Mapping[str, object]) -> None:
        self._bytes = dict.fromkeys(methods, 0)

    def of(self, method: str) -> int:
        """Returns the bytes to reserve for the answer to a call of ``method``."""
        return max(self._bytes.get(method, 0), MIN_CHARGE_BYTES)

    def weighed(self, method: str, size: int) -> None:
        """Updates the estimate for ``method`` with the size of an answer. The estimate rises at once, and decays
        slowly.
        """
        known = self._bytes.get(method)
        if known is not None:
            self._bytes[method] = max(size, known - known // 16)


class PeerStream(Protocol):
    """The interface of one gRPC stream that carries many calls, as the scheduler ``PeerStreams`` needs it in order
    to start the stream's queued calls.
    """

    @property
    def idle(self) -> bool:
        """Whether the stream has no running call and no unread answer."""

    def next_charge(self) -> int | None:
        """Returns the bytes to reserve for the answer to the stream's next queued call, or None if no call is
        queued.
        """

    def begin_next(self) -> None:
        """Starts the stream's next queued call."""


class PeerStreams:
    """Schedules the calls on all streams of one node, within that node's limits for queued calls and for the
    memory of answers.
    """

    def __init__(self) -> None:
        self.queued = 0
        self.queued_bytes = 0
        #: The charges for running calls and unread answers.
        self.charged_bytes = 0
        self._streams: deque[PeerStream] = deque()
        self._turn_is_due = False
        self._changed = asyncio.Event()

    def open(self, stream: PeerStream) -> bool:
        """Registers a stream of the node. Returns False, and registers nothing, if the node already has
        ``MAX_STREAMS``.
        """
        if len(self._streams) >= MAX_STREAMS:
            return False
        self._streams.append(stream)
        return True

    def close(self, stream: PeerStream) -> bool:
        """Unregisters a stream, and returns whether it was the node's last stream."""
        self._streams.remove(stream)
        self.changed()
        return not self._streams

    def changed(self) -> None:
        """Schedules the start of queued calls for the event loop's next turn, and wakes the readers that wait for
        room. Call it when calls have arrived, or when memory was released.
        """
        self._changed.set()
        if not self._turn_is_due:
            self._turn_is_due = True
            asyncio.get_running_loop().call_soon(self._turn)

    async def room_to_read(self) -> None:
        """Waits until the node's queued calls are below their limits, so that more calls may be read."""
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
        """Returns the function that starts the next queued call, and the bytes to reserve for that call's answer.
        Returns None if no call may start.

        The streams take turns. A stream without running calls and unread answers may start a call even beyond the
        memory limit, or else a stream whose answers nobody reads would block the node's other streams.
        """
        for _ in range(len(self._streams)):
            stream = self._streams[0]
            self._streams.rotate(-1)
            charge = stream.next_charge()
            if charge is not None and (stream.idle or self.charged_bytes + charge <= MAX_UNREAD_BYTES):
                return stream.begin_next, charge
        return None
