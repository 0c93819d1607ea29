"""The manager's end of the byte streams (``proto.streams``) on which nodes transfer bulk data, to another node or
to the manager itself. Every manager accepts such streams, whether or not it leads.

The manager relays between two nodes only if each names the other, and both name the same transfer ID. Their
certificates say who they are, and the leader has told both what to name, so no third node can take the place of
either.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import suppress

from pyswarm.common.errors import FailedPrecondition, LimitReached, PyswarmError, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, until_first_ends, wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.text import excerpt
from pyswarm.manager.consensus.state import Store
from pyswarm.proto.streams import LINGER_S, ByteStream, Frame, failure_frame, frame_of
from pyswarm.proto.v1 import images_pb2 as pb

log = get_logger("streams")

#: How long a node waits for its peer.
PEER_TIMEOUT_S = 30.0
MAX_STREAMS_PER_NODE = 64

#: A function that serves a stream. It gets the calling node's ID, its request and the stream, and has to authorise
#: the node itself.
Handler = Callable[[str, bytes, ByteStream], Awaitable[None]]


class _Waiting:
    """A node's byte stream that waits for the peer node to connect, so that the two can be relayed."""

    def __init__(self, stream: ByteStream) -> None:
        self.stream = stream
        self.joined = asyncio.Event()
        self.relay: asyncio.Task[None] | None = None


class StreamHub:
    """Accepts nodes' byte streams, and either relays them between two nodes or passes them to a handler on this
    manager.
    """

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._handlers: dict[str, Handler] = {}
        #: The streams that wait for their peer, by (order ID, ID of the waiting node, ID of its peer).
        self._waiting: dict[tuple[str, str, str], _Waiting] = {}
        self._open: Counter[str] = Counter()
        # A relay's error is ignored here, because both of its nodes get the error. A relay ends with their calls.
        self._relays = TaskGroupOwner("streams", on_failure=lambda _name, _error: None)

    def serve(self, service: str, handler: Handler) -> None:
        """Registers ``handler`` for the byte streams that nodes open to this manager under the name ``service``.
        That name identifies a function of the manager, and is not a swarm service.

        An error of the handler is sent to the node. When the handler returns, the node reads the end of the
        stream.
        """
        self._handlers[service] = handler

    async def open(
        self, node_id: str, first: pb.GivenData, messages: AsyncIterator[pb.GivenData]
    ) -> AsyncGenerator[pb.ReturnedData, None]:
        """Runs one byte stream of a node: reads the node's ``messages``, and yields the frames to send back.

        ``first``, the stream's first message, names either the peer node to relay to, or a handler that was
        registered with ``serve``.
        """
        outgoing: asyncio.Queue[Frame | None] = asyncio.Queue(1)
        stream = ByteStream(outgoing.put)
        pump = asyncio.ensure_future(stream.pump(frame_of(message) async for message in messages))
        work = asyncio.ensure_future(self._carry(node_id, first, stream, outgoing))
        self._open[node_id] += 1
        try:
            while (frame := await outgoing.get()) is not None:
                yield pb.ReturnedData(**frame._asdict())
                if frame.failure:
                    # A node that is writing when the call ends would not learn the reason.
                    await asyncio.wait([pump], timeout=LINGER_S)
        finally:
            self._open -= Counter([node_id])
            stream.abort()
            pump.cancel()
            work.cancel()
            await asyncio.gather(pump, work, return_exceptions=True)

    async def _carry(
        self, node_id: str, first: pb.GivenData, stream: ByteStream, outgoing: asyncio.Queue[Frame | None]
    ) -> None:
        try:
            if node_id not in self._store.view.nodes:
                # A manager that has just started has not applied its log yet, so the caller should retry.
                raise Unavailable(f"this manager does not know node {node_id}: it may still be catching up")
            if self._open[node_id] > MAX_STREAMS_PER_NODE:
                raise LimitReached(f"this node has {MAX_STREAMS_PER_NODE} transfers open, which is the limit")
            await (self._join(node_id, first, stream) if first.peer else self._serve(node_id, first, stream))
        except Exception as exc:
            if not isinstance(exc, PyswarmError):
                log.exception("a stream has failed", service=first.service)
            stream.abort()
            await outgoing.put(failure_frame(exc))
        await outgoing.put(None)

    async def _serve(self, node_id: str, first: pb.GivenData, stream: ByteStream) -> None:
        handler = self._handlers.get(first.service)
        if handler is None:
            raise FailedPrecondition(f'this manager does not serve "{excerpt(first.service)}": upgrade it')
        await handler(node_id, first.request, stream)
        await stream.write_eof()
        with suppress(PyswarmError):
            while await stream.read():
                pass

    async def _join(self, node_id: str, first: pb.GivenData, stream: ByteStream) -> None:
        """Pairs a node's stream with its peer's, waiting for the peer if necessary, and returns when the relay
        between them has ended.
        """
        peer = self._waiting.pop((first.order_id, first.peer, node_id), None)
        if peer is not None:
            relay = peer.relay = self._relays.spawn(_relay(stream, peer.stream), "relay")
            peer.joined.set()
        else:
            relay = await self._wait((first.order_id, node_id, first.peer), _Waiting(stream))
        await asyncio.shield(relay)

    async def _wait(self, key: tuple[str, str, str], own: _Waiting) -> asyncio.Task[None]:
        self._waiting[key] = own
        try:
            await wait_at_most(own.joined, self._clock, PEER_TIMEOUT_S)
        finally:
            if self._waiting.get(key) is own:
                del self._waiting[key]
        if own.relay is None:
            raise Unavailable(f"the other node did not connect within {PEER_TIMEOUT_S:g} s")
        return own.relay


async def _relay(left: ByteStream, right: ByteStream) -> None:
    """Copies data between two streams in both directions, until both have ended or either has failed."""
    unfinished, finished = {left, right}, asyncio.Event()

    async def copy(source: ByteStream, target: ByteStream) -> None:
        async for data in source:
            await target.write(data)
        await target.write_eof()
        unfinished.remove(source)
        if not unfinished:
            finished.set()
        await finished.wait()

    await until_first_ends(copy(left, right), copy(right, left), left.failed(), right.failed())
