"""Which of a host's sockets count as listening."""

import socket
import subprocess
import sys
from typing import NoReturn
from unittest.mock import AsyncMock, Mock

import pytest
from support.virtual_clock import VirtualClock

from pyswarm.agent.host import listening
from pyswarm.agent.host.facts import MAX_UNREAD_S, WatchedFact
from pyswarm.agent.host.listening import (
    LASTING_S,
    MAX_LISTENING,
    BoundSocket,
    ListeningPorts,
    OwnPorts,
    SocketAges,
    bound_sockets,
    container_listeners,
    format_ports,
    read_sockets,
)
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.services.host_ports import HostPort
from pyswarm.common.types.domain_status import ListeningPort
from pyswarm.common.types.node import MAX_LISTENING_ADDRS
from pyswarm.overlay.linux.tcp_sockets import TcpListener

TCP = """\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 00000000:0016 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 101 1 0 100 0 0 10 0
   1: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 102 1 0 100 0 0 10 0
   2: 3535FEA9:0035 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 103 1 0 100 0 0 10 0
   3: 0170A8C0:8B64 0170A8C0:0016 01 00000000:00000000 00:00000000 00000000     0        0 104 1 0 20 4 31 24 -1
   4: 00000000:0017 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 105 1 0 100 0 0 10 0
""".splitlines()
TCP6 = """\
  sl  local_address                         remote_address                        st tx_queue rx_queue tr
   0: 00000000000000000000000000000000:0050 00000000000000000000000000000000:0000 0A 0:0 0:0 0 0 0 9 1
""".splitlines()
UDP = """\
   sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode ref pointer drops
 8253: 3535FEA9:0035 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 201 2 0 0
 8254: 00000000:0202 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 202 2 0 0
 8255: 0170A8C0:9C40 08080808:0035 01 00000000:00000000 00:00000000 00000000     0        0 203 2 0 0
 8256: 00000000:CA6C 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 204 2 0 0
""".splitlines()
CLIENTS = range(32_768, 61_000)


def ports(protocol: str, lines: list[str]) -> list[int]:
    return [found.port for found in bound_sockets(protocol, lines)]


def test_listening_ports_are_read_from_the_kernels_lists() -> None:
    # The kernel lists listening sockets first, so nothing is read after the first connection.
    assert ports("tcp", TCP) == [22, 8080]
    assert ports("tcp", TCP6) == [80]
    assert ports("udp", UDP) == [514, 51_820], "a connected socket is a client's"
    assert ports("tcp", []) == []


def test_a_udp_socket_on_an_ephemeral_port_counts_as_a_server_only_after_a_while() -> None:
    lasting = SocketAges()

    def seen(now_s: float, *sockets: BoundSocket) -> list[int]:
        return [found.port for found in lasting.servers(sockets, CLIENTS, now_s)]

    tcp, low = BoundSocket("tcp", 40_000, "1"), BoundSocket("udp", 514, "2")
    vpn, query = BoundSocket("udp", 51_820, "3"), BoundSocket("udp", 40_001, "4")
    assert seen(0, tcp, low, vpn, query) == [40_000, 514]
    # A new socket on the same port has to last again.
    assert seen(LASTING_S, tcp, vpn, BoundSocket("udp", 40_001, "5")) == [40_000, 51_820]
    assert seen(LASTING_S + 1) == []
    assert seen(LASTING_S + 2, vpn) == []


def test_reports_are_in_order_bounded_and_without_the_ports_of_tasks() -> None:
    sockets = [BoundSocket("udp", 53, "1"), BoundSocket("tcp", 8080, "2"), BoundSocket("tcp", 22, "3")]
    assert format_ports(sockets, []).names == ("tcp/22", "udp/53", "tcp/8080")
    ours = [HostPort("tcp", 8080), HostPort("tcp", 53)]
    assert format_ports([*sockets, *sockets], ours).names == ("tcp/22", "udp/53")
    many = format_ports([BoundSocket("tcp", number, "", "10.0.0.1") for number in range(1, 6000)], [])
    assert (len(many.names), len(many.addrs)) == (MAX_LISTENING, MAX_LISTENING_ADDRS)
    assert many.names[-1] == f"tcp/{MAX_LISTENING}"


def test_a_port_is_reported_with_the_addresses_that_no_task_has() -> None:
    sockets = [BoundSocket("udp", 53, "", addr) for addr in ("127.0.0.54", "192.168.1.5", "127.0.0.53")]
    sockets += [BoundSocket("tcp", 22, "", addr) for addr in ("0.0.0.0", "::")]
    ours = [HostPort("udp", 53, "192.168.1.5"), HostPort("udp", 53)]
    assert format_ports(sockets, ours) == OwnPorts(("tcp/22", "udp/53"), {"udp/53": ("127.0.0.53", "127.0.0.54")})
    mapped = TCP6[1].replace("0" * 32, "0000000000000000FFFF00000100007F", 1)
    assert [found.addr for found in bound_sockets("tcp", [*TCP6, mapped])] == ["::", "127.0.0.1"]


