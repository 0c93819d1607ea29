"""Sends queries to nodes, and returns their responses.

The leader opens no connection for a query: a node listens on a stream, and answers each query with a separate
call. Nothing is stored: when the leadership ends, all waiting callers get the error NotLeader.
"""

import asyncio
import itertools
import math
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping, Set
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Any, Generic, NamedTuple

from pyswarm.common.causes import ErrorCause
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import FailedPrecondition, PyswarmError, Unavailable, error_from_code
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.quotas import NODE_QUERIES, Quota
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.security.tls import peer_identity
from pyswarm.common.text import one_line
from pyswarm.common.types import Node, NodeState
from pyswarm.manager.consensus.leading.leadership import RaftLeadership, not_leader
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.nodes.queries.nodestreams import NodeStreams
from pyswarm.proto.errors import SessionInvalid, errors_to_caller
from pyswarm.proto.queries import Query, Reply, Request, decode_body, encode_body
from pyswarm.proto.v1 import nodequery_pb2 as pb
from pyswarm.proto.v1 import nodequery_pb2_grpc

#: How long a node's answer is waited for by default. A node that just lost its stream usually opens it again
#: within this time.
QUERY_TIMEOUT_S = 5.0
#: For how long a node is expected to open another stream after one has ended, as it does with a new certificate.
RETURN_S = 2.0
#: How long a new leader expects nodes to open their streams. Nodes take seconds to notice that the former leader
#: has fallen silent.
FOLLOW_S = 4.0
#: For how long after the end of its stream a node is assumed to be restarting, unless it is marked as down
#: earlier.
RESTART_S = 60.0
#: How often ``wait_for_new_listener`` checks for new streams. It polls so that, after an election, callers learn
#: of hundreds of returning nodes in batches.
_POLL_INTERVAL_S = 0.1
_MAX_ERROR_CHARS = 300
_HEARD_OF = (NodeState.READY, NodeState.DISCONNECTED)


class NodeUnreachable(Unavailable):
    """The node did not answer, so it is not known whether it did what it was asked to."""


class InvalidReply(FailedPrecondition):
    """The node has answered, but the answer cannot be decoded as the reply type of the query."""


class _Stream(NamedTuple):
    """Identifies one stream on which a node receives queries. Later streams have higher numbers, and ``listener``
    identifies the agent's process.
    """

    number: int
    listener: str

    def continues(self, other: "_Stream") -> bool:
        """Returns whether this is a later stream of the same agent process as ``other``.

        That process remembers the leader's queries that came on ``other``, so they can be resent without being
        carried out twice.
        """
        return self.number > other.number and self.listener == other.listener


@dataclass
class _PendingQuery:
    """A query that waits for a node's answer. ``over`` is set once ``result`` holds the answer or an error."""

    query: pb.NodeQuery
    sent_on: _Stream | None = None
    result: bytes | PyswarmError = field(
        default_factory=lambda: NodeUnreachable("the node does not answer", ErrorCause.NO_ANSWER)
    )
    over: asyncio.Event = field(default_factory=asyncio.Event)

    def end(self, result: bytes | PyswarmError) -> None:
        self.result = result
        self.over.set()


@dataclass
class Answers(Generic[Reply]):
    """The results of asking several nodes, by node ID: their ``replies``, and in ``failed`` the error of each node
    that gave no valid reply.
    """

    replies: dict[str, Reply] = field(default_factory=dict)
    failed: dict[str, PyswarmError] = field(default_factory=dict)


