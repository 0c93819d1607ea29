"""Routed networks between real kernels' namespaces, behind a switch that may filter by address."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest
from scapy.layers.inet import ICMP, IP
from scapy.layers.l2 import Dot1Q, Ether
from support.capture import capture, read_until
from support.env import require_binary, require_root, wait_until
from support.overlay_net import BRIDGE, NETWORK, VNI, VXLAN, Net, OverlayHost, Space, mac_of, state, three_hosts

pytestmark = pytest.mark.long

TABLE = f"pyswarm_routed_{VNI}"
ONE, TWO, THREE = "10.50.0.11", "10.50.0.12", "10.50.0.13"
ROUTED = NETWORK | {"transport": "routed"}
#: Sends its argument as one frame.
_SEND = """
import socket, sys
socket.socket(socket.AF_PACKET, socket.SOCK_RAW).sendto(bytes.fromhex(sys.argv[1]), ("eth0", 0))
"""


@pytest.fixture
def net() -> Iterator[Net]:
    require_root()
    require_binary("nft", "busybox")
    with three_hosts() as made:
        yield made


def routed_state(containers: dict[str, str], network: dict[str, Any]) -> dict[str, Any]:
    plain = state(containers)
    nodes = [node | {"mesh_index": index} for index, node in enumerate(plain["nodes"], 1)]
    return plain | {"nodes": nodes, "networks": [network]}


def join(host: OverlayHost, containers: dict[str, str], network: dict[str, Any] = ROUTED) -> None:
    host.start()
    host.tell("update", routed_state(containers, network))
    host.tell("attach", network)


def routes_to(host: OverlayHost, addr: str, other: OverlayHost) -> bool:
    return f"{addr} : {other.addr}" in host.sh("nft", "list", "table", "netdev", TABLE, ok=False)


def pings(container: Space, addr: str, size_bytes: int = 1450) -> bool:
    options = ("-c", "1", "-W", "1", "-s", str(size_bytes - 28))
    return " 0% packet loss" in container.sh("busybox", "ping", *options, addr, ok=False)


def switch_drops(net: Net, match: str) -> None:
    chain = "add chain bridge cloud pass { type filter hook forward priority 0; }"
    rule = f"flush chain bridge cloud pass; add rule bridge cloud pass {match} drop"
    net.switch.sh("nft", f"add table bridge cloud; {chain}; {rule}")


def test_packets_are_routed_while_the_switch_lets_them_pass(net: Net) -> None:
    h1, h2, _ = net.hosts
    one, _ = net.container(h1, ONE), net.container(h2, TWO)
    containers = {ONE: "n1", TWO: "n2"}
    for host in (h1, h2):
        join(host, containers)

    def both_route() -> bool:
        return routes_to(h1, TWO, h2) and routes_to(h2, ONE, h1)

    wait_until(both_route, 20, "both hosts route")
    switch_drops(net, "ip daddr 192.168.7.0/24 udp dport 4789")
    assert pings(one, TWO)

    # VXLAN is blocked, so a restart that lost the routes for a moment would lose packets.
    argv = one.inside("busybox", "ping", "-i", "0.01", "-q", TWO)
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as ping:
        h1.stop(signal.SIGKILL)
        join(h1, containers)
        assert both_route()
        h1.tell("reconcile")
        ping.send_signal(signal.SIGINT)
        sent, received = (int(part.split()[0]) for part in ping.communicate()[0].splitlines()[3].split(",")[:2])
    assert sent > 10
    assert received >= sent - 1  # the last may be on its way

    for damage in (("nft", "flush", "ruleset"), ("nft", f"delete element netdev {TABLE} routes {{ {TWO} }}")):
        h1.sh(*damage)
        wait_until(lambda: both_route() and pings(one, TWO), 20, "the table is repaired")
    for device in (VXLAN, BRIDGE):
        h1.ip("link", "del", device)
        wait_until(lambda: pings(one, TWO), 20, "the device is repaired")

    switch_drops(net, f'iifname "{net.prefix}p2" ip saddr 10.50.0.0/16')
    wait_until(lambda: not routes_to(h1, TWO, h2) and not routes_to(h2, ONE, h1), 20, "both fall back")
    assert pings(one, TWO)

    h1.tell("detach", "net1")
    h2.stop()
    h2.start()
    h2.tell("leftovers")
    assert [host.sh("nft", "list", "tables", "netdev") for host in (h1, h2)] == ["", ""]


def test_an_address_that_moves_to_another_host_is_reached_there(net: Net) -> None:
    h1, h2, _ = net.hosts
    one, moving = net.container(h1, ONE), net.container(h1, THREE)
    net.container(h2, TWO)
    for host in (h1, h2):
        join(host, {ONE: "n1", TWO: "n2", THREE: "n1"})
    wait_until(lambda: routes_to(h1, TWO, h2) and routes_to(h2, ONE, h1), 20, "both hosts route")
    switch_drops(net, "ip daddr 192.168.7.0/24 udp dport 4789")
    for target in (h2, h1):
        assert pings(one, THREE)
        moving.ip("link", "del", "eth0")
        moving = net.container(target, THREE)
        for host in (h1, h2):
            host.tell("update", routed_state({ONE: "n1", TWO: "n2", THREE: target.node_id}, ROUTED))
            host.tell("reconcile")
    assert pings(one, THREE)


def test_only_addresses_of_the_network_are_delivered(net: Net) -> None:
    h1, _, outsider = net.hosts
    one = net.container(h1, ONE)
    join(h1, {ONE: "n1"})
    outsider.ip("link", "del", BRIDGE)
    outsider.ip("route", "add", "10.50.0.0/16", "via", h1.addr)

    def echoes_received() -> int:
        names, values = (line.split() for line in one.sh("grep", "^Icmp:", "/proc/net/snmp").splitlines())
        return int(values[names.index("InEchos")])

    assert not pings(outsider, ONE)
    assert echoes_received() == 0
    # The documented limit: a machine on the segment can take an address of the network.
    outsider.ip("addr", "add", f"{THREE}/32", "dev", "eth0")
    outsider.ip("route", "replace", "10.50.0.0/16", "via", h1.addr, "src", THREE)
    assert not pings(outsider, ONE)
    assert echoes_received() == 1


def test_a_container_of_another_network_cannot_send_by_its_hosts_default_route(net: Net) -> None:
    h1, h2, _ = net.hosts
    one = net.container(h1, ONE)
    join(h1, {ONE: "n1"})
    forger = net.container(h2, THREE)
    h2.ip("link", "set", BRIDGE, "down")
    h2.ip("link", "set", BRIDGE, "name", "docker_gwbridge", "up")
    h2.ip("addr", "flush", "dev", "docker_gwbridge")
    h2.ip("route", "add", "default", "via", h1.addr)
    h2.sh("sysctl", "-w", "net.ipv4.ip_forward=1", "net.ipv4.conf.all.rp_filter=0")
    h2.sh("sysctl", "-w", "net.ipv4.conf.docker_gwbridge.rp_filter=0")
    # The engine masquerades only the bridge's own subnet. Without an engine, the daemon would masquerade all.
    chain = "add chain ip test raw { type filter hook prerouting priority raw; }"
    h2.sh("nft", f"add table ip test; {chain}; add rule ip test raw notrack")

    def send(seq: int) -> None:
        frame = Ether(src=mac_of(THREE), dst=mac_of("10.50.0.1")) / IP(src=THREE, dst=ONE) / ICMP(seq=seq)
        forger.sh(sys.executable, "-c", _SEND, bytes(frame).hex())

    with capture(one.name, "-i", "eth0", "icmp[0] == 8") as lines:
        send(1)
        read_until(lines, "seq 1")  # without the guard
        h2.start()
        h2.tell("update", routed_state({ONE: "n1"}, ROUTED))
        wait_until(lambda: "10.50.0.0/16" in h2.sh("nft", "list", "ruleset"), 20, "the guard knows the network")
        send(2)
        h1.sh("busybox", "ping", "-c", "1", "-W", "1", ONE)
        assert "seq 2" not in read_until(lines, "seq 0")


def test_frames_that_routing_would_misplace_or_change_stay_in_vxlan(net: Net) -> None:
    h1, h2, _ = net.hosts
    one, _ = net.container(h1, ONE), net.container(h2, TWO)
    for host in (h1, h2):
        join(host, {ONE: "n1", TWO: "n2"})
    wait_until(lambda: routes_to(h1, TWO, h2), 20, "the host routes")
    ether = Ether(src=mac_of(ONE), dst=mac_of(TWO))
    frames = (
        ether / Dot1Q(vlan=100) / IP(src=ONE, dst=TWO) / ICMP(seq=1),
        ether / IP(src=ONE, dst=TWO, ttl=255) / ICMP(seq=2),
        ether / IP(src=ONE, dst=TWO) / ICMP(seq=3),
    )
    with capture(h2.name, "-i", "eth0", "icmp or vlan") as lines:
        for frame in frames:
            one.sh(sys.executable, "-c", _SEND, bytes(frame).hex())
        assert read_until(lines, "seq 3").count("echo request") == 1


def test_a_network_with_the_full_mtu_rejects_a_host_that_needs_vxlan(net: Net) -> None:
    h1, h2, _ = net.hosts
    full = ROUTED | {"mtu": 1500}
    one, two = net.container(h1, ONE), net.container(h2, TWO)
    for host, container in ((h1, one), (h2, two)):
        container.ip("link", "set", "eth0", "mtu", "1500")
        port = host.ip("-o", "link", "show", "master", BRIDGE).split()[1].partition("@")[0]
        for device in (port, BRIDGE):
            host.ip("link", "set", device, "mtu", "1500")
    join(h1, {ONE: "n1"}, full)
    switch_drops(net, "ip saddr 10.50.0.0/16")
    with pytest.raises(RuntimeError, match=r"MTU of 1500, too large for VXLAN.* to and from n1"):
        join(h2, {ONE: "n1", TWO: "n2"}, full)
    assert h2.sh("nft", "list", "tables", "netdev") == ""
    assert VXLAN not in h2.ip("link")

    switch_drops(net, "ip daddr 192.168.7.0/24 udp dport 4789")
    h2.tell("attach", full)
    h1.tell("update", routed_state({ONE: "n1", TWO: "n2"}, full))
    wait_until(lambda: pings(one, TWO, 1500), 20, "a packet of the full size is routed")

    # After a restart of the engine, the agent attaches again while the containers run.
    switch_drops(net, "ip saddr 10.50.0.0/16")
    h2.tell("attach", full)
    wait_until(lambda: pings(one, TWO), 20, "VXLAN carries small packets")
