"""The client's side of multiplexing: sends the calls of a service over one gRPC stream, which is opened with the
first call.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any, TypeVar

import grpc
import grpc.aio
from google.protobuf.descriptor import ServiceDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.proto.errors import UnsentCallError, answered
from pyswarm.proto.multiplex import ACCEPTED_KEY, MAX_MESSAGE_BYTES, STREAM_METHOD
from pyswarm.proto.v1 import calls_pb2 as pb

#: The largest request that shares the stream. A larger request is sent as a separate call: it would delay the
#: other calls, and may be more than a server accepts.
MAX_SHARED_BYTES = 256 * 1024
#: The most calls in flight on a stream. Further calls are sent as separate calls.
MAX_IN_FLIGHT = 1000
#: After this many timeouts in a row without any answer, new calls use another stream.
SILENT_LIMITS = 3

_STATUS = {code.value[0]: code for code in grpc.StatusCode}

Metadata = Sequence[tuple[str, str]]


class _StreamNotAccepted(Exception):
    """Raised for a call whose stream the server refused before it read any call, so that the call can be sent
    again separately.
    """


class _CallStream:
    """The client's end of one gRPC stream that carries many calls. It sends the calls in batches, and matches the
    answers to them.
    """

    def __init__(self) -> None:
        #: Set when no more calls may be added.
        self.closed = False
        self._last_id = 0
        #: Calls up to this id were passed to gRPC, which may have sent them.
        self._sent_id = 0
        self._waiting: dict[int, asyncio.Future[bytes]] = {}
        self._queue: dict[int, pb.Call] = {}
        self._cancelled: list[int] = []
        self._wake = asyncio.Event()
        self._accepted = False
        self._ended = False
        self._timeouts_in_a_row = 0
        self._call: Any = None

    @property
    def has_room(self) -> bool:
        """Whether fewer than ``MAX_IN_FLIGHT`` calls on the stream wait for an answer or for their cancellation to
        be sent, so that another call may be added.
        """
        return len(self._waiting) + len(self._cancelled) < MAX_IN_FLIGHT

    async def call(self, method: str, request: bytes, timeout_s: float, metadata: Metadata) -> bytes:
        """Sends a call on the stream, and returns its reply. Raises AioRpcError as a separate call would, or
        _StreamNotAccepted if the server refused the stream.
        """
        loop = asyncio.get_running_loop()
        self._last_id = number = self._last_id + 1
        future: asyncio.Future[bytes] = loop.create_future()
        self._waiting[number] = future
        call = pb.Call(id=number, method=method, request=request, timeout_s=timeout_s)
        for key, value in metadata:
            call.metadata.add(key=key, value=value)
        self._queue[number] = call
        self._wake.set()
        timer = loop.call_later(timeout_s, self._expire, future)
        try:
            return await future
        finally:
            timer.cancel()
            if self._waiting.pop(number, None) is not None and self._queue.pop(number, None) is None:
                self._cancelled.append(number)
                self._wake.set()
            if self._silent and not self._waiting:
                self._call.cancel()

    @property
    def _silent(self) -> bool:
        """Whether the server seems to have stopped reading or answering, though the connection may be fine."""
        return self._timeouts_in_a_row >= SILENT_LIMITS

    def _expire(self, future: "asyncio.Future[bytes]") -> None:
        if future.done():
            return
        future.set_exception(_failed(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded"))
        self._timeouts_in_a_row += 1
        if self._silent:
            self.closed = True

    async def run(self, open_call: Callable[[AsyncIterator[pb.Calls]], Any]) -> None:
        """Opens the stream and delivers its answers until it ends. Then fails the calls that still wait."""
        call = self._call = open_call(self._messages())
        failure = _failed(grpc.StatusCode.CANCELLED, "the connection was closed")
        try:
            # Nothing is written until the server has accepted the stream: a write that crosses a refusal makes
            # gRPC drop the refusal.
            self._accepted = any(key == ACCEPTED_KEY for key, _ in await call.initial_metadata() or ())
            self._wake.set()
            async for answers in call:
                self._deliver(answers)
            failure = _failed(grpc.StatusCode.UNAVAILABLE, "the server ended the stream")
        except grpc.aio.AioRpcError as exc:
            failure = exc
        finally:
            self.closed = self._ended = True
            self._wake.set()
            for number, future in self._waiting.items():
                if not future.done():
                    future.set_exception(self._error_for_call(number, failure))
            self._waiting.clear()

    def _error_for_call(self, number: int, failure: grpc.aio.AioRpcError) -> Exception:
        """Returns the error for a call that was still waiting when the stream ended with ``failure``. The error's
        type tells whether the server may have received the call.
        """
        if not self._accepted and answered(failure):
            return _StreamNotAccepted()
        if number > self._sent_id:
            return UnsentCallError(failure.details() or "")
        return _failed(failure.code(), failure.details() or "")

    def _deliver(self, answers: pb.Answers) -> None:
        self._timeouts_in_a_row = 0
        for answer in answers.answers:
            future = self._waiting.pop(answer.id, None)
            if future is None or future.done():
                continue
            if answer.code == 0:
                future.set_result(answer.reply)
            else:
                code = _STATUS.get(answer.code, grpc.StatusCode.UNKNOWN)
                future.set_exception(_failed(code, answer.details, [(p.key, p.value) for p in answer.trailing]))
        if answers.closing:
            self.closed = True
        if self.closed:
            self._wake.set()

    async def _messages(self) -> AsyncIterator[pb.Calls]:
        while not (self._ended or (self.closed and not self._waiting)):
            await self._wake.wait()
            self._wake.clear()
            while self._accepted and (self._queue or self._cancelled):
                yield self._next_message()

    def _next_message(self) -> pb.Calls:
        message = pb.Calls(cancelled=self._cancelled)
        self._cancelled.clear()
        size = 0
        while self._queue and size < MAX_MESSAGE_BYTES:
            number = self._sent_id = next(iter(self._queue))
            call = self._queue.pop(number)
            message.calls.append(call)
            size += len(call.request)
        return message


class Multiplexer:
    """Sends the unary calls of a gRPC service over one shared stream of ``channel``, and owns that channel.

    ``service`` is the service's full name, and requests and replies are bytes. The methods in ``alone``, whose
    replies may be large, are sent as separate calls, and so are large requests.
    """

    def __init__(self, channel: grpc.aio.Channel, service: str, alone: frozenset[str] = frozenset()) -> None:
        self._channel = channel
        self._service = service
        self._alone = alone
        self._methods: dict[str, Any] = {}
        self._open = channel.stream_stream(
            f"/{service}/{STREAM_METHOD}",
            request_serializer=pb.Calls.SerializeToString,
            response_deserializer=pb.Answers.FromString,
        )
        self._stream: _CallStream | None = None
        self._owner = TaskGroupOwner(f"calls-of-{service}")

    async def call(self, method: str, request: bytes, timeout_s: float, metadata: Metadata = ()) -> bytes:
        """Sends a call, and returns its reply. Raises AioRpcError; ``proto.errors.was_never_sent`` tells whether
        it is safe to retry.
        """
        began_s = asyncio.get_running_loop().time()
        if method in self._alone or len(request) > MAX_SHARED_BYTES:
            return await self._call_alone(method, request, timeout_s, metadata)
        stream = self._stream
        if stream is None or stream.closed:
            stream = self._stream = _CallStream()
            self._owner.spawn(stream.run(self._open), "stream")
        if not stream.has_room:
            return await self._call_alone(method, request, timeout_s, metadata)
        try:
            return await stream.call(method, request, timeout_s, metadata)
        except _StreamNotAccepted:
            # A separate call gets the refusal as an answer of its own.
            left_s = timeout_s - (asyncio.get_running_loop().time() - began_s)
            return await self._call_alone(method, request, left_s, metadata)

    async def _call_alone(self, method: str, request: bytes, timeout_s: float, metadata: Metadata) -> bytes:
        call = self._methods.get(method)
        if call is None:
            call = self._methods[method] = self._channel.unary_unary(f"/{self._service}/{method}", None, None)
        reply: bytes = await call(request, timeout=timeout_s, metadata=metadata)
        return reply

    async def close(self) -> None:
        """Stops all calls, and closes the channel."""
        await self._owner.stop()
        await self._channel.close(grace=None)


M = TypeVar("M", bound=Message)


class ServiceCalls:
    """Sends the calls of a gRPC service through a ``Multiplexer``, and converts their requests and replies between
    protobuf messages and bytes.
    """

    def __init__(self, channel: grpc.aio.Channel, service: ServiceDescriptor, alone: frozenset[str]) -> None:
        self._calls = Multiplexer(channel, service.full_name, alone)
        self._replies = {method.name: GetMessageClass(method.output_type) for method in service.methods}

    async def call(self, method: str, request: Message, timeout_s: float, metadata: Metadata = ()) -> Any:
        """Sends a call; returns the reply. Raises the same errors as ``Multiplexer.call``."""
        reply = await self._calls.call(method, request.SerializeToString(), timeout_s, metadata)
        return self._replies[method].FromString(reply)

    async def close(self) -> None:
        """Stops all calls, and closes the channel."""
        await self._calls.close()


def _failed(code: grpc.StatusCode, details: str, trailing: Metadata = ()) -> grpc.aio.AioRpcError:
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(*trailing), details, None)
