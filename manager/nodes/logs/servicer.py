"""The gRPC services for logs: ``Logs`` for readers, and ``LogBroker`` for the agents that send logs.

Any manager serves readers; a manager that does not lead relays the leader's stream. Nothing is retried here, as a
reader whose stream breaks can ask again from its last position.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Any

import grpc.aio

from pyswarm.common.errors import Unavailable
from pyswarm.common.security.origin import ORIGIN, origin_in, origin_metadata
from pyswarm.common.security.tls import TLSIdentity, peer_identity
from pyswarm.manager.consensus.leading.forward import (
    FORWARDED_KEY,
    WATCH_LEADER_S,
    leader_elsewhere,
    was_forwarded,
)
from pyswarm.manager.consensus.leading.leadership import LeaderRef, RaftLeadership
from pyswarm.manager.nodes.logs.broker import LogBroker
from pyswarm.proto.errors import error_from_rpc, errors_to_caller
from pyswarm.proto.v1 import logs_pb2 as pb
from pyswarm.proto.v1 import logs_pb2_grpc


class LogsServicer(logs_pb2_grpc.LogsServicer):
    """The gRPC service that streams the logs of a service or task to a reader. Only managers may call it
    (``proto.roles``).
    """

    def __init__(self, broker: LogBroker, raft: RaftLeadership, identity: TLSIdentity) -> None:
        self._broker = broker
        self._raft = raft
        self._identity = identity

    async def Read(self, request: pb.ReadLogsRequest, context: Any) -> AsyncIterator[pb.ReadLogsMessage]:
        """Streams the requested log lines, from the local broker if this manager leads, and otherwise from the
        leader.
        """
        ORIGIN.set(origin_in(context.invocation_metadata() or ()))
        async with (
            errors_to_caller(context),
            aclosing(self._messages(request, forwarded=was_forwarded(context))) as messages,
        ):
            async for message in messages:
                yield message

    def _messages(
        self, request: pb.ReadLogsRequest, *, forwarded: bool
    ) -> AsyncGenerator[pb.ReadLogsMessage, None]:
        if self._raft.is_leader:
            return self._broker.read(request)
        leader = leader_elsewhere(self._raft, self._identity.node_id, forwarded=forwarded)
        return self._read_from_leader(leader, request)

    async def _read_from_leader(
        self, leader: LeaderRef, request: pb.ReadLogsRequest
    ) -> AsyncGenerator[pb.ReadLogsMessage, None]:
        """Forwards a request for logs to the leader, and yields the leader's messages.

        Each reader has a connection of its own, so that no other call has to wait behind logs.
        """
        async with self._identity.channel(leader.addr, expect=leader.node_id, has_small_window=True) as channel:
            stub: Any = logs_pb2_grpc.LogsStub(channel)
            call = stub.Read(request, metadata=((FORWARDED_KEY, self._identity.node_id), *origin_metadata()))
            try:
                # The iterator is closed explicitly, for the same reason as in ``messages_of``.
                async with aclosing(aiter(call)) as messages:
                    while (message := await self._next(messages, leader)) is not None:
                        yield message
            except grpc.aio.AioRpcError as exc:
                raise error_from_rpc(exc, leader.addr) from exc
            finally:
                call.cancel()

    async def _next(self, messages: AsyncIterator[Any], leader: LeaderRef) -> pb.ReadLogsMessage | None:
        """Returns the next message of the leader's stream, or None at its end.

        Raises Unavailable if another manager becomes the leader meanwhile, because the stream of a host that has
        vanished never ends.
        """
        reading = asyncio.ensure_future(_first_of(messages))
        try:
            while not reading.done():
                await asyncio.wait([reading], timeout=WATCH_LEADER_S)
                present = self._raft.leader
                if not reading.done() and present is not None and present.node_id != leader.node_id:
                    raise Unavailable("another manager is the leader now")
            return reading.result()
        finally:
            # An iterator cannot be closed while it is read.
            if reading.cancel():
                await asyncio.wait([reading])


async def _first_of(messages: AsyncIterator[Any]) -> pb.ReadLogsMessage | None:
    return await anext(messages, None)


class LogBrokerServicer(logs_pb2_grpc.LogBrokerServicer):
    """The gRPC service through which agents receive the leader's requests for container logs, and send the logs.
    The calling node is taken from its certificate.
    """

    def __init__(self, broker: LogBroker) -> None:
        self._broker = broker

    async def Listen(self, _request: pb.ListenLogsRequest, context: Any) -> AsyncIterator[pb.LogOrder]:
        """Streams to the calling node the requests that say which tasks' logs the node should send."""
        async with (
            errors_to_caller(context),
            aclosing(self._broker.listen(peer_identity(context).node_id)) as orders,
        ):
            async for order in orders:
                yield order

    async def Publish(self, messages: AsyncIterator[pb.PublishLogsMessage], context: Any) -> Any:
        """Receives the calling node's logs for one subscription, and passes them to the broker."""
        async with errors_to_caller(context):
            await self._broker.publish(peer_identity(context).node_id, messages)
            return pb.PublishLogsReply()
