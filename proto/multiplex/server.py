"""The server's side of multiplexing: runs each call of a stream as a task, under the same rules as a separate
call.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing
from typing import Any, NamedTuple, NoReturn

import grpc
import grpc.aio

from pyswarm.common.errors import FailedPrecondition, OutcomeUnknown, PyswarmError, Unavailable
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security import tls
from pyswarm.common.security.tls import PeerIdentity, peer_identity
from pyswarm.proto.errors import ERROR_KEY, abort_with
from pyswarm.proto.multiplex import ACCEPTED_KEY, MAX_MESSAGE_BYTES
from pyswarm.proto.multiplex.peers import MAX_IN_FLIGHT, MAX_STREAMS, Charges, PeerStreams
from pyswarm.proto.v1 import calls_pb2 as pb

log = get_logger("rpc")

#: The longest timeout of a call. pyswarm's clients never ask for more; a longer or invalid timeout is replaced by
#: this value.
MAX_TIMEOUT_S = 3600.0
#: The largest reply. It leaves room for the other answers that may share its message.
MAX_REPLY_BYTES = tls.MAX_MESSAGE_BYTES - 2 * MAX_MESSAGE_BYTES

#: A function that raises a PyswarmError unless the peer may call the method, given by its full path, with this
#: metadata.
Admit = Callable[[str, PeerIdentity, Mapping[str, str]], None]


class Method(NamedTuple):
    """The handler of one method of a service, with the functions that parse its request and serialize its
    reply.
    """

    parse: Callable[[bytes], Any]
    run: Callable[[Any, Any], Awaitable[Any]]
    serialize: Callable[[Any], bytes]


class _Aborted(Exception):
    """Raised by ``CallContext.abort``, in order to end one multiplexed call with an error status."""

    def __init__(self, code: grpc.StatusCode, details: str, trailing: Any) -> None:
        super().__init__(details)
        self.code, self.details, self.trailing = code, details, trailing


class CallContext:
    """A stand-in for gRPC's ``ServicerContext`` for one multiplexed call, with only the methods that pyswarm's
    handlers use.
    """

    def __init__(self, stream: Any, call: pb.Call, until_s: float) -> None:
        self._stream = stream
        self._metadata = tuple((pair.key, pair.value) for pair in call.metadata)
        self._until_s = until_s

    def time_remaining(self) -> float:
        """Returns the seconds until the call's deadline."""
        return max(0.0, self._until_s - asyncio.get_running_loop().time())

    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        """Returns the metadata of this call, and not of the stream that carries it."""
        return self._metadata

    def peer(self) -> str:
        """Returns the network address of the caller."""
        return str(self._stream.peer())

    def auth_context(self) -> Any:
        """Returns gRPC's authentication context of the stream, which has the caller's certificate."""
        return self._stream.auth_context()

    async def abort(self, code: grpc.StatusCode, details: str = "", trailing_metadata: Any = ()) -> NoReturn:
        """Ends the call with an error."""
        raise _Aborted(code, details, trailing_metadata)


class _StreamRefused(Exception):
    """Raised when a client violates the multiplexing protocol, in order to end its whole stream."""

    def __init__(self, code: grpc.StatusCode, details: str) -> None:
        super().__init__(details)
        self.code, self.details = code, details


class _QueuedCall(NamedTuple):
    """A call that was received and has not started yet, with its deadline and the size of its request."""

    call: pb.Call
    until_s: float
    size: int


class _ActiveCall:
    """A running call: its asyncio task, the bytes reserved for its answer, whether it was answered, and whether
    the caller has stopped waiting for it.
    """

    def __init__(self, charge: int) -> None:
        self.charge = charge
        self.task: asyncio.Task[None] | None = None
        self.answered = False
        #: Set when nobody waits for the answer any more.
        self.given_up = False

    def give_up(self) -> None:
        """Cancels the call without sending an answer, because the caller no longer waits for it."""
        self.given_up = True
        if self.task is not None:
            self.task.cancel()