class QueryBroker:
    """Sends the leader's queries to nodes and collects their replies. Queries raise NotLeader unless ``run`` is
    running.

    ``is_reachable`` tells whether the leader is connected to another manager.
    """

    def __init__(
        self,
        store: Store,
        raft: RaftLeadership,
        clock: Clock,
        *,
        is_reachable: Callable[[str], bool],
        timeout_s: float = QUERY_TIMEOUT_S,
    ) -> None:
        self._store = store
        self._raft = raft
        self._clock = clock
        self._is_reachable = is_reachable
        self._timeout_s = timeout_s
        self._streams = NodeStreams(store, raft)
        self._waiting: dict[str, dict[str, _PendingQuery]] = {}
        self._quotas: dict[str, Quota] = {}
        self._stream_numbers = itertools.count()
        #: Until when each node is expected to open a stream.
        self._expected_s: dict[str, float] = {}
        #: When each node's last stream ended, or this manager began to lead.
        self._left_at_s: dict[str, float] = {}

    async def run(self) -> None:
        """Accepts nodes' streams and answers until cancelled, and then fails all pending queries with
        NotLeader.
        """
        expected = (node for node in self._store.view.nodes.values() if node.status.state in _HEARD_OF)
        self._expected_s = dict.fromkeys((node.id for node in expected), self._clock.monotonic() + FOLLOW_S)
        self._left_at_s = dict.fromkeys(self._expected_s, self._clock.monotonic())
        try:
            with self._streams.leading():
                await asyncio.Event().wait()
        finally:
            error = not_leader(self._raft)
            for queries in self._waiting.values():
                for pending in queries.values():
                    if not pending.over.is_set():
                        pending.end(error)

    @property
    def term(self) -> int:
        """The current Raft term, as this manager knows it."""
        return self._raft.term

    def listening(self) -> list[str]:
        """Returns the IDs of the nodes that have a stream open for this manager's queries. The list is empty
        unless this manager leads.
        """
        return self._streams.node_ids()

    def awaited(self, answered: Set[str]) -> list[Node]:
        """Returns the nodes whose IDs are not in ``answered`` and that may still answer a query later.

        These are the nodes in the state ready or disconnected whose heartbeats are overdue, or that may be
        restarting. A node may be restarting for ``RESTART_S`` after its query stream has ended or this manager has
        become the leader.
        """
        now_s = self._clock.monotonic()
        awaited: list[Node] = []
        for node in self._store.view.nodes.values():
            if node.id in answered or node.status.state not in _HEARD_OF:
                continue
            if node.status.is_suspect or now_s - self._left_at_s.get(node.id, -math.inf) < RESTART_S:
                awaited.append(node)
        return awaited

    async def wait_for_new_listener(self, known: Set[str]) -> bool:
        """Waits until a node outside ``known`` listens for queries, and returns True. Returns False once no such
        node is expected any more.

        Raises NotLeader if this manager does not lead.
        """
        while known >= set(self.listening()):
            self._streams.require_leading()
            now_s = self._clock.monotonic()
            self._expected_s = {
                node_id: until_s for node_id, until_s in self._expected_s.items() if now_s < until_s
            }
            if not any(map(self._may_return, self._expected_s.keys() - known)):
                return False
            await self._clock.sleep(_POLL_INTERVAL_S)
        return True

    def _may_return(self, node_id: str) -> bool:
        """Returns whether a node can be expected to open its stream for the leader's queries. The node must exist,
        and must not be away or suspect. If it is a manager, the leader must also be connected to it.

        The last condition is needed because a former leader that has died is still ``ready`` in the store.
        """
        node = self._store.view.nodes.get(node_id)
        if node is None or node.status.is_away or node.status.is_suspect:
            return False
        return node.manager_status is None or self._is_reachable(node_id)

    # --- asking ---

    async def ask(
        self,
        node_id: str,
        query: Query[Request, Reply],
        request: Request,
        extra_s: float = 0.0,
        at_most_s: float = math.inf,
    ) -> Reply:
        """Sends a query to a node and returns its decoded reply.

        ``extra_s`` extends the timeout, for work that takes a node longer, and ``at_most_s`` caps it.

        An error that the node answers with is raised here. Also raises InvalidReply if the reply cannot be
        decoded, NotLeader unless this manager leads, and LimitReached if too many queries to the node are pending.
        Raises NodeUnreachable if the node is unknown, is away, has overdue heartbeats, or does not reply in time.
        """
        body = await self._send(node_id, query.name, encode_body(request, query.request), extra_s, at_most_s)
        try:
            return decode_body(body, query.reply)
        except UNREADABLE_DATA as exc:
            raise InvalidReply("its response is invalid") from exc

    async def _send(
        self, node_id: str, kind: str, body: bytes, extra_s: float = 0.0, at_most_s: float = math.inf
    ) -> bytes:
        self._streams.require_leading()
        node = self._store.view.nodes.get(node_id)
        if node is None:
            raise NodeUnreachable("the node is not in the swarm")
        if node.status.is_away:
            raise NodeUnreachable("the node is down", ErrorCause.NO_ANSWER)
        if node.status.is_suspect:
            raise NodeUnreachable("the node sends no heartbeats")
        pending = _PendingQuery(pb.NodeQuery(id=new_id(), kind=kind, body=body))
        with self._quotas.setdefault(node_id, Quota(NODE_QUERIES)).slot(ORIGIN.get()):
            queries = self._waiting.setdefault(node_id, {})
            queries[pending.query.id] = pending
            self._streams.notify(node_id)
            try:
                await wait_at_most(pending.over, self._clock, min(self._timeout_s + extra_s, at_most_s))
            finally:
                del queries[pending.query.id]
                if not queries:
                    del self._waiting[node_id], self._quotas[node_id]
        if isinstance(pending.result, PyswarmError):
            raise pending.result
        return pending.result

    async def ask_all(
        self,
        query: Query[Request, Reply],
        requests: Mapping[str, Request],
        extra_s: float = 0.0,
        at_most_s: float = math.inf,
    ) -> Answers[Reply]:
        """Sends a query to several nodes concurrently, and returns their replies and errors. ``requests`` has the
        request for each node ID.
        """
        self._streams.require_leading()
        answers = Answers[Reply]()

        async def ask_one(node_id: str, request: Request) -> None:
            try:
                answers.replies[node_id] = await self.ask(node_id, query, request, extra_s, at_most_s)
            except PyswarmError as exc:
                answers.failed[node_id] = exc

        async with asyncio.TaskGroup() as group:
            for node_id, request in requests.items():
                group.create_task(ask_one(node_id, request), name="nodequery.ask")
        self._streams.require_leading()
        return answers

    # --- what agents call ---

    async def listen(self, node_id: str, listener: str) -> AsyncGenerator[pb.NodeQuery, None]:
        """Yields the queries for a node as they arise.

        Queries that an earlier stream left unanswered are sent again only to the same ``listener``, which
        identifies the agent's process. Another process could not know whether they were carried out already.
        """
        self._streams.require_member(node_id)
        stream = _Stream(next(self._stream_numbers), listener)
        try:
            async with aclosing(self._streams.listen(node_id, lambda: self._due(node_id, stream))) as queries:
                async for query in queries:
                    yield query
        finally:
            self._left_at_s[node_id] = now_s = self._clock.monotonic()
            self._expected_s[node_id] = now_s + RETURN_S

    def _due(self, node_id: str, stream: _Stream) -> Iterator[pb.NodeQuery]:
        """Yields the node's unanswered queries that are to be sent, or sent again, on ``stream``, and marks them
        as sent on it.
        """
        for pending in list(self._waiting.get(node_id, {}).values()):
            if not pending.over.is_set() and (pending.sent_on is None or stream.continues(pending.sent_on)):
                pending.sent_on = stream
                yield pending.query

    def answer(self, node_id: str, answer: pb.QueryAnswer) -> None:
        """Passes a node's answer to the caller that waits for it. Raises SessionInvalid if that query is not
        pending.
        """
        self._streams.require_leading()
        pending = self._waiting.get(node_id, {}).get(answer.id)
        if pending is None or pending.over.is_set():
            raise SessionInvalid("no query is pending for this response")
        if answer.error_code or answer.error:
            text = one_line(answer.error, _MAX_ERROR_CHARS)
            pending.end(error_from_code(answer.error_code, text, answer.error_causes))
        else:
            pending.end(answer.body)


class NodeQueriesServicer(nodequery_pb2_grpc.NodeQueriesServicer):
    """The gRPC service through which agents receive the leader's queries and send their answers. All nodes may
    call it (``proto.roles``).
    """

    def __init__(self, broker: QueryBroker) -> None:
        self._broker = broker

    async def Listen(self, request: pb.ListenQueriesRequest, context: Any) -> AsyncIterator[pb.NodeQuery]:
        """Streams the leader's queries to the calling node."""
        async with (
            errors_to_caller(context),
            aclosing(self._broker.listen(peer_identity(context).node_id, request.listener)) as queries,
        ):
            async for query in queries:
                yield query

    async def Answer(self, answer: pb.QueryAnswer, context: Any) -> Any:
        """Receives the calling node's answer to one query, and passes it to the broker."""
        async with errors_to_caller(context):
            self._broker.answer(peer_identity(context).node_id, answer)
            return pb.QueryAnswerReply()
