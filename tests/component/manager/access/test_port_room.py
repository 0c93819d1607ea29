"""A full gRPC port closes connections without a certificate, and keeps those of nodes."""

import asyncio
import select
import socket
from collections.abc import AsyncIterator
from contextlib import ExitStack
from typing import Any
from unittest import mock

import grpc
import grpc.aio
import pytest
from support.pki import Pki

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.tls import SERVER_OPTIONS
from pyswarm.manager.access import port_room
from pyswarm.manager.access.port_room import AcceptedConnection, PortRoom, RemoteEnd, connections_to_close

MAX_CONNECTIONS = 32
_TIMEOUT_S = 30


async def _echo(requests: AsyncIterator[bytes], _context: Any) -> AsyncIterator[bytes]:
    async for request in requests:
        yield request


async def _answer_of(call: Any) -> Any:
    await call.write(b"hello")
    return await call.read()


async def test_a_full_port_makes_room_for_a_node_and_keeps_an_idle_one() -> None:
    identity, room = Pki().identity("manager"), PortRoom(SystemClock(), MAX_CONNECTIONS)
    # Only the loop may make room, and not the end of the time for a handshake.
    limits = {
        "grpc.max_allowed_incoming_connections": MAX_CONNECTIONS,
        "grpc.server_handshake_timeout_ms": 600_000,
    }
    handler = grpc.method_handlers_generic_handler("test", {"Echo": grpc.stream_stream_rpc_method_handler(_echo)})
    server = grpc.aio.server(
        handlers=(handler,), interceptors=(room,), options=tuple((dict(SERVER_OPTIONS) | limits).items())
    )
    port = server.add_secure_port("127.0.0.1:0", identity.server_credentials())
    await server.start()
    with ExitStack() as stack:
        stack.enter_context(mock.patch.object(port_room, "INTERVAL_S", 0.05))
        async with (
            asyncio.timeout(_TIMEOUT_S),
            identity.channel(f"127.0.0.1:{port}") as old,
            identity.channel(f"127.0.0.1:{port}") as new,
        ):
            idle_call = old.stream_stream("/test/Echo")()
            assert await _answer_of(idle_call) == b"hello"
            silent = [
                stack.enter_context(socket.create_connection(("127.0.0.1", port), _TIMEOUT_S))
                for _ in range(MAX_CONNECTIONS)
            ]
            with pytest.raises(grpc.aio.AioRpcError):
                await new.stream_stream("/test/Echo")(iter([b"refused"])).read()

            loop = asyncio.create_task(room.run(port))
            try:
                assert await _answer_of(new.stream_stream("/test/Echo")(wait_for_ready=True)) == b"hello"
                assert await _answer_of(idle_call) == b"hello"
                closed, _, _ = select.select(silent, [], [], 0)
                assert len(closed) < MAX_CONNECTIONS
            finally:
                loop.cancel()
                await asyncio.gather(loop, server.stop(None), return_exceptions=True)


def test_the_address_with_most_connections_loses_those_that_were_silent_longest() -> None:
    node = AcceptedConnection(1, RemoteEnd("192.0.2.1", 1), silent_ms=9000)
    flood = [
        AcceptedConnection(number, RemoteEnd("192.0.2.2", number), silent_ms=number) for number in range(2, 7)
    ]
    assert connections_to_close([node, *reversed(flood)], keep=3) == flood[2:]