class _Session:
    """The server's end of one client's stream: it queues and runs the stream's calls, and sends their answers."""

    def __init__(self, server: "CallServer", peer: PeerIdentity, shared: PeerStreams, context: Any) -> None:
        self._server = server
        self._context = context
        self._peer = peer
        self._shared = shared
        self._last_id = 0
        self._queue: dict[int, _QueuedCall] = {}
        self._running: dict[int, _ActiveCall] = {}
        self._answers: deque[tuple[int, pb.Answer]] = deque()
        #: Set when there is something to send, or when there will be nothing more.
        self._wake = asyncio.Event()
        self._read_all = False
        self._failure: BaseException | None = None
        self._closing = False

    def close(self) -> None:
        """Tells the client to start no more calls on this stream."""
        self._closing = True
        self._wake.set()

    async def read(self, messages: AsyncIterator[pb.Calls]) -> None:
        """Reads the client's messages until they end, queues their calls and applies their cancellations. Raises
        _StreamRefused if the client violates the protocol.
        """
        async for message in messages:
            for what, count in (("calls", len(message.calls)), ("cancellations", len(message.cancelled))):
                if count > MAX_IN_FLIGHT:
                    details = f"{count} {what} in one message; at most {MAX_IN_FLIGHT} are allowed"
                    raise _StreamRefused(grpc.StatusCode.RESOURCE_EXHAUSTED, details)
            for number in message.cancelled:
                self._cancel(number)
            for call in message.calls:
                self._take(call)
            self._shared.changed()
            await self._shared.room_to_read()

    def reading_ended(self, reading: "asyncio.Task[None]") -> None:
        """Records that ``reading``, the asyncio task that reads the client's messages, has finished. The stream
        then ends after its last answer, or at once if reading failed.
        """
        self._read_all = True
        if not reading.cancelled():
            self._failure = reading.exception()
        self._wake.set()

    async def write(self) -> AsyncGenerator[pb.Answers]:
        """Yields batches of answers, until the client sends no more calls and all calls are done. If reading the
        client's messages failed, raises that error.
        """
        while not (self._read_all and not self._queue and not self._running and not self._answers):
            await self._wake.wait()
            self._wake.clear()
            if self._failure is not None:
                break
            if self._closing:
                self._closing = False
                yield pb.Answers(closing=True)
            while self._answers:
                message, size = self._next_message()
                try:
                    yield message
                finally:
                    self._shared.charged_bytes -= size
                    self._shared.changed()
        if self._failure is not None:
            raise self._failure

    async def stop(self) -> None:
        """Cancels all queued and running calls of the stream and drops their answers, as gRPC does when a
        connection is gone.
        """
        for number in list(self._queue):
            self._unqueue(number)
        running = [active.task for active in self._running.values() if active.task is not None]
        for active in self._running.values():
            active.give_up()
        await asyncio.gather(*running, return_exceptions=True)
        self._shared.charged_bytes -= sum(size for size, _ in self._answers)
        self._answers.clear()

    def _take(self, call: pb.Call) -> None:
        if call.id <= self._last_id:
            details = f"call {call.id} came after call {self._last_id}; ids have to rise"
            raise _StreamRefused(grpc.StatusCode.INVALID_ARGUMENT, details)
        self._last_id = call.id
        timeout_s = call.timeout_s if 0.0 <= call.timeout_s <= MAX_TIMEOUT_S else MAX_TIMEOUT_S
        waiting = _QueuedCall(call, asyncio.get_running_loop().time() + timeout_s, len(call.request))
        self._queue[call.id] = waiting
        self._shared.queued += 1
        self._shared.queued_bytes += waiting.size

    def _unqueue(self, number: int) -> _QueuedCall:
        waiting = self._queue.pop(number)
        self._shared.queued -= 1
        self._shared.queued_bytes -= waiting.size
        return waiting

    def _cancel(self, number: int) -> None:
        if number in self._queue:
            self._unqueue(number)
        elif number in self._running:
            self._running[number].give_up()

    @property
    def idle(self) -> bool:
        """Whether the stream has no running call and no unread answer."""
        return not self._running and not self._answers

    def next_charge(self) -> int | None:
        """Returns the bytes to reserve for the answer to the stream's next queued call, or None if no call is
        queued.
        """
        if not self._queue:
            return None
        return self._server.charges.of(self._queue[next(iter(self._queue))].call.method)

    def begin_next(self) -> None:
        """Starts the stream's next queued call as a task, or drops the call if its deadline has passed."""
        call, until_s, _ = self._unqueue(next(iter(self._queue)))
        loop = asyncio.get_running_loop()
        if until_s <= loop.time():
            if self._read_all:
                self._wake.set()
            return
        context = CallContext(self._context, call, until_s)
        active = self._running[call.id] = _ActiveCall(self._server.charges.of(call.method))
        self._shared.charged_bytes += active.charge
        active.task = loop.create_task(self._run(call, context, active), name="multiplexed-call")
        timer = loop.call_at(until_s, active.give_up)

        def ended(task: asyncio.Task[None]) -> None:
            timer.cancel()
            del self._running[call.id]
            self._shared.charged_bytes -= active.charge
            self._shared.changed()
            self._answer_if_unanswered(call, active, task)
            if self._read_all:
                self._wake.set()

        active.task.add_done_callback(ended)

    async def _run(self, call: pb.Call, context: CallContext, active: _ActiveCall) -> None:
        try:
            answer = pb.Answer(id=call.id, reply=await self._reply(call, context))
        except _Aborted as exc:
            answer = pb.Answer(id=call.id, code=exc.code.value[0], details=exc.details)
            for key, value in exc.trailing:
                answer.trailing.add(key=key, value=value)
        self._add(answer)
        self._server.charges.weighed(call.method, len(answer.reply))
        active.answered = True

    def _answer_if_unanswered(self, call: pb.Call, active: _ActiveCall, task: "asyncio.Task[None]") -> None:
        """Answers with OutcomeUnknown if a call's task has ended without an answer while the caller still waits.
        That happens if the task was cancelled by mistake, or if its answer cannot be sent.
        """
        error = None if task.cancelled() else task.exception()
        if active.answered or active.given_up:
            return
        log.error("call ended without a response", method=call.method, exc_info=error)
        unknown = OutcomeUnknown(
            f"the manager broke {call.method} off: it may or may not have been done; check before trying again"
        )
        answer = pb.Answer(id=call.id, code=grpc.StatusCode.UNKNOWN.value[0], details=str(unknown))
        answer.trailing.add(key=ERROR_KEY, value=unknown.code)
        self._add(answer)

    def _add(self, answer: pb.Answer) -> None:
        size = answer.ByteSize()
        self._answers.append((size, answer))
        self._shared.charged_bytes += size
        self._wake.set()

    async def _reply(self, call: pb.Call, context: CallContext) -> bytes:
        method = self._server.methods.get(call.method)
        if method is None:
            await context.abort(grpc.StatusCode.UNIMPLEMENTED, "Method not found!")
        try:
            metadata = dict(context.invocation_metadata())
            self._server.admit(f"/{self._server.service}/{call.method}", self._peer, metadata)
            request = method.parse(call.request)
            reply = method.serialize(await method.run(request, context))
            if len(reply) > MAX_REPLY_BYTES:
                # gRPC would end the stream, and all other calls on it.
                raise FailedPrecondition(
                    f"the response has {len(reply)} bytes, at most {MAX_REPLY_BYTES} can be sent: ask for less"
                )
            return reply
        except _Aborted:
            raise
        except Exception as exc:  # noqa: BLE001 - every failure has to become an answer
            await abort_with(context, exc)  # type: ignore[arg-type]

    def _next_message(self) -> tuple[pb.Answers, int]:
        size, answers = 0, []
        while self._answers and size < MAX_MESSAGE_BYTES:
            answer_bytes, answer = self._answers.popleft()
            answers.append(answer)
            size += answer_bytes
        return pb.Answers(answers=answers), size


