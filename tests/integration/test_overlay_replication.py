"""The path of synchronous volumes over a real WireGuard. Ordinary TCP sockets stand in for DRBD's."""

import select
import signal
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
from support.encrypted_world import encrypted_world, vxlan_frame
from support.env import wait_until
from support.mesh_net import mesh_state
from support.mesh_world import NODES, B, World
from support.overlay_net import OverlayHost, Space
from support.wire import readable, sent_frames, socket_in

from pyswarm.common.drbd.replication_network import replication_addr, replication_port
from pyswarm.overlay.types.names import REPLICATION_DEVICE, REPLICATION_TABLE, mesh_mac
from pyswarm.overlay.wireguard.device import Device

pytestmark = [pytest.mark.integration_netns, pytest.mark.long]

PORT = replication_port(3)
ONE, TWO, THREE = (replication_addr(index) for index in (1, 2, 3))
SECRET = "a block of the database"


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("replication")


@pytest.fixture(scope="module")
def started(directory: Path) -> Iterator[World]:
    with encrypted_world(directory) as made:
        yield made


@pytest.fixture
def world(started: World) -> World:
    """A swarm without encryption. Host 1 replicates a volume to host 2, and a service publishes the same port."""
    wait_until(lambda: all(host.tell("key") for host in started.net.hosts), 20, "the hosts have keys")
    tell_state(started, {"n1": "n2", "n2": "n1"})
    wait_until(lambda: pings(started.one, ONE, TWO) and pings(started.net.hosts[2], THREE, TWO), 20, "the path")
    return started


def tell_state(world: World, peers: dict[str, str]) -> None:
    state: dict[str, Any] = mesh_state({B: ("n2", True)}, [("tcp", PORT, 80)], NODES)
    for node, host in zip(state["nodes"], world.net.hosts, strict=True):
        replicates = [{"port": PORT, "peer_id": peers[host.node_id]}] if host.node_id in peers else []
        node.update(wireguard_key=host.tell("key"), replicates=replicates)
    for host in world.net.hosts:
        host.tell("update", state | {"synced": {"fence": [1, 1]}})


def pings(host: Space, source: str, addr: str) -> bool:
    return " 0% packet loss" in host.sh("busybox", "ping", "-c1", "-W1", "-s1300", "-I", source, addr, ok=False)


@contextmanager
def as_kernel(world: World) -> Iterator[None]:
    """Lets the sockets of processes pass like the kernel's. The overlays repair nothing meanwhile."""
    for host in world.net.hosts:
        host.signal(signal.SIGSTOP)
    try:
        for host in world.net.hosts:
            host.sh("nft", "flush", "chain", "ip", REPLICATION_TABLE, "programs")
        yield
    finally:
        for host in world.net.hosts:
            host.signal(signal.SIGCONT)
    for host in world.net.hosts:
        wait_until(lambda host=host: is_intact(host), 20, "the rules are repaired")


def is_intact(host: OverlayHost) -> bool:
    has_rules = host.ip("rule").count("proto 113") == 2
    return has_rules and "skuid" in host.sh("nft", "list", "table", "ip", REPLICATION_TABLE, ok=False)


@contextmanager
def listening(host: OverlayHost, port: int = PORT) -> Iterator[socket.socket]:
    with socket_in(host.name, socket.SOCK_STREAM) as server:
        server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        server.bind((TWO, port))
        server.listen()
        yield server


def connects(space: Space, source: str = "", port: int = PORT) -> bool:
    with socket_in(space.name, socket.SOCK_STREAM) as client:
        client.settimeout(1.5)
        client.bind((source, 0))
        return client.connect_ex((TWO, port)) == 0


@contextmanager
def connection(world: World) -> Iterator[tuple[socket.socket, socket.socket]]:
    with listening(world.two) as server, socket_in(world.one.name, socket.SOCK_STREAM) as client:
        client.bind((ONE, 0))
        client.connect((TWO, PORT))
        with server.accept()[0] as accepted:
            accepted.settimeout(10)
            yield client, accepted


def test_data_reaches_the_standby_unreadably_though_a_service_publishes_its_port(world: World) -> None:
    data = SECRET.encode() * 2000
    hosts = [world.one.name, world.two.name]
    with as_kernel(world), sent_frames(hosts) as frames, connection(world) as (client, accepted):
        client.sendall(data)
        with accepted.makefile("rb") as stream:
            assert stream.read(len(data)) == data
    assert sum(map(len, frames)) > len(data)
    assert readable(frames, [SECRET], [ONE, TWO]) == set()


def test_a_port_is_open_to_the_other_copy_alone(world: World) -> None:
    with as_kernel(world), listening(world.two), listening(world.two, PORT + 1), listening(world.two, 22):
        assert connects(world.one, ONE)
        assert not connects(world.net.hosts[2], THREE)
        assert not connects(world.one, ONE, PORT + 1)
        assert not connects(world.one, ONE, 22)


def test_the_device_leads_to_no_other_address_of_the_host(world: World) -> None:
    assert "inet6" not in world.two.ip("addr", "show", REPLICATION_DEVICE)
    with as_kernel(world), socket_in(world.two.name) as server:
        server.bind(("10.50.0.1", 5000))
        world.two.sh("sysctl", *(f"net.ipv4.conf.{each}.rp_filter=0" for each in ("all", REPLICATION_DEVICE)))
        with socket_in(world.one.name, socket.SOCK_RAW, socket.AF_PACKET) as raw:
            frame = vxlan_frame(0, (mesh_mac(1), "192.168.7.99"), (mesh_mac(2), "10.50.0.1"), 5000)[8:]
            raw.sendto(frame, (REPLICATION_DEVICE, 0))
            assert pings(world.one, ONE, TWO)
            assert not select.select([server], [], [], 0)[0]
            lose(world.two, "firewall")
            raw.sendto(frame, (REPLICATION_DEVICE, 0))
            assert server.recv(1) == b"x"


