"""The UDP forwarder in a real kernel: hosts 1 and 3 use it, and host 2 uses the kernel's VXLAN."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest
from support.capture import capture, read_until
from support.env import wait_until
from support.mesh_net import ask, ask_often, mesh_state
from support.mesh_world import CLIENT, HOSTS, NODES, OFTEN, PLACED, PORTS, A, B, C, World, mesh_world, reached
from support.overlay_net import NETWORK, VNI, VXLAN, OverlayHost, Space

pytestmark = [pytest.mark.integration_netns, pytest.mark.long]

_ECHO = """
import socket
with socket.create_server(("", 90)) as server:
    print(flush=True)
    connection, _ = server.accept()
    connection.sendall(connection.makefile("rb").read())
"""
_ROUND_TRIP = """
import random, socket, sys
sent = random.Random(1).randbytes(4 << 20)
connection = socket.create_connection((sys.argv[1], 90), timeout=10)
connection.sendall(sent)
connection.shutdown(socket.SHUT_WR)
assert connection.makefile("rb").read() == sent
"""
#: Sends each argument after the first, which is the destination, as one packet.
_SEND = """
import socket, sys
for packet in sys.argv[2:]:
    socket.socket(type=socket.SOCK_DGRAM).sendto(bytes.fromhex(packet), (sys.argv[1], 4789))
"""
_PROBE = "from pyswarm.overlay.linux.vxlan_support import kernel_has as has; print(has('vxlan'), has('none'))"
_LIST_AS_NOBODY = """
import os, socket
os.setuid(65534)
connection = socket.socket(socket.AF_UNIX)
connection.connect("\\0pyswarm-forwarder")
try:
    connection.sendall(b'["devices"]')
    connection.shutdown(socket.SHUT_WR)
    print(connection.recv(100).decode(), end="")
except ConnectionError:
    pass
"""


@pytest.fixture(scope="module")
def mixed() -> Iterator[World]:
    with mesh_world(("udp", "vxlan", "udp")) as made:
        yield made


@pytest.fixture
def world(mixed: World) -> World:
    mixed.settle()
    return mixed


def kinds(host: OverlayHost) -> set[str]:
    """Returns which kinds of tunnel devices a host has."""
    return {kind for kind in ("tun", "vxlan") if host.ip("link", "show", "type", kind)}


def restart(world: World, transport: str) -> None:
    world.one.stop(signal.SIGKILL)
    world.one.start(transport)
    world.introduce()
    world.settle()


def frame(sender: str) -> str:
    return f"08000000{VNI:06x}00" + "ff" * 6 + sender.replace(":", "") + "88b5" + "00" * 46


def test_a_kernel_says_which_devices_it_has_without_creating_one(world: World) -> None:
    assert world.net.switch.sh(sys.executable, "-c", _PROBE).split() == ["True", "False"]
    assert kinds(world.net.switch) == set()


def test_bulk_data_passes_between_forwarders_and_a_kernel_that_offloads(world: World) -> None:
    assert [kinds(host) for host in world.net.hosts] == [{"tun"}, {"vxlan"}, {"tun"}]
    world.update({**PLACED, C: ("n3", False)})
    for server, addr in ((world.b, B), (world.c, C)):
        with subprocess.Popen(server.inside(sys.executable, "-c", _ECHO), stdout=subprocess.PIPE) as echo:
            try:
                assert echo.stdout is not None
                echo.stdout.readline()
                world.a.sh(sys.executable, "-c", _ROUND_TRIP, addr)
            finally:
                echo.kill()


@pytest.mark.parametrize(("kind", "port"), [("tcp", 8080), ("udp", 5300)])
def test_published_ports_work_in_both_directions(world: World, kind: str, port: int) -> None:
    for addr in HOSTS:
        assert set(ask_often(world.net.switch, addr, port, OFTEN, kind=kind)) == {("a", CLIENT), ("b", CLIENT)}


def test_only_well_formed_frames_of_members_are_accepted_even_without_the_guard(world: World) -> None:
    of_stranger, of_member = "0e:00:00:00:00:99", "0e:00:00:00:00:02"
    pid, bad = world.one.forwarder_pid(), frame(of_stranger)

    def send(space: Space, *packets: str) -> None:
        space.sh(sys.executable, "-c", _SEND, HOSTS[0], *packets)

    world.one.stop(signal.SIGKILL)
    world.one.sh("nft", "delete", "table", "ip", "pyswarm_guard")
    try:
        with capture(world.one.name, "-e", "-i", VXLAN, "ether proto 0x88b5") as lines:
            send(world.net.switch, bad)
            send(world.two, "", bad[:16], bad[:42], "00" + bad[2:], "08000000ffffff00" + bad[16:], "ff" * 60000)
            send(world.two, frame(of_member))
            assert of_stranger not in read_until(lines, of_member)
        assert world.one.forwarder_pid() == pid
    finally:
        restart(world, "udp")


def test_other_users_get_no_answer_from_the_control_socket(world: World) -> None:
    assert world.one.sh(sys.executable, "-c", _LIST_AS_NOBODY) == ""


def test_the_forwarder_outlives_the_daemon_and_keeps_its_devices(world: World) -> None:
    before = world.one.forwarder_pid(), world.one.ip("-o", "link", "show", "type", "tun")
    world.one.stop(signal.SIGKILL)
    assert ask(world.b, A, 81) == ("private", B)
    restart(world, "udp")
    assert (world.one.forwarder_pid(), world.one.ip("-o", "link", "show", "type", "tun")) == before


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGSTOP])
def test_a_forwarder_that_dies_or_hangs_is_replaced(world: World, how: signal.Signals) -> None:
    pid = world.one.forwarder_pid()
    assert pid is not None
    os.kill(pid, how)
    if how is signal.SIGSTOP:
        world.one.tell("update", mesh_state({**PLACED, C: ("n3", False)}, PORTS, NODES))
    wait_until(lambda: ask(world.b, A, 81, timeout_s=0.5)[0] == "private", 30, "the network works again")
    wait_until(lambda: "error" not in reached(world.net.switch, HOSTS[0], 8080), 10, "published ports do")
    assert world.one.forwarder_pid() not in (pid, None)


def test_a_host_switches_its_transport_either_way(world: World) -> None:
    restart(world, "auto")
    assert kinds(world.one) == {"vxlan"}
    assert ask(world.b, A, 81) == ("private", B)
    restart(world, "udp")
    assert kinds(world.one) == {"tun"}
    assert ask(world.b, A, 81) == ("private", B)


def test_the_forwarder_ends_when_its_host_leaves(world: World) -> None:
    world.three.tell("detach", NETWORK["network_id"])
    world.three.tell("leave mesh")
    assert kinds(world.three) == set()
    assert world.three.sh("ss", "-Hlun", "sport", "4789") == ""
    wait_until(lambda: world.three.forwarder_pid() is None, 10, "the forwarder has ended")
