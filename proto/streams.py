"""A two-way byte stream between two nodes, or between a node and a manager (``manager.nodes.streams``).

Agents accept no connections, so for a stream between two nodes both call a manager, which relays the data. Each
end reads only a few pieces ahead, so a slow reader slows the sender down, and memory does not grow with the amount
of data.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from typing import Any, NamedTuple

import grpc.aio

from pyswarm.common.errors import PyswarmError, Unavailable, causes_of, encode_causes, error_from_code
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.text import one_line
from pyswarm.common.types.operation import StreamEnd
from pyswarm.proto.errors import error_from_rpc
from pyswarm.proto.v1 import images_pb2 as pb
from pyswarm.proto.v1 import images_pb2_grpc

PIECE_BYTES = 512 * 1024
#: How long an end that has failed waits for the other end to receive its error.
LINGER_S = 2.0
_READ_AHEAD = 2
_MAX_ERROR_CHARS = 300
_CUT = "the connection broke during the transfer"


class Frame(NamedTuple):
    """One message of a byte stream, in either direction: data, the end of the data, or an error."""

    data: bytes = b""
    end: bool = False
    failure: str = ""
    failure_code: str = ""
    failure_causes: str = ""


def frame_of(message: pb.GivenData | pb.ReturnedData) -> Frame:
    """Converts a protobuf message of either direction of a byte stream to a ``Frame``."""
    return Frame(message.data, message.end, message.failure, message.failure_code, message.failure_causes)


def failure_frame(error: BaseException) -> Frame:
    """Returns the frame that tells the other end of a stream that this end has failed with ``error``. The text of
    an unexpected exception is not revealed.
    """
    if not isinstance(error, PyswarmError):
        return Frame(failure="the other end of the transfer has failed", failure_code=Unavailable.code)
    code = Unavailable.code if error.retryable else error.code
    return Frame(failure=str(error), failure_code=code, failure_causes=encode_causes(causes_of(error)))


class ByteStream:
    """One end of a two-way byte stream between nodes. One task may read while other tasks write. The stream's
    creator must run ``pump``, which receives the other end's frames.
    """

    def __init__(self, send: Callable[[Frame], Awaitable[None]]) -> None:
        self._send = send
        #: The received pieces. An empty piece marks the end of the data, or wakes the reader for ``_error``.
        self._pieces: asyncio.Queue[bytes] = asyncio.Queue(_READ_AHEAD)
        self._error: PyswarmError | None = None
        self._has_failed = asyncio.Event()
        self._is_read = self._is_written = False
        self.sent_bytes = self.received_bytes = 0

    async def read(self) -> bytes:
        """Returns the next piece of data, or empty bytes once the other end has sent everything. Raises the other
        end's error, or Unavailable if the connection broke.
        """
        self._check()
        data = b"" if self._is_read else await self._pieces.get()
        self._check()
        self._is_read = not data
        self.received_bytes += len(data)
        return data

    async def __aiter__(self) -> AsyncIterator[bytes]:
        while data := await self.read():
            yield data

    async def write(self, data: bytes) -> None:
        """Sends data, and waits while the other end has no room for it. Raises the same errors as ``read``."""
        for start in range(0, len(data), PIECE_BYTES):
            piece = data[start : start + PIECE_BYTES]
            await self._write(Frame(piece))
            self.sent_bytes += len(piece)

    async def write_eof(self) -> None:
        """Tells the other end that this end sends no more data. Further calls do nothing."""
        if not self._is_written:
            self._is_written = True
            await self._write(Frame(end=True))

    async def _write(self, frame: Frame) -> None:
        self._check()
        try:
            await self._send(frame)
        finally:
            self._check()

    async def failed(self) -> None:
        """Waits until the stream fails, and raises its error."""
        await self._has_failed.wait()
        self._check()

    def _check(self) -> None:
        if self._error is not None:
            raise self._error

    def abort(self, error: PyswarmError | None = None) -> None:
        """Makes all further reads and writes fail."""
        if self._error is None:
            self._error = error or Unavailable(_CUT)
            self._has_failed.set()
            while not self._pieces.empty():
                self._pieces.get_nowait()
            self._pieces.put_nowait(b"")

    async def pump(self, frames: AsyncIterator[Frame]) -> None:
        """Receives the other end's messages, ``frames``, and queues their data for ``read``, until they end.
        Aborts the stream if the other end reports a failure, or if the frames end before one has marked the end of
        the data.
        """
        is_complete = False
        try:
            async for frame in frames:
                if frame.failure:
                    text = one_line(frame.failure, _MAX_ERROR_CHARS)
                    self.abort(error_from_code(frame.failure_code, text, frame.failure_causes))
                    return
                if is_complete or self._error is not None:
                    continue
                if frame.data:
                    await self._pieces.put(frame.data)
                if frame.end:
                    is_complete = True
                    await self._pieces.put(b"")
        except PyswarmError as exc:
            self.abort(exc)
        finally:
            if not is_complete:
                self.abort()


def connect_peer(identity: TLSIdentity, end: StreamEnd) -> AbstractAsyncContextManager[ByteStream]:
    """Returns a context manager that opens a byte stream to another node through a manager. The other node must
    open the same stream at that manager, and name this node as its peer.

    An exception that leaves the block is sent to the other end. Otherwise, leaving waits until the other end has
    finished too, and raises its error.
    """
    return _connect(identity, end.addr, pb.GivenData(order_id=end.id, peer=end.peer))


def connect_manager(
    identity: TLSIdentity, addr: str, service: str, request: bytes = b""
) -> AbstractAsyncContextManager[ByteStream]:
    """Returns a context manager that opens a two-way byte stream to the manager at ``addr``. ``service`` names the
    manager's handler for the stream (not a swarm service), and ``request`` is passed to that handler.

    An exception that leaves the block is sent to the manager. Otherwise, leaving waits until the manager has
    finished too, and raises its error.
    """
    return _connect(identity, addr, pb.GivenData(service=service, request=request))


@asynccontextmanager
async def _connect(identity: TLSIdentity, addr: str, first: pb.GivenData) -> AsyncIterator[ByteStream]:
    async with identity.channel(addr) as channel:
        stub: Any = images_pb2_grpc.ImagesStub(channel)
        call = _Call(stub.Give(), addr)
        stream = ByteStream(call.send)
        pump = asyncio.ensure_future(stream.pump(call.frames()))
        try:
            await call.write(first)
            yield stream
            await stream.write_eof()
            while await stream.read():
                pass
            # The manager ends the call once it has passed everything on.
            await asyncio.wait([pump])
            await stream.read()
        except Exception as exc:
            with suppress(Unavailable, TimeoutError):
                async with asyncio.timeout(LINGER_S):
                    await call.send(failure_frame(exc))
                    await asyncio.wait([pump])
            raise
        finally:
            call.cancel()
            pump.cancel()
            await asyncio.gather(pump, return_exceptions=True)


class _Call:
    """Wraps a node's gRPC call of ``Images.Give``, which carries a byte stream. It sends and receives frames, and
    turns gRPC's errors into Unavailable.
    """

    def __init__(self, call: Any, addr: str) -> None:
        self._call = call
        self._addr = addr
        self._writing = asyncio.Lock()

    async def send(self, frame: Frame) -> None:
        await self.write(pb.GivenData(**frame._asdict()))

    async def write(self, message: pb.GivenData) -> None:
        try:
            async with self._writing:
                await self._call.write(message)
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError) as exc:
            raise Unavailable(f"the connection to the manager at {self._addr} broke") from exc

    async def frames(self) -> AsyncIterator[Frame]:
        try:
            while isinstance(message := await self._call.read(), pb.ReturnedData):
                yield frame_of(message)
        except grpc.aio.AioRpcError as exc:
            # Refusals come as frames, so this is about the connection.
            raise Unavailable(f"{_CUT}: {error_from_rpc(exc, self._addr)}") from exc

    def cancel(self) -> None:
        self._call.cancel()
