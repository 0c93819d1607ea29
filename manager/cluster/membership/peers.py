"""Carries Raft's messages between managers, on one gRPC stream per peer. The sender opens it, and both sides are
authenticated.

Raft may call ``send`` from a thread; everything else happens on the manager's event loop. Each peer has a bounded
queue. Messages that do not fit are dropped, as on any network, and Raft sends them again.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import Any

import grpc
import grpc.aio

from pyswarm.common.errors import FailedPrecondition, LeftBehind
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.loop_calls import LoopCalls
from pyswarm.common.runtime.tcp_probe import TcpProbeResult, tcp_probe
from pyswarm.common.security.tls import TLSIdentity, peer_identity
from pyswarm.common.text import is_number
from pyswarm.manager.consensus.raft import RaftGeneration, parse_raft_generation
from pyswarm.manager.consensus.state.entry import SCHEMA
from pyswarm.proto.errors import answered, error_from_rpc
from pyswarm.proto.v1 import raft_pb2, raft_pb2_grpc

log = get_logger("peers")

MAX_QUEUED_BYTES = 64 * 1024 * 1024
RECONNECT_DELAY_S = 0.1
#: The delay before reconnecting to a peer that has refused the stream. It is longer, because the reason seldom
#: passes quickly.
REFUSED_DELAY_S = 1.0
#: Metadata of a stream: the generation of the Raft group the sender belongs to.
GENERATION_KEY = "pyswarm-generation"
#: Metadata with which a receiver accepts a stream: the newest format of entries that it reads.
ACCEPTED_KEY = "pyswarm-accepted"
#: How long a manager that starts waits for the others to accept or refuse its stream.
GREETING_S = 1.0
ACCEPT_LIMIT_S = 2.0


class _Peer:
    """The queue of outgoing messages for one other manager, and the state of the stream to that manager."""

    def __init__(self, node_id: str, addr: str) -> None:
        self.node_id = node_id
        self.addr = addr
        self.queue: asyncio.Queue[bytes] = asyncio.Queue()
        self.queued_bytes = 0
        self.connected = False
        #: The newest format of entries that the peer reads, as it reported when it accepted the stream.
        self.reads = 0
        #: Set once the peer has accepted or refused a stream, or could not be reached.
        self.tried = asyncio.Event()
        self.refusal = ""
        self.task: asyncio.Task[Any] | None = None


class PeerNetwork:
    """Sends Raft's messages to the other managers, on one gRPC stream per peer. Implements
    ``manager.consensus.raft.PeerSender``.

    The callbacks run on the event loop. ``on_connected`` gets the node ID of a peer that accepted the stream.
    ``on_ended`` gets the ID of a peer whose process ended: its stream broke, and nothing listens at its address.
    ``on_left_behind`` is called when a peer says that this manager's Raft group is no longer the swarm's.
    ``generation`` returns this manager's Raft generation.

    The first messages wait until every peer has accepted or refused its stream, or a second has passed. Otherwise
    several managers that ``--force-new-cluster`` left behind could come back together, and elect a leader before
    they are told.
    """

    def __init__(self, identity: TLSIdentity, generation: Callable[[], RaftGeneration] = RaftGeneration) -> None:
        self._identity = identity
        self._generation = generation
        self._peers: dict[str, _Peer] = {}
        self._owner = TaskGroupOwner("peers")
        self._greeted = asyncio.Event()
        self._greeting = False
        self._calls = LoopCalls()
        self.on_connected: Callable[[str], None] = lambda _node_id: None
        self.on_ended: Callable[[str], None] = lambda _node_id: None
        self.on_left_behind: Callable[[LeftBehind], None] = lambda _error: None

    def start(self) -> None:
        """Binds to the running event loop, after which messages can be sent."""
        self._calls.bind()

    async def stop(self) -> None:
        """Closes the streams to all other managers, and discards the queued Raft messages."""
        self._calls.unbind()
        await self._owner.stop()
        self._peers.clear()

    def send(self, node_id: str, addr: str, payload: bytes) -> bool:
        """Queues one Raft message for the manager ``node_id`` at ``addr``. Thread-safe, and never blocks.

        Returns False before ``start`` and after ``stop``. True does not mean that the message arrives: it is
        dropped if the queue is full, for example.
        """
        return self._calls.soon(self._enqueue, node_id, addr, payload)

    def forget(self, node_id: str) -> None:
        """Closes the stream of Raft messages to a manager that was removed from the Raft group. Thread-safe."""
        self._calls.soon(self._drop, node_id)

    def is_connected(self, node_id: str) -> bool:
        """Returns whether the manager ``node_id`` has accepted this manager's stream of Raft messages, and the
        stream is still open.
        """
        peer = self._peers.get(node_id)
        return peer is not None and peer.connected

    def reads(self, node_id: str) -> int:
        """Returns the newest format version of Raft log entries that the manager ``node_id`` can read, or 0 while
        no stream to that manager is open.
        """
        peer = self._peers.get(node_id)
        return peer.reads if peer is not None and peer.connected else 0

    def refusal_of(self, node_id: str) -> str:
        """Returns the error message with which the manager ``node_id`` last refused this manager's stream of Raft
        messages. The result is empty if that manager has never refused a stream, or has accepted one since.
        """
        peer = self._peers.get(node_id)
        return peer.refusal if peer is not None else ""

    def _drop(self, node_id: str) -> None:
        peer = self._peers.pop(node_id, None)
        if peer is not None and peer.task is not None:
            peer.task.cancel()

    def _enqueue(self, node_id: str, addr: str, payload: bytes) -> None:
        if not self._calls.bound:
            return
        peer = self._peers.get(node_id)
        if peer is None or peer.addr != addr:
            self._drop(node_id)
            peer = self._peers[node_id] = _Peer(node_id, addr)
            peer.task = self._owner.keep(
                partial(self._run, peer), f"to-{node_id}", longest_pause_s=REFUSED_DELAY_S
            )
            if not self._greeting:
                self._greeting = True
                self._owner.spawn(self._greet(), "greet")
        if peer.queued_bytes + len(payload) > MAX_QUEUED_BYTES:
            return
        peer.queued_bytes += len(payload)
        peer.queue.put_nowait(payload)

    async def _greet(self) -> None:
        """Holds back the first outgoing Raft messages until every other manager has accepted or refused this
        manager's stream or proved unreachable, but for ``GREETING_S`` at most.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(GREETING_S):
                # Raft hands over all messages of a round at once, so all peers of the first round are known by
                # now.
                for peer in list(self._peers.values()):
                    await peer.tried.wait()
        self._greeted.set()

    async def _run(self, peer: _Peer) -> None:
        """Keeps a stream to one peer open until cancelled, and reconnects whenever the stream ends."""
        while True:
            channel = self._identity.channel(peer.addr, expect=peer.node_id)
            delay_s = RECONNECT_DELAY_S
            try:
                await asyncio.wait_for(channel.channel_ready(), timeout=5.0)
                stub = raft_pb2_grpc.RaftStub(channel)
                generation = self._generation().encoded
                call = stub.Stream(self._messages(peer), metadata=((GENERATION_KEY, generation),))
                # A peer that refuses ends the call without this metadata.
                first = await asyncio.wait_for(call.initial_metadata(), timeout=ACCEPT_LIMIT_S)
                accepted = next((str(value) for key, value in first or () if key == ACCEPTED_KEY), None)
                if accepted is not None:
                    peer.connected, peer.refusal = True, ""
                    peer.reads = int(accepted) if is_number(accepted) else 1
                    peer.tried.set()
                    self.on_connected(peer.node_id)
                await call
            except grpc.aio.AioRpcError as exc:
                # Without an answer, the peer's process or its host may be down. An ended process is detected
                # below, and Raft's own timeouts detect a lost host.
                if answered(exc):
                    delay_s = REFUSED_DELAY_S
                    self._refused(peer, exc)
            except TimeoutError:
                pass
            finally:
                peer.tried.set()
                was_connected, peer.connected = peer.connected, False
                await channel.close(grace=None)
            # A stream also breaks when the network does. Only a refused connection proves that the process ended.
            if was_connected and await tcp_probe(peer.addr, RECONNECT_DELAY_S) is TcpProbeResult.REFUSED:
                self.on_ended(peer.node_id)
            # Messages that waited for a peer that was away are outdated. Raft sends what is needed now.
            while not peer.queue.empty():
                peer.queued_bytes -= len(peer.queue.get_nowait())
            await asyncio.sleep(delay_s)

    def _refused(self, peer: _Peer, exc: grpc.aio.AioRpcError) -> None:
        error = error_from_rpc(exc, peer.addr)
        if str(error) != peer.refusal:
            peer.refusal = str(error)
            log.warning("another manager rejected this one", manager=peer.addr, reason=str(error))
        if isinstance(error, LeftBehind):
            self.on_left_behind(error)

    async def _messages(self, peer: _Peer) -> AsyncIterator[raft_pb2.RaftMessage]:
        await self._greeted.wait()
        while True:
            payload = await peer.queue.get()
            peer.queued_bytes -= len(payload)
            yield raft_pb2.RaftMessage(payload=payload)