class CallServer:
    """Serves the streams that each carry many calls of one gRPC service, which is given by its full name.
    ``admit`` is called for each call with the method, the caller and the metadata, and refuses it by raising a
    PyswarmError.
    """

    def __init__(self, service: str, methods: Mapping[str, Method], admit: Admit) -> None:
        self.service = service
        self.methods = methods
        self.admit = admit
        self.charges = Charges(methods)
        self._sessions: set[_Session] = set()
        #: By node id.
        self._peers: dict[str, PeerStreams] = {}

    def close(self) -> None:
        """Tells all clients to start no more calls on their streams, because the server is about to stop."""
        for session in self._sessions:
            session.close()

    async def serve(self, messages: AsyncIterator[pb.Calls], context: Any) -> AsyncIterator[pb.Answers]:
        """Runs the calls that arrive in ``messages``, and yields their answers. It is the body of the service's
        streaming method.
        """
        try:
            peer = peer_identity(context)
            shared = self._peers.setdefault(peer.node_id, PeerStreams())
            session = _Session(self, peer, shared, context)
            if not shared.open(session):
                raise Unavailable(f"node {peer.node_id} has {MAX_STREAMS} streams for its calls open already")
        except PyswarmError as exc:
            await abort_with(context, exc)
        self._sessions.add(session)
        try:
            async with aclosing(self._session(session, messages, context)) as carried:
                async for answers in carried:
                    yield answers
        except _StreamRefused as exc:
            await context.abort(exc.code, exc.details)
        except Exception as exc:  # noqa: BLE001 - the client has to be told that nobody reads any more
            await abort_with(context, exc)
        finally:
            self._sessions.discard(session)
            if shared.close(session):
                del self._peers[peer.node_id]

    async def _session(
        self, session: _Session, messages: AsyncIterator[pb.Calls], context: Any
    ) -> AsyncGenerator[pb.Answers]:
        await context.send_initial_metadata(((ACCEPTED_KEY, "1"),))
        reading = asyncio.get_running_loop().create_task(session.read(messages), name="multiplexed-calls")
        reading.add_done_callback(session.reading_ended)
        try:
            async with aclosing(session.write()) as written:
                async for answers in written:
                    yield answers
        finally:
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)
            await session.stop()
