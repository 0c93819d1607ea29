"""Nothing of an encrypted network leaves or is accepted in clear, without the tunnel or the firewall's rules.

Each test runs on a clear network too, which shows that it would notice.
"""

import os
import select
import signal
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

import pytest
from support.encrypted_world import EGRESS_ADDR, encrypted_world, publish, vxlan_frame, without_firewall
from support.env import wait_until
from support.mesh_world import HOSTS, A, B, World
from support.overlay_net import NETWORK, VNI, Space, mac_of, run
from support.wire import readable, sent_frames, socket_in, without_replies

from pyswarm.overlay.types import names
from pyswarm.overlay.wireguard.device import Device
from pyswarm.overlay.wireguard.uapi import UapiDevice

pytestmark = [pytest.mark.integration_netns, pytest.mark.long]

ENTRY = HOSTS[2], 8082
DIRECT = {"direct request", "direct reply"}
REQUESTS, REPLIES = {"tcp request", "udp request"}, {"tcp reply", "udp reply"}
EVERYTHING = DIRECT | REQUESTS | REPLIES | {A, B}


class Hosts(NamedTuple):
    """Host 1 has a client, host 2 the task, and host 3 is the entry host of a client outside."""

    world: World
    is_clear: bool


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("closed")


@pytest.fixture(scope="module")
def world(directory: Path) -> Iterator[World]:
    with encrypted_world(directory) as made:
        yield made


@pytest.fixture(scope="module", params=["clear", "encrypted"])
def started(request: pytest.FixtureRequest, world: World) -> Iterator[Hosts]:
    is_clear = request.param == "clear"
    for host in (world.one, world.two):
        host.tell("attach", NETWORK if is_clear else {**NETWORK, "mtu": 1370, "transport": "encrypted"})
    yield Hosts(world, is_clear)
    for host in (world.one, world.two):
        host.tell("detach", NETWORK["network_id"])


@pytest.fixture
def hosts(started: Hosts) -> Hosts:
    publish(started.world, "clear" if started.is_clear else "network", {A: "n1"})
    wait_until(lambda: pings(started.world.a, B), 20, "the containers talk")
    return started


def pings(space: Space, addr: str) -> bool:
    return " 0% packet loss" in space.sh("busybox", "ping", "-c1", "-W2", addr, ok=False)


@pytest.fixture
def connections(hosts: Hosts) -> Iterator[dict[str, socket.socket]]:
    """Yields both ends of a connection between the containers, and of two to the published port, by their text."""
    world, ends = hosts.world, {}
    with ExitStack() as stack:
        for name, kind, source, destination, port in (
            ("direct", socket.SOCK_STREAM, world.a, (B, 83), 83),
            ("tcp", socket.SOCK_STREAM, world.net.switch, ENTRY, 82),
            ("udp", socket.SOCK_DGRAM, world.net.switch, ENTRY, 82),
        ):
            client, server = (stack.enter_context(socket_in(space.name, kind)) for space in (source, world.b))
            server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            server.bind(("", port))
            if kind == socket.SOCK_STREAM:
                server.listen()
                client.connect(destination)
                server = stack.enter_context(server.accept()[0])
                for end in (client, server):
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    # A reset at the end, so that nothing is repeated during the next test.
                    end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            else:
                client.connect(destination)
                client.send(b"x")
                server.connect(server.recvfrom(1)[1])
            ends |= {f"{name} reply": server, f"{name} request": client}
        yield ends


def leaks(hosts: Hosts, connections: dict[str, socket.socket], *, has_tunnel: bool = True) -> set[str]:
    """Sends on every connection, and returns the texts and addresses that any host lets out."""
    world = hosts.world
    with sent_frames(host.name for host in world.net.hosts) as frames:
        for text, end in connections.items():
            with suppress(ConnectionError):  # a host without rules refuses its published ports
                end.send(text.encode())
        if has_tunnel:
            # A tunnel keeps the order, so after these answers each host has handled what was sent to it.
            device = names.DEVICE if hosts.is_clear else names.ENCRYPTED_DEVICE
            assert all(pings(world.two, names.mesh_addr(index, device)) for index in (1, 3))
    return readable(without_replies(frames, *ENTRY), connections, (A, B, EGRESS_ADDR))


def test_a_capture_shows_no_payload_and_no_address(hosts: Hosts, connections: dict[str, socket.socket]) -> None:
    assert leaks(hosts, connections) == (EVERYTHING if hosts.is_clear else set())
    assert {end.recv(100).decode() for end in connections.values()} == set(connections)


@pytest.mark.parametrize("flushed", [(0,), (1,), (2,), (0, 1, 2)], ids=["client", "task", "entry", "all"])
def test_nothing_leaves_without_rules(
    hosts: Hosts, connections: dict[str, socket.socket], flushed: tuple[int, ...]
) -> None:
    with without_firewall(*(hosts.world.net.hosts[index] for index in flushed)):
        found = leaks(hosts, connections)
    assert (found >= DIRECT | REPLIES) if hosts.is_clear else not found, found


def test_a_clear_frame_with_the_networks_vni_is_not_accepted(hosts: Hosts) -> None:
    world = hosts.world
    with socket_in(world.one.name) as sender, socket_in(world.b.name) as receiver:
        receiver.bind(("", 84))

        def is_accepted() -> bool:
            sender.sendto(vxlan_frame(VNI, (mac_of(A), A), (mac_of(B), B), 84), (HOSTS[1], 4789))
            return bool(select.select([receiver], [], [], 0.3)[0] and receiver.recv(1))

        assert is_accepted() == hosts.is_clear
        with without_firewall(world.two):
            assert is_accepted() == hosts.is_clear


def test_nothing_leaves_without_the_tunnel(
    hosts: Hosts, connections: dict[str, socket.socket], directory: Path
) -> None:
    world = hosts.world
    devices = [Device(directory / host.node_id) for host in world.net.hosts]
    with ExitStack() as stack:
        for host, device in zip(world.net.hosts, devices, strict=True):
            host.signal(signal.SIGSTOP)
            stack.callback(host.signal, signal.SIGCONT)
            if not hosts.is_clear:
                kill_tunnel(device)
        assert leaks(hosts, connections, has_tunnel=False) == (EVERYTHING if hosts.is_clear else set())
        with without_firewall(*world.net.hosts):
            found = leaks(hosts, connections, has_tunnel=False)
            assert (found >= DIRECT | REPLIES) if hosts.is_clear else not found, found


def kill_tunnel(device: Device) -> None:
    if (pid := UapiDevice(device.name).pid()) is None:
        pytest.skip("this kernel has WireGuard")
    os.kill(pid, signal.SIGKILL)
    links = ("nsenter", f"--net={device.namespace}", "ip", "link")
    wait_until(lambda: device.name not in run(*links), 10, "the device is gone")
