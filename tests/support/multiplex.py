"""A small service whose calls may share a stream, and which records how they arrived."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import Any

import grpc
import grpc.aio
import pytest

from pyswarm.common.errors import PermissionDenied, PyswarmError
from pyswarm.common.security.tls import SERVER_OPTIONS, PeerIdentity
from pyswarm.proto.errors import abort_with
from pyswarm.proto.multiplex import STREAM_METHOD
from pyswarm.proto.multiplex.caller import Multiplexer
from pyswarm.proto.multiplex.server import CallContext, CallServer, Method
from pyswarm.proto.v1 import calls_pb2
from support.pki import Pki

SERVICE = "pyswarm.test.Echo"


def raw_stream(channel: grpc.aio.Channel, serialize: Any = calls_pb2.Calls.SerializeToString) -> Any:
    """Opens the service's shared stream directly, so that a test can send what ``Multiplexer`` would not."""
    return channel.stream_stream(
        f"/{SERVICE}/{STREAM_METHOD}",
        request_serializer=serialize,
        response_deserializer=calls_pb2.Answers.FromString,
    )()


class EchoServer:
    """A gRPC test server whose methods can be called as unary RPCs or on a shared stream. It records each call's
    method in ``alone`` or ``shared``.
    """

    def __init__(self, pki: Pki) -> None:
        self.identity = pki.identity("manager")
        self.shared: list[str] = []
        self.alone: list[str] = []
        self.messages = 0
        self.ended: list[str] = []
        self.running = 0
        self.release = asyncio.Event()
        self.error: Exception = PyswarmError("unset")
        self.refused: set[str] = set()
        self.calls = CallServer(SERVICE, self._methods(), self._admit)
        self.server: grpc.aio.Server | None = None
        self.addr = "127.0.0.1:0"

    def _methods(self) -> dict[str, Method]:
        behaviours: dict[str, Callable[[bytes, Any], Awaitable[bytes]]] = {
            "Echo": self._echo,
            "Wait": self._wait,
            "Fail": self._fail,
            "Metadata": self._metadata,
            "Much": self._much,
            "Left": self._left,
            "BreakOff": self._break_off,
            "Garble": self._garble,
        }

        def noted(name: str, run: Callable[[bytes, Any], Awaitable[bytes]]) -> Method:
            async def noting(request: bytes, context: Any) -> bytes:
                (self.shared if isinstance(context, CallContext) else self.alone).append(name)
                return await run(request, context)

            return Method(bytes, noting, bytes)

        return {name: noted(name, run) for name, run in behaviours.items()}

    def _admit(self, method: str, peer: PeerIdentity, _metadata: Mapping[str, str]) -> None:
        assert peer.node_id
        if method in self.refused:
            raise PermissionDenied(f"{method} is not for you")

    async def _echo(self, request: bytes, _context: Any) -> bytes:
        return request

    async def _left(self, _request: bytes, context: Any) -> bytes:
        return f"{context.time_remaining():.3f}".encode()

    async def _wait(self, request: bytes, _context: Any) -> bytes:
        self.running += 1
        try:
            await self.release.wait()
            return request
        except asyncio.CancelledError:
            self.ended.append("cancelled")
            raise
        finally:
            self.running -= 1

    async def _fail(self, _request: bytes, context: Any) -> bytes:
        await abort_with(context, self.error)

    async def _metadata(self, _request: bytes, context: Any) -> bytes:
        return repr([(k, v) for k, v in context.invocation_metadata() if k.startswith("x-")]).encode()

    async def _much(self, request: bytes, _context: Any) -> bytes:
        return bytes(int(request))

    async def _break_off(self, _request: bytes, _context: Any) -> bytes:
        """Raises CancelledError because a future that it awaits was cancelled, and not the call itself."""
        inner: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        inner.cancel()
        return await inner

    async def _garble(self, _request: bytes, context: Any) -> bytes:
        await context.abort(grpc.StatusCode.NOT_FOUND, "no text: \ud800")
        raise AssertionError("abort returned")

    async def _counted(self, messages: AsyncIterator[calls_pb2.Calls], context: Any) -> AsyncIterator[Any]:
        async def counted() -> AsyncIterator[calls_pb2.Calls]:
            async for message in messages:
                self.messages += 1
                yield message

        async for answers in self.calls.serve(counted(), context):
            yield answers

    async def start(self) -> None:
        handlers = {n: grpc.unary_unary_rpc_method_handler(m.run) for n, m in self._methods().items()}
        handlers[STREAM_METHOD] = grpc.stream_stream_rpc_method_handler(
            self._counted,
            request_deserializer=calls_pb2.Calls.FromString,
            response_serializer=calls_pb2.Answers.SerializeToString,
        )
        self.server = grpc.aio.server(options=SERVER_OPTIONS)
        self.server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, handlers),))
        port = self.server.add_secure_port(self.addr, self.identity.server_credentials())
        self.addr = f"127.0.0.1:{port}"
        await self.server.start()

    async def stop(self, grace: float | None = None) -> None:
        if self.server is not None:
            await self.server.stop(grace)


@pytest.fixture
def pki() -> Pki:
    """Returns the CA of a new cluster."""
    return Pki()


@pytest.fixture
async def echo(pki: Pki) -> AsyncIterator[EchoServer]:
    """Yields a running echo server."""
    running = EchoServer(pki)
    await running.start()
    yield running
    await running.stop()


@pytest.fixture
async def calls(pki: Pki, echo: EchoServer) -> AsyncIterator[Multiplexer]:
    """Yields a manager's client of the echo server, whose calls share a stream."""
    multiplexer = Multiplexer(pki.identity("manager").channel(echo.addr), SERVICE)
    yield multiplexer
    await multiplexer.close()


async def refusal(call: Awaitable[bytes]) -> grpc.aio.AioRpcError:
    """Awaits a call that must fail, and returns its gRPC error."""
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call
    return caught.value
