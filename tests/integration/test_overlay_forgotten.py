"""Connections that begin while the kernel is made to forget older ones of the same client port.

The kernel's list of flows is read first, then stale entries are deleted. Meanwhile a client may begin a connection
from the port of one that has ended. The kernel gives it the old entry's memory, and so the old entry's id.
"""

import os
import socket
from collections import Counter
from collections.abc import Callable, Iterator
from unittest.mock import patch

import pytest
from support.env import wait_until
from support.mesh_net import ask_often
from support.mesh_world import HOSTS, A, B, World
from support.vips import ADDRS, VIP, Container

from pyswarm.overlay.linux.conntrack import Conntrack, delete_flows
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.types.flows import Flow, FlowSearch

pytestmark = pytest.mark.integration_netns

#: Ports of the client; several, as the kernel does not always use the same memory again.
PORTS = range(40000, 40020)
MARK = 0x2000
TASK, NEXT = ADDRS
WAY_IN = "172.18.0.9"  # of the world's task A on its host's egress bridge
Stale = Callable[[str], bool]


def of_published_ports(stale: Stale) -> None:
    delete_flows(FlowSearch(lambda flow: stale(flow.routed_to), mark=MARK, mask=MARK))


def of_virtual_ips(stale: Stale) -> None:
    with Conntrack() as flows:
        flows.delete(FlowSearch(lambda flow: stale(flow.routed_to), socket.IPPROTO_TCP))


def lead_to(addr: str) -> None:
    """Sends new connections to the virtual IP there."""
    with Nft() as nft:
        nft.run(
            "add table ip leads; add chain ip leads out { type nat hook output priority -100; }; "
            "flush chain ip leads out; "
            f"add rule ip leads out ip daddr {VIP} ct mark set {MARK} dnat to {addr}"
        )


def connect(server: socket.socket, port: int) -> tuple[socket.socket, socket.socket]:
    """Returns both ends of a connection to the virtual IP, which leads to the server, from a port."""
    client = socket.socket()
    client.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    client.settimeout(3)
    client.bind((TASK, port))
    client.connect((VIP, 80))
    return client, server.accept()[0]


@pytest.fixture
def one_processor() -> Iterator[None]:
    """Each processor reuses the memory that it has freed itself."""
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(allowed)})
    yield
    os.sched_setaffinity(0, allowed)


@pytest.mark.usefixtures("one_processor")
@pytest.mark.parametrize("forget", [of_published_ports, of_virtual_ips])
def test_a_connection_from_the_port_of_a_forgotten_one_is_kept(
    container: Container, forget: Callable[[Stale], None]
) -> None:
    begun: list[tuple[socket.socket, socket.socket]] = []
    with (
        entered(container.netns),
        socket.create_server((TASK, 80)) as old,
        socket.create_server((NEXT, 80)) as new,
    ):
        lead_to(TASK)
        for port in PORTS:
            client, served = connect(old, port)
            served.close()  # first, so that the client's port is free at once
            assert client.recv(1) == b""
            client.close()

        def stale(addr: str) -> bool:
            if not begun:
                lead_to(NEXT)
                begun.extend(connect(new, port) for port in PORTS)
            return addr == TASK

        forget(stale)
        for _, served in begun:
            served.sendall(b"answer")
        for client, served in begun:
            with client, served:
                assert client.recv(10) == b"answer"


def test_a_stopped_container_leaves_no_ended_connection_for_the_engine_to_forget(world: World) -> None:
    """The engine has the kernel forget those to a container that ends, and names them by what clients send."""

    def connections(*, forget: bool = False) -> list[Flow]:
        with entered(f"/run/netns/{world.one.name}"), Conntrack() as flows:
            found = flows.delete(FlowSearch(lambda _flow: forget, socket.IPPROTO_TCP))
        return [flow for flow in found if flow.routed_to in (A, WAY_IN, B)]

    def remembered() -> dict[str, int]:
        count = Counter(flow.routed_to for flow in connections())
        return {addr: count[addr] for addr in (A, WAY_IN, B)}

    connections(forget=True)  # those of earlier tests may be open, or expire meanwhile
    for addr in HOSTS:
        ask_often(world.net.switch, addr, 8080, 16)
    ask_often(world.a, HOSTS[0], 8080, 16)
    # The client ends when it has its answer, which may be before the server has closed its side.
    wait_until(lambda: all(flow.closed for flow in connections()), 10, "every connection has ended")
    before = remembered()
    assert all(before.values())
    world.one.tell("forget ended", [WAY_IN, A])
    assert remembered() == {A: 0, WAY_IN: 0, B: before[B]}


@pytest.mark.parametrize(("entries_per_search", "readings"), [(4000, 1), (1, 3)])
def test_searches_share_one_reading_of_few_flows_and_delete_the_same(
    container: Container, monkeypatch: pytest.MonkeyPatch, entries_per_search: int, readings: int
) -> None:
    monkeypatch.setattr("pyswarm.overlay.linux.conntrack._ENTRIES_PER_SEARCH", entries_per_search)
    first, second, unmarked, other = (f"10.9.0.{number}" for number in range(11, 15))
    with entered(container.netns), Conntrack() as conntrack:
        for addr in (first, second, other):
            lead_to(addr)
            for port in (80, 81):
                with socket.socket(type=socket.SOCK_DGRAM) as client:
                    client.bind((TASK, 40000 + int(addr[-2:])))
                    client.sendto(b"?", (VIP, port))
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.sendto(b"?", (unmarked, 80))
        searches = [
            FlowSearch(lambda flow: flow.sent_to_port == 80, socket.IPPROTO_UDP, addr, MARK, MARK)
            for addr in (first, second, unmarked)
        ]
        with patch.object(conntrack, "dump", wraps=conntrack.dump) as dump:
            conntrack.delete_all(searches)
        left = conntrack.delete(FlowSearch(lambda _flow: False, socket.IPPROTO_UDP))
    assert dump.call_count == readings
    kept = {(first, 81), (second, 81), (unmarked, 80), (other, 80), (other, 81)}
    assert {(flow.routed_to, flow.sent_to_port) for flow in left} == kept
