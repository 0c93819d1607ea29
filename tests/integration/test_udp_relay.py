"""The UDP relay's budget, with real sockets in a namespace."""

import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial

import pytest
from support.overlay_net import add_address, run

from pyswarm.overlay.ipv6.udp_relay import IDLE_S, UdpRelay
from pyswarm.overlay.types.names import RELAY_TARGET

pytestmark = pytest.mark.integration_netns

FLOODED, QUIET = 53, 123
MAX_FLOWS = 4
SECOND_ADDR = "fd00::2"


class Bench:
    """A relay of two ports, with a server behind each."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self.now_s = 0.0
        self.relay = stack.enter_context(closing(UdpRelay(RELAY_TARGET, MAX_FLOWS)))
        self.servers = {}
        for number in (FLOODED, QUIET):
            listener = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
            listener.bind(("::", number))
            self.relay.open_port(listener)
            self.servers[number] = self._socket(socket.AF_INET)
            self.servers[number].bind((RELAY_TARGET, number))

    def client(self, number: int, addr: str = "::1") -> socket.socket:
        client = self._socket(socket.AF_INET6)
        client.bind(("::1", 0))
        client.connect((addr, number))
        return client

    def turn(self, timeout_s: float = 10) -> None:
        self.relay.take_turn(lambda: self.now_s, timeout_s)

    def ask(self, client: socket.socket) -> int:
        """Sends a datagram there and back, and returns the port of the client's flow, as the server sees it."""
        client.send(b"question")
        self.turn()
        server = self.servers[client.getpeername()[1]]
        question, sender = server.recvfrom(100)
        server.sendto(question.upper(), sender)
        self.turn()
        assert client.recv(100) == b"QUESTION"
        return int(sender[1])

    def _socket(self, family: socket.AddressFamily) -> socket.socket:
        sock = self._stack.enter_context(socket.socket(family, socket.SOCK_DGRAM))
        sock.settimeout(10)
        return sock


@pytest.fixture
def bench(machine: None) -> Iterator[Bench]:
    run("ip", "link", "set", "lo", "up")
    add_address(partial(run, "ip"), f"{SECOND_ADDR}/128", "lo")
    with ExitStack() as stack:
        yield Bench(stack)


def flows() -> set[int]:
    lines = run("ss", "-4Hun", "dst", RELAY_TARGET).splitlines()
    return {int(line.split()[-2].rpartition(":")[2]) for line in lines}


def test_a_flood_ends_only_the_idle_flows_of_its_own_port(bench: Bench) -> None:
    quiet_flow = bench.ask(bench.client(QUIET))
    busy = bench.client(FLOODED)
    busy_flow = bench.ask(busy)
    for _ in range(5 * MAX_FLOWS):
        bench.ask(bench.client(FLOODED))
        assert bench.ask(busy) == busy_flow
    assert len(flows()) == MAX_FLOWS
    assert quiet_flow in flows()
    assert bench.ask(bench.client(QUIET)) in flows()


def test_a_backlog_at_one_port_does_not_hold_up_another(bench: Bench) -> None:
    flooder = bench.client(FLOODED)
    for _ in range(100):
        flooder.send(b"flood")
    bench.client(QUIET).send(b"question")
    bench.turn()
    assert bench.servers[QUIET].recv(100) == b"question"


def test_an_idle_flow_ends(bench: Bench) -> None:
    bench.ask(bench.client(QUIET))
    bench.now_s = IDLE_S / 2
    younger = bench.ask(bench.client(QUIET))
    bench.now_s = IDLE_S
    bench.turn(0)
    assert flows() == {younger}


def test_a_reply_comes_from_the_address_that_was_asked(bench: Bench) -> None:
    assert bench.ask(bench.client(QUIET, SECOND_ADDR)) in flows()
