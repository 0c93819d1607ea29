"""Receives the leader's queries to this node, runs the handler of each query once, and sends the replies."""

import asyncio
from typing import Any

import grpc.aio

from pyswarm.agent.leaderstreams import keep_listening
from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.common.errors import InvalidArgument, PyswarmError, Unavailable, causes_of, encode_causes
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.proto.errors import SessionInvalid, error_from_rpc
from pyswarm.proto.v1 import nodequery_pb2 as pb
from pyswarm.proto.v1 import nodequery_pb2_grpc

log = get_logger("agent")

ANSWER_TIMEOUT_S = 5.0
#: The largest reply to a query. It is less than what managers accept in one request.
MAX_ANSWER_BYTES = 3 * 1024 * 1024
#: How many answers that no leader has taken are kept; a leader waits for at most as many.
MAX_KEPT_ANSWERS = 64


class QueryFeed:
    """Receives the leader's queries and answers them. Call ``serve`` for as long as a session with the leader
    lasts, and ``stop`` when the agent ends.

    The work on a query outlasts the session. A leader that still waits for the answer repeats the query in the
    next session, and gets the answer then.
    """

    def __init__(self, handlers: QueryHandlers, clock: Clock) -> None:
        self._handlers = handlers
        self._clock = clock
        self._listener = new_id()
        self._working = TaskGroupOwner("queries")
        #: The pending and finished answers by query ID, the oldest first. An answer is kept until a leader has
        #: taken or declined it, or newer answers displace it (``MAX_KEPT_ANSWERS``).
        self._answers: dict[str, asyncio.Task[pb.QueryAnswer]] = {}

    async def serve(self, identity: TLSIdentity, addr: str) -> None:
        """Answers the queries of the leader at ``addr`` until cancelled."""
        await keep_listening(identity, addr, self._clock, self._listen, "cannot receive queries from the leader")

    async def stop(self) -> None:
        """Cancels the handlers that are still working on queries."""
        await self._working.stop()

    async def _listen(self, channel: grpc.aio.Channel) -> None:
        stub: Any = nodequery_pb2_grpc.NodeQueriesStub(channel)
        owner = TaskGroupOwner("queries")
        try:
            async for query in stub.Listen(pb.ListenQueriesRequest(listener=self._listener)):
                owner.spawn(self._send_answer(stub, query), "tell")
        finally:
            await owner.stop()

    async def _send_answer(self, stub: Any, query: pb.NodeQuery) -> None:
        """Sends the leader the answer to a query. If sending fails, the answer is kept for when the leader repeats
        the query, unless the leader has declined it with SessionInvalid.
        """
        answer = await asyncio.shield(self._answer_once(query))
        try:
            await stub.Answer(answer, timeout=ANSWER_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            error = error_from_rpc(exc)
            log.debug("cannot send the response to a query", kind=query.kind, reason=str(error))
            if not isinstance(error, SessionInvalid):
                # The leader may still wait, and ask again on the next stream.
                return
        self._answers.pop(query.id, None)

    def _answer_once(self, query: pb.NodeQuery) -> asyncio.Task[pb.QueryAnswer]:
        """Returns the asyncio task that computes the answer to a query of the leader. The task is started unless
        there is one for that query's ID already, as when the leader repeats the query.
        """
        if query.id not in self._answers:
            ready = [query_id for query_id, answer in self._answers.items() if answer.done()]
            for query_id in ready[:-MAX_KEPT_ANSWERS]:
                del self._answers[query_id]
            self._answers[query.id] = self._working.spawn(self.answer(query), "answer")
        return self._answers[query.id]

    async def answer(self, query: pb.NodeQuery) -> pb.QueryAnswer:
        """Runs the handler of ``query``, and returns the message with its reply or its error."""
        try:
            body = await self._handlers.handle(query.kind, query.body)
            if len(body) > MAX_ANSWER_BYTES:
                raise InvalidArgument(
                    f"the response has {len(body)} bytes, at most {MAX_ANSWER_BYTES} can be sent"
                )
        except PyswarmError as exc:
            # Error classes that only agents have are sent as "unavailable" or as a plain error.
            code = Unavailable.code if exc.retryable else exc.code
            return pb.QueryAnswer(
                id=query.id, error=str(exc), error_code=code, error_causes=encode_causes(causes_of(exc))
            )
        except Exception as exc:  # noqa: BLE001 - the boundary: every failure becomes an answer
            FAILURES.report(f"agent.query-{query.kind}", exc)
            return pb.QueryAnswer(id=query.id, error="internal error of the agent", error_code=PyswarmError.code)
        return pb.QueryAnswer(id=query.id, body=body)
