"""What a probe makes of a kernel's answer, over loopback."""

import asyncio
import contextlib
import socket
import threading
import time
from collections.abc import Iterator

import pytest

from pyswarm.common.runtime.tcp_probe import TcpProbeResult, tcp_probe


@pytest.fixture
def bound() -> Iterator[socket.socket]:
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        yield sock


def addr_of(sock: socket.socket) -> str:
    return f"127.0.0.1:{sock.getsockname()[1]}"


async def test_a_connection_is_refused_accepted_or_ignored(bound: socket.socket) -> None:
    assert await tcp_probe(addr_of(bound), 5.0) is TcpProbeResult.REFUSED
    bound.listen(0)
    assert await tcp_probe(addr_of(bound), 5.0) is TcpProbeResult.CONNECTED
    with contextlib.ExitStack() as waiting:
        # The kernel drops what comes once the queue of a listener is full.
        for _ in range(4):
            client = waiting.enter_context(socket.socket())
            client.setblocking(False)
            client.connect_ex(bound.getsockname())
        assert await tcp_probe(addr_of(bound), 0.1) is TcpProbeResult.UNREACHABLE


async def test_an_answer_counts_although_the_process_was_busy_until_after_the_limit(bound: socket.socket) -> None:
    bound.listen(1)
    asyncio.get_running_loop().call_soon(time.sleep, 0.1)
    assert await tcp_probe(addr_of(bound), 0.01) is TcpProbeResult.CONNECTED


async def test_a_name_is_looked_up_within_the_limit(bound: socket.socket, monkeypatch: pytest.MonkeyPatch) -> None:
    by_name = f"localhost:{bound.getsockname()[1]}"
    assert await tcp_probe(by_name, 5.0) is TcpProbeResult.REFUSED
    is_over = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_args: is_over.wait())
    try:
        assert await tcp_probe(by_name, 0.01) is TcpProbeResult.UNREACHABLE
    finally:
        is_over.set()
