"""The resolver's real sockets under malformed packets: it still answers, and leaks nothing."""

import asyncio
import random
import socket
import struct
import tracemalloc
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from component.overlay.test_dns import ADDR, CLIENT, STRANGER, Bench, addrs, bench
from dnslib import EDNS0, DNSRecord

from pyswarm.overlay.dns import open_queries
from pyswarm.overlay.dns.open_queries import MAX_OPEN_EACH

__all__ = ["bench"]

PACKETS = 1500
ROUND = 100  # always fits into the socket's buffer
GROWTH_BYTES = 4_000_000
COUNTS = (0, 1, 2, 0xFF, 0xFFFF)


def seeds() -> list[bytes]:
    """Real questions, and malformed ones that often break parsers."""
    plain = [DNSRecord.question(n, t) for n in ("web", "tasks.web", "web.1", "example.com") for t in ("A", "AAAA")]
    plain.append(DNSRecord.question("2.0.0.10.in-addr.arpa", "PTR"))
    for record in plain[::2]:
        record.add_ar(EDNS0(udp_len=4096))
    packets = [bytes(record.pack()) for record in plain]
    head, tail = packets[0][:12], b"\0\1\0\1"
    return [
        *packets,
        head + b"\xc0\x0c" + tail,  # a name that is a pointer to itself
        head + b"\xc0\x0e\xc0\x0c" + tail,  # two pointers to each other
        head + b"\x01a\xc0\x0c" + tail,  # a pointer that makes the name grow for ever
        head + b"\xff\xff" + tail,  # a pointer past the end
        head + b"\x3f" + b"a" * 20,  # a label cut short
        head + b"\x01a" * 500 + b"\0" + tail,  # a name too long
    ]


def mutants(rng: random.Random, count: int) -> Iterator[bytes]:
    known = seeds()
    for _ in range(count):
        if rng.random() < 0.1:
            yield rng.randbytes(rng.randrange(1500))
            continue
        packet = bytearray(rng.choice(known))
        for _ in range(rng.randrange(5)):
            packet[rng.randrange(len(packet))] = rng.randrange(256)
        if rng.random() < 0.3:
            struct.pack_into("!H", packet, rng.choice((4, 6, 8, 10)), rng.choice(COUNTS))
        if rng.random() < 0.2:
            packet += rng.randbytes(rng.randrange(600))
        if rng.random() < 0.2:
            del packet[rng.randrange(len(packet)) :]
        yield bytes(packet)


async def still_answers(bench: Bench) -> None:
    assert len(addrs(await bench.ask("web"))) == 2
    assert len(addrs((await bench.ask_tcp("web"))[0])) == 2


async def test_the_resolver_still_answers_after_thousands_of_malformed_questions(bench: Bench) -> None:
    bench.host.silent = True
    bench.upstream.timeout_s = 0.05
    rng = random.Random(53)
    tasks = len(asyncio.all_tasks())
    tracemalloc.start()
    try:
        await still_answers(bench)
        before = tracemalloc.get_traced_memory()[0]
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.bind((CLIENT, 0))
            for first in range(0, PACKETS, ROUND):
                for packet in mutants(rng, ROUND):
                    sock.sendto(packet, (ADDR, bench.server.port))
                assert len(addrs(await bench.ask("web"))) == 2, f"after {first + ROUND} packets of seed 53"
                assert len(asyncio.all_tasks()) < tasks + MAX_OPEN_EACH
        await quiet(tasks)
        assert tracemalloc.get_traced_memory()[0] - before < GROWTH_BYTES
    finally:
        tracemalloc.stop()
    assert bench.metric("malformed_total") > PACKETS / 10
    await still_answers(bench)


async def test_a_wrong_length_over_tcp_affects_only_that_connection(bench: Bench) -> None:
    bench.host.silent = True
    bench.upstream.timeout_s = 0.05
    rng = random.Random(54)
    tasks = len(asyncio.all_tasks())
    for packet in mutants(rng, 200):
        _, writer = await asyncio.open_connection(ADDR, bench.server.port, local_addr=(CLIENT, 0))
        said = rng.choice((len(packet), len(packet) + 1, max(len(packet) - 1, 0), 0, 0xFFFF))
        writer.write(struct.pack("!H", said) + packet)
        writer.close()
        await asyncio.gather(writer.wait_closed(), return_exceptions=True)
    await quiet(tasks)
    await still_answers(bench)


@pytest.fixture
def few_connections(monkeypatch: pytest.MonkeyPatch) -> int:
    monkeypatch.setattr(open_queries, "MAX_OPEN", 16)
    return open_queries.MAX_OPEN


@pytest.mark.parametrize("is_idle", [True, False])
async def test_a_client_with_many_connections_does_not_block_others(
    few_connections: int, bench: Bench, is_idle: bool
) -> None:
    bench.resolver.set_client("second", [STRANGER], ["n1"])
    bench.host.silent = True
    bench.upstream.timeout_s = 60.0
    query = DNSRecord.question("example.com").pack()
    held = []
    for _ in range(few_connections * 2):
        _, writer = await asyncio.open_connection(ADDR, bench.server.port, local_addr=(CLIENT, 0))
        writer.write(b"\0" if is_idle else struct.pack("!H", len(query)) + query)
        held.append(writer)
    await bench.until("refused_total", few_connections)
    assert len(addrs((await bench.ask_tcp("web", source=STRANGER))[0])) == 2
    assert len(addrs(await bench.ask("web"))) == 2
    for writer in held:
        writer.close()


@pytest.mark.parametrize("padding_bytes", [0, 60_000])
async def test_a_waiting_connection_holds_little_memory_whatever_its_client_sends(
    bench: Bench, padding_bytes: int
) -> None:
    bench.host.silent = True
    bench.upstream.timeout_s = 60.0
    query = DNSRecord.question("example.com").pack() + bytes(padding_bytes)
    flood, count = struct.pack("!H", len(query)) + query + bytes(500_000), 20
    with ExitStack() as stack:
        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        clients = [stack.enter_context(socket.socket()) for _ in range(count)]
        for client in clients:
            client.bind((CLIENT, 0))
            client.connect((ADDR, bench.server.port))
            client.send(flood, socket.MSG_DONTWAIT)
        await still_answers(bench)
        assert tracemalloc.get_traced_memory()[0] / count < 64 * 1024


async def quiet(tasks: int) -> None:
    """Waits until no more tasks run than before."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + 10
    while len(asyncio.all_tasks()) > tasks:
        assert loop.time() < deadline, f"tasks stay: {asyncio.all_tasks()}"
        await asyncio.sleep(0.01)
