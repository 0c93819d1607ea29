"""The wait for a challenge's TXT record, at a name server whose answer only fits into a TCP connection."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress

import pytest
from dnslib import QTYPE, RR, TXT, DNSRecord
from support.etcd_lab import free_port
from support.status_world import view_of

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types.zone import Zone
from pyswarm.manager.resources.domains import dns_challenge

LOOPBACK = "127.0.0.1"
ZONE, CHALLENGE, VALUE = "example.test", "_acme-challenge.example.test", "the challenge's value"

#: Sends the server's answer over TCP, given the answer with its length prefix.
Sender = Callable[[asyncio.StreamWriter, bytes], Awaitable[None]]


class Truncating(asyncio.DatagramProtocol):
    """Answers every query over UDP with the flag that tells the client to ask again over TCP."""

    transport: asyncio.DatagramTransport

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        self.transport.sendto(DNSRecord.parse(data).reply().truncate().pack(), addr)


@asynccontextmanager
async def name_server(senders: list[Sender]) -> AsyncIterator[int]:
    """Runs a name server on loopback, and yields its port. Each TCP connection takes the first of ``senders``."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        query = await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))
        reply = DNSRecord.parse(query).reply()
        reply.add_answer(RR(CHALLENGE, QTYPE.TXT, rdata=TXT(VALUE)))
        answer = bytes(reply.pack())
        try:
            with suppress(ConnectionError):
                await senders.pop(0)(writer, len(answer).to_bytes(2, "big") + answer)
        finally:
            writer.close()

    port = free_port(LOOPBACK)
    udp, protocol = await asyncio.get_running_loop().create_datagram_endpoint(Truncating, (LOOPBACK, port))
    protocol.transport = udp
    tcp = await asyncio.start_server(serve, LOOPBACK, port)
    try:
        yield port
    finally:
        udp.close()
        tcp.close()


def only_the_first(size_bytes: int) -> Sender:
    async def send(writer: asyncio.StreamWriter, answer: bytes) -> None:
        writer.write(answer[:size_bytes])

    return send


async def trickle(writer: asyncio.StreamWriter, _answer: bytes) -> None:
    """Announces the longest possible answer, and sends it too slowly to finish, but without a long pause."""
    while True:
        writer.write(b"\xff")
        await writer.drain()
        await asyncio.sleep(0.05)


async def byte_by_byte(writer: asyncio.StreamWriter, answer: bytes) -> None:
    for byte in answer:
        writer.write(bytes([byte]))
        await asyncio.sleep(0)


@pytest.mark.parametrize(
    "broken",
    [only_the_first(0), only_the_first(1), only_the_first(20), trickle],
    ids=["closed at once", "closed in the length", "closed in the answer", "too slow"],
)
async def test_a_server_is_asked_again_after_an_incomplete_answer(
    broken: Sender, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dns_challenge, "_INTERVAL_S", 0.0)
    senders = [broken, byte_by_byte]
    async with name_server(senders) as port, asyncio.timeout(10):
        zone = Zone(id=ZONE, name=ZONE, nameservers=((LOOPBACK, port),), challenges={CHALLENGE: (VALUE,)})
        await dns_challenge.wait_for_txt(view_of(zone), ZONE, VALUE, SystemClock())
    assert not senders, "only the complete answer counts"