async def test_listening_ports_are_reported_only_when_they_change() -> None:
    clock, there, ours = VirtualClock(), [BoundSocket("tcp", 22, "1")], set[HostPort]()
    told: list[tuple[str, ...]] = []

    def read() -> tuple[list[BoundSocket], range]:
        if not there:
            raise OSError(13, "no")
        return list(there), CLIENTS

    ports = ListeningPorts(clock, lambda: ours, read)
    watch = WatchedFact[OwnPorts](clock, "the ports", ports.now, OwnPorts(), lambda: told.append(watch.seen.names))
    web, ssh = BoundSocket("tcp", 80, "2"), HostPort("tcp", 22)
    for change in (lambda: None, lambda: there.append(web), lambda: ours.add(ssh)):
        change()
        await watch.refresh()
        await watch.refresh()
    assert told == [("tcp/22",), ("tcp/22", "tcp/80"), ("tcp/80",)]
    there.clear()
    await watch.refresh()
    assert told[-1] == watch.seen.names == ("tcp/80",), "what cannot be read leaves what is known"


async def test_a_followed_fact_is_read_after_a_change_a_failure_or_a_long_time() -> None:
    clock, owner, has_changed = VirtualClock(), TaskGroupOwner("test"), Mock(return_value=False)
    watch = WatchedFact[int](clock, "a number", AsyncMock(side_effect=[1, OSError(), 2, 3]), 0, lambda: None)
    owner.spawn(watch.follow(1, has_changed), "follow")
    seen = []
    for is_changing, duration_s in ((False, 5.5), (True, 1), (False, 5), (False, MAX_UNREAD_S)):
        has_changed.return_value = is_changing
        await clock.advance(duration_s)
        seen.append(watch.seen)
    assert seen == [1, 1, 2, 3]
    await owner.stop()


def test_the_ports_of_the_proxy_are_not_the_hosts_own() -> None:
    assert ports("tcp", [line.replace("     0        0 101", " 65530        0 101") for line in TCP]) == [8080]


def test_real_listening_sockets_are_found() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket(type=socket.SOCK_DGRAM) as other:
        other.bind(("127.0.0.1", 0))
        sockets, clients = read_sockets()
        found = {(s.protocol, s.port) for s in sockets}
        assert {("tcp", server.getsockname()[1]), ("udp", other.getsockname()[1])} <= found
        assert other.getsockname()[1] in clients


def test_the_listeners_of_drbd_are_not_the_hosts_own(monkeypatch: pytest.MonkeyPatch) -> None:
    listeners = {
        socket.AF_INET: [TcpListener("169.254.192.1", 7800, 0, 1), TcpListener("127.0.0.1", 22, 0, 2)],
        socket.AF_INET6: [TcpListener("::", 25, 0, 3)],
    }
    monkeypatch.setattr(listening, "tcp_listeners", listeners.get)
    assert [found.port for found in read_sockets()[0] if found.protocol == "tcp"] == [22, 25]


def test_netlink_and_proc_list_the_same_tcp_listeners(monkeypatch: pytest.MonkeyPatch) -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_server(("::1", 0), family=socket.AF_INET6),
    ):
        asked = {found for found in read_sockets()[0] if found.protocol == "tcp"}
        monkeypatch.setattr(listening, "tcp_listeners", _no_such_socket)
        read = {found for found in read_sockets()[0] if found.protocol == "tcp"}
        ours = {found for found in asked & read if found.port == server.getsockname()[1]}
    assert len(ours) == 1
    assert len(asked & read) >= 2


_SERVER = """
import socket, subprocess, sys
subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
held = [socket.create_server(where) for where in (("0.0.0.0", 80), ("127.0.0.11", 81))]
for where in (("::", 82), ("::1", 83), ("::ffff:127.0.0.1", 84)):
    held.append(socket.create_server(where, family=socket.AF_INET6, dualstack_ipv6=True))
print(flush=True)
sys.stdin.read()
"""


def test_the_listeners_of_a_container_are_read_from_its_network_namespace() -> None:
    argv = ["unshare", "--map-root-user", "--net", sys.executable, "-c", _SERVER]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        assert server.stdout is not None
        assert server.stdout.readline()
        found = container_listeners(server.pid)
    assert found == {ListeningPort(port, is_loopback=port in (81, 83, 84)) for port in range(80, 85)}
    assert container_listeners(server.pid) == set()


def _no_such_socket(_family: int) -> NoReturn:
    raise FileNotFoundError


def test_the_ports_of_drbd_are_not_the_hosts_own() -> None:
    row = "0: {}:F230 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 0 1 0"
    assert [ports("tcp", [row.format(addr)]) for addr in ("02C0FEA9", "0200000A")] == [[], [62000]]
