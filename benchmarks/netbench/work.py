"""Measures the processor's work for packets on their way, without anybody's waiting.

One thread is client and server at once, with a socket in the namespace of each. The kernel carries a packet to the
other socket before the call that sends it returns. So no time depends on when a process is woken up, and the
fastest tenth of many exchanges is the same on a busy machine.
"""

import os
import socket
import struct
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from servicebench.systems import Systems
from storebench.figures import log
from traffic import Way

from netbench.report import Comparison, percentile
from netbench.ways import Samples, compared, open_ways
from pyswarm.overlay.linux.netns import entered

#: A round has this many turns.
TURNS = 4
#: The core that does all the work.
_CORE = 1
_LARGE_BYTES = 60_000
#: Closes a connection at once, so that it leaves nothing behind that would slow later ones.
_AT_ONCE = struct.pack("ii", 1, 0)


def bench_work(systems: Systems, repeat: int) -> list[Comparison]:
    """Measures the processor time of traffic on each network path to a task on another host."""
    with open_ways(systems) as ways:
        return measure_work(ways, repeat)


def measure_work(ways: dict[str, Way], repeat: int) -> list[Comparison]:
    """Measures the processor time of a request, of 60 kB and of a new connection, on each network path in ``ways``
    in turn.
    """
    work: defaultdict[str, Samples] = defaultdict(lambda: defaultdict(list))
    for number in range(repeat * TURNS):
        order = deque(ways.items())
        order.rotate(number)
        for name, way in order:
            for what, took in _work_us(way).items():
                work[what][name].append(took)
                log(f"work {number}, {what}, {name}: {took:.1f} us")
    return [compared(f"work for {what}", "us", samples) for what, samples in work.items()]


def _work_us(way: Way) -> dict[str, float]:
    """Returns the microseconds that a request with its answer, a transfer of 60 kB and a new connection take."""
    with entered(way.server_ns):
        listener = socket.create_server(("", way.port))
    with listener, _on_one_core():
        (client,) = _clients(way, 1)
        client.connect((way.addr, way.port))
        server, _ = listener.accept()
        with client, server:
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

            def ask() -> None:
                _pass(client, server, 32)
                _pass(server, client, 32)

            request_us = _fastest(ask, 3000)
            large_us = _fastest(lambda: _pass(client, server, _LARGE_BYTES), 1500)
        return {"a request": request_us, "60 kB": large_us, "a connection": _connection_us(way, listener)}


@contextmanager
def _on_one_core() -> Iterator[None]:
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {_CORE})
    try:
        yield
    finally:
        os.sched_setaffinity(0, allowed)


def _clients(way: Way, count: int) -> list[socket.socket]:
    with entered(way.client_ns):
        return [socket.socket() for _ in range(count)]


def _pass(sender: socket.socket, receiver: socket.socket, size: int) -> None:
    sender.sendall(bytes(size))
    while size:
        size -= len(receiver.recv(size))


def _fastest(exchange: Callable[[], object], times: int) -> float:
    took = []
    for _ in range(times):
        begun = time.perf_counter()
        exchange()
        took.append(time.perf_counter() - begun)
    return percentile(took, 10) * 1e6


def _connection_us(way: Way, listener: socket.socket) -> float:
    took = []
    for _ in range(10):
        for client in _clients(way, 200):
            begun = time.perf_counter()
            client.connect((way.addr, way.port))
            server, _ = listener.accept()
            took.append(time.perf_counter() - begun)
            for end in (client, server):
                end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _AT_ONCE)
                end.close()
    return percentile(took, 10) * 1e6