class PeerReceiver:
    """Receives Raft messages on other managers' streams, and passes each to ``deliver`` with the node ID from the
    sender's certificate.
    """

    def __init__(self, deliver: Callable[[str, bytes], None]) -> None:
        self._deliver = deliver

    async def stream(
        self,
        messages: AsyncIterator[raft_pb2.RaftMessage],
        context: "grpc.aio.ServicerContext[raft_pb2.RaftMessage, raft_pb2.RaftStreamEnd]",
    ) -> raft_pb2.RaftStreamEnd:
        """Accepts a peer's stream, and delivers its messages to Raft until the peer ends the stream."""
        sender = peer_identity(context).node_id
        # This tells the sender that its stream is accepted.
        await context.send_initial_metadata(((ACCEPTED_KEY, str(SCHEMA)),))
        async for message in messages:
            self._deliver(sender, message.payload)
        return raft_pb2.RaftStreamEnd()


def check_generation(given: str, ours: RaftGeneration) -> None:
    """Raises an error unless ``given``, a sending manager's encoded Raft generation, is the same as ``ours``. A
    generation identifies one history of the Raft group, and each ``--force-new-cluster`` starts a new generation.

    A sender of an earlier generation gets LeftBehind, which says how to rejoin. Any other mismatch is a
    FailedPrecondition.
    """
    try:
        theirs = parse_raft_generation(given)
    except ValueError as exc:
        raise FailedPrecondition("the sender's raft generation cannot be read") from exc
    if theirs == ours:
        return
    if theirs.number < ours.number:
        raise LeftBehind(
            "this manager was left behind: the swarm was recreated without it (swarm init --force-new-cluster on "
            "another manager). To take part again, run 'pyswarm swarm leave --force' on this node, then join again"
        )
    raise FailedPrecondition(
        f"the sender belongs to another swarm that --force-new-cluster made of this one ({theirs}, here {ours})"
    )
