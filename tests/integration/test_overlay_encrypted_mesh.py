"""Published ports of encrypted tasks, with a real WireGuard between hosts made of namespaces.

Each proof runs on a clear network too, which shows that the capture would see a leak.
"""

import socket
from collections.abc import Iterator

import msgspec
import pytest
from support.encrypted_world import (
    EGRESS_ADDR,
    captured,
    encrypted_world,
    publish,
    running,
    vxlan_frame,
    without_firewall,
)
from support.mesh_net import ask, ask_often
from support.mesh_world import CLIENT, HOSTS, B, World
from support.outside import PYTHON
from support.overlay_net import Space

from pyswarm.common.types import NodeReport
from pyswarm.overlay.types import names

pytestmark = [pytest.mark.integration_netns, pytest.mark.long]

SECRET = b"top secret"
MODES = ("clear", "network", "swarm")
# Both ends of the stream reset the connection when they are killed. Otherwise the kernel would go on repeating a
# clear stream's last packets while the next test captures an encrypted stream.
#: Streams to its first client, and says the MSS of that connection.
_STREAM = """
import socket, struct, time
server = socket.create_server(("", 82)); print(flush=True)
client, _ = server.accept()
client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
print(client.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG), flush=True)
while True:
    client.send(b"top secret"); time.sleep(0.02)
"""
_READ = """
import socket, struct, sys
server = socket.create_connection((sys.argv[1], 8082))
server.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
print(server.recv(10).decode(), flush=True)
while server.recv(2000): pass
"""
_SEND = """
import socket, sys
socket.socket(type=socket.SOCK_DGRAM).sendto(bytes.fromhex(sys.argv[2]), (sys.argv[1], 4789))
"""


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    with encrypted_world(tmp_path_factory.mktemp("mesh")) as world:
        yield world


def traces_of_task(frames: bytearray) -> list[str]:
    """Returns, in hexadecimal, the bytes around the task's text and around each of its addresses in the frames."""
    places = (frames.find(part) for part in (SECRET, socket.inet_aton(B), socket.inet_aton(EGRESS_ADDR)))
    return [frames[max(place - 120, 0) : place + 40].hex() for place in places if place >= 0]


def udp_packets_of(space: Space) -> int:
    """Returns how many datagrams have arrived in a namespace."""
    counters = [line.split() for line in space.sh("cat", "/proc/net/snmp").splitlines() if line[:4] == "Udp:"][1]
    return int(counters[1]) + int(counters[2])


def clear_frame() -> str:
    """Returns a frame from host 1 through the clear device to the task's UDP port."""
    return vxlan_frame(names.VNI, (names.mesh_mac(1), CLIENT), (names.mesh_mac(2), B), 80).hex()


@pytest.mark.parametrize("mode", MODES)
def test_only_a_clear_task_shows_on_the_wire_or_gets_clear_frames(hosts: World, mode: str) -> None:
    publish(hosts, mode)
    switch, is_clear = hosts.net.switch, mode == "clear"
    for addr in HOSTS:
        assert set(ask_often(switch, addr, 8080, 3) + ask_often(switch, addr, 5300, 3, kind="udp")) == {
            ("b", CLIENT)
        }
    for space, addr in (
        (hosts.one, "127.0.0.1"),
        (hosts.two, "127.0.0.1"),
        (hosts.c, HOSTS[2]),
        (hosts.b, HOSTS[1]),
    ):
        assert ask(space, addr, 8080)[0] == "b"
    report = msgspec.convert(hosts.one.tell("check"), NodeReport)
    assert [probe.ok for probe in report.reached] == [True, True]

    def accepts_clear_frame() -> bool:
        before = udp_packets_of(hosts.b)
        hosts.one.sh(*PYTHON, _SEND, HOSTS[1], clear_frame())
        return udp_packets_of(hosts.b) > before

    assert accepts_clear_frame() == is_clear
    with running(hosts.b, _STREAM) as server_says:
        server_says()
        with running(switch, _READ, HOSTS[0]) as client_says:
            assert client_says().strip() == SECRET.decode()
            assert int(server_says()) == (1450 if is_clear else 1370) - 52  # with timestamps
            with captured(hosts.two) as frames:
                ask_often(switch, HOSTS[0], 8080, 20)
            assert frames
            assert bool(traces_of_task(frames)) == is_clear, traces_of_task(frames)
            with without_firewall(hosts.two):
                with captured(hosts.two) as frames:
                    # The stream is repeated while this waits for an answer.
                    assert ask(switch, HOSTS[0], 8080, timeout_s=1.0)[0] == "error"
                assert bool(traces_of_task(frames)) == is_clear, traces_of_task(frames)
                assert accepts_clear_frame() == is_clear


def test_nothing_is_left_when_encryption_ends(hosts: World) -> None:
    publish(hosts, "network")
    assert "block" in hosts.two.ip("xfrm", "policy")
    publish(hosts, "clear")
    assert hosts.two.ip("xfrm", "policy") == ""
    assert names.ENCRYPTED_DEVICE not in hosts.two.sh("sh", "-c", "nft list ruleset; iptables-save; ip rule")