def test_processes_in_the_hosts_network_reach_neither_copy(world: World) -> None:
    with listening(world.two):
        assert not connects(world.one, ONE)
        assert not connects(world.two)


@pytest.mark.parametrize("lost", ["nothing", "firewall", "routing rules", "both"])
def test_containers_and_neighbours_stay_out_unless_both_guards_are_lost(world: World, lost: str) -> None:
    outsiders = {world.net.switch: world.two.addr, world.b: "10.50.0.1", world.a: "10.50.0.1"}
    for space, gateway in outsiders.items():
        space.ip("route", "replace", TWO, "via", gateway)
    with as_kernel(world), listening(world.two):
        for host in (world.one, world.two):
            lose(host, lost)
            host.sh(
                "nft", "add table ip masq { chain out { type nat hook postrouting priority 0; masquerade; }; }"
            )
        reached = [connects(space) for space in outsiders]
        for host in (world.one, world.two):
            host.sh("nft", "delete table ip masq")
    assert reached[:2] == [lost == "both"] * 2
    assert lost == "both" or not reached[2]


def lose(host: OverlayHost, lost: str) -> None:
    if lost in ("firewall", "both"):
        host.sh("nft", "flush", "ruleset")
    if lost in ("routing rules", "both"):
        for priority in ("90", "91"):
            host.ip("rule", "del", "priority", priority)


@pytest.mark.parametrize("lost", ["firewall", "routing rules", "both"])
def test_nothing_leaves_in_clear_while_the_device_is_down_unless_both_are_lost(world: World, lost: str) -> None:
    with as_kernel(world), connection(world) as (client, _), sent_frames([world.one.name]) as frames:
        world.one.sh("busybox", "ping", "-c1", "-W1", world.one.ip("route", "show", "default").split()[2])
        world.one.ip("link", "set", REPLICATION_DEVICE, "down")
        lose(world.one, lost)
        client.sendall(SECRET.encode())
        assert not pings(world.one, ONE, TWO)
    assert readable(frames, [SECRET], [TWO]) == ({SECRET, TWO} if lost == "both" else set())


def test_nothing_leaves_without_the_tunnel_and_the_path_returns(world: World, directory: Path) -> None:
    with as_kernel(world), connection(world) as (client, _), sent_frames([world.one.name]) as frames:
        Device(directory / "n1").remove()
        lose(world.one, "both")
        wait_until(lambda: REPLICATION_DEVICE not in world.one.ip("link"), 20, "the device ends with the tunnel")
        client.sendall(SECRET.encode())
    assert readable(frames, [SECRET], [TWO]) == set()
    wait_until(lambda: pings(world.one, ONE, TWO), 40, "the path is back")


def test_a_connection_outlasts_a_restart_a_new_key_and_a_new_standby(world: World, directory: Path) -> None:
    device = world.one.ip("link", "show", REPLICATION_DEVICE)
    with ExitStack() as stack:
        with as_kernel(world):
            client, accepted = stack.enter_context(connection(world))
        world.one.stop()
        assert pings(world.one, ONE, TWO)
        world.one.start(directory=directory / "n1")
        key = world.one.tell("key")
        assert pings(world.one, ONE, TWO)
        world.one.tell("rotate")
        wait_until(lambda: world.one.tell("key") != key, 20, "a new key")
        tell_state(world, {"n1": "n3", "n3": "n1"})
        table = ("nft", "list", "set", "ip", REPLICATION_TABLE, "callers")
        wait_until(lambda: ONE not in world.two.sh(*table), 20, "the former standby closes its port")
        wait_until(lambda: pings(world.one, ONE, TWO), 40, "the tunnel works with the new key")
        with as_kernel(world):
            client.sendall(b"later")
            assert accepted.recv(5) == b"later"
            assert not connects(world.one, ONE)
    assert world.one.ip("link", "show", REPLICATION_DEVICE) == device


def test_a_firewall_that_drops_everything_but_the_tunnel_is_opened(world: World) -> None:
    rules = "".join(
        f"chain {hook} {{ type filter hook {hook} priority 0; policy drop; "
        "ct state established accept; udp dport 4790 accept; }; "
        for hook in ("input", "output")
    )
    world.two.sh("nft", f"add table inet admin {{ {rules} }}")
    world.two.sh("iptables", "-A", "INPUT", "-p", "tcp", "-j", "REJECT")
    try:
        wait_until(lambda: REPLICATION_DEVICE in world.two.sh("iptables-save"), 20, "iptables is opened")
        wait_until(lambda: pings(world.one, ONE, TWO), 20, "nftables is opened")
        with as_kernel(world), listening(world.two):
            assert connects(world.one, ONE)
    finally:
        world.two.sh("sh", "-c", "nft delete table inet admin; iptables -F INPUT")


def test_everything_goes_with_the_last_synchronous_volume(world: World, directory: Path) -> None:
    tell_state(world, {})

    def is_left() -> bool:
        shown = world.one.ip("link") + world.one.ip("rule") + world.one.sh("nft", "list", "tables")
        return any(each in shown for each in (REPLICATION_DEVICE, REPLICATION_TABLE, ONE))

    wait_until(lambda: not is_left() and not Device(directory / "n1").exists, 20, "nothing is left")
