"""Which frames the tasks' bridges accept from a port, in a real kernel."""

import json
import signal
import socket
import struct
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass

import pytest
from support.env import require_binary, require_root, wait_until
from support.mesh_net import add_egress
from support.overlay_net import (
    BRIDGE,
    NETWORK,
    VXLAN,
    Net,
    OverlayHost,
    Space,
    add_address,
    mac_of,
    run,
    state,
    three_hosts,
)
from support.wire import socket_in

from pyswarm.overlay.antispoof.plan import LEASE, LEASE_S, TABLE
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.nft import Nft

pytestmark = pytest.mark.integration_netns

SWARMS_BRIDGE = "docker_gwbridge"
#: The first three parts of each bridge's addresses.
PREFIXES = {BRIDGE: "10.50.0", "pswgw": "172.18.0", "docker0": "172.17.0", SWARMS_BRIDGE: "172.19.0"}
REMOTE, FOREIGN = "10.50.0.99", "10.8.0.2"
EVERYBODY, LLDP = "ff:ff:ff:ff:ff:ff", "01:80:c2:00:00:0e"
_IP, _ARP, _VLAN, _OTHER, _ALL_PROTOCOLS = 0x0800, 0x0806, 0x8100, 0x88B5, 3
_IPV6 = 0x86DD
#: A valid header, as the bridge itself drops others. The payload is the mark that `arriving` appends.
_EMPTY_IPV6 = struct.pack("!IHBB32x", 6 << 28, 40, 59, 64)
_MARK = b"frame:"


@dataclass(frozen=True)
class Container:
    """A namespace on one bridge. ``port`` is the host's end of its interface."""

    space: Space
    port: str
    addr: str

    @property
    def mac(self) -> str:
        return mac_of(self.addr)


class Host:
    """One host with all kinds of bridges, and its containers."""

    def __init__(self, net: Net) -> None:
        self.net, self.space = net, net.hosts[0]
        self.containers: list[Container] = []
        self._made = 0
        add_egress(self.space)
        self.space.sh("iptables", "-F", "FORWARD")  # so that only the bridges drop anything
        self.space.sh("iptables", "-P", "FORWARD", "ACCEPT")
        self.space.ip("link", "set", "pswgw", "address", mac_of("172.18.0.1"))
        for bridge in ("docker0", SWARMS_BRIDGE):
            gateway = f"{PREFIXES[bridge]}.1"
            self.space.ip("link", "add", bridge, "address", mac_of(gateway), "up", "type", "bridge")
            self.space.ip("addr", "add", f"{gateway}/16", "dev", bridge)

    def start(self) -> None:
        self.space.start()
        self.space.tell("update", state({REMOTE: "n2"}))
        self.space.tell("attach", NETWORK)
        wait_until(lambda: TABLE in self.space.sh("nft", "list", "tables"), 10, "the table is there")

    def container(self, bridge: str, number: int, *, has_addr: bool = True) -> Container:
        """Connects a container in the order in which engines do."""
        self._made += 1
        space, addr = Space(f"{self.net.prefix}c{self._made}"), f"{PREFIXES[bridge]}.{number}"
        made = Container(space, f"veth{self._made}", addr)
        self.containers.append(made)
        self.space.ip("link", "add", made.port, "master", bridge, "up", "type", "veth", "peer", "eth0x")
        self.space.ip("link", "set", "eth0x", "netns", space.name, "name", "eth0")
        space.sh("sh", "-c", "echo 1 > /proc/sys/net/ipv6/conf/eth0/disable_ipv6")
        space.ip("link", "set", "eth0", "address", made.mac)
        if has_addr:
            space.ip("addr", "add", f"{addr}/16", "dev", "eth0")
        space.ip("link", "set", "eth0", "up")
        # The kernel tells the bridge of the carrier up to a second later, and the port drops frames until then.
        port = ("bridge", "link", "show", "dev", made.port)
        wait_until(lambda: "state forwarding" in self.space.sh(*port), 10, f"{made.port} forwards")
        return made

    def task(self, bridge: str, number: int, *, net_admin: bool = False) -> Container:
        """Starts a container of which the agent has told the overlay."""
        sender = {"addrs": [f"{PREFIXES[bridge]}.{number}"], "net_admin": net_admin}
        self.space.tell("sender", [f"veth{self._made + 1}", sender])
        made = self.container(bridge, number)
        self.wait_listed(made, "ports" if net_admin else "checked")
        return made

    def is_listed(self, container: Container, name: str) -> bool:
        return f'"{container.port}"' in self.space.sh("nft", "list", "set", "bridge", TABLE, name, ok=False)

    def wait_listed(self, container: Container, name: str) -> None:
        wait_until(lambda: self.is_listed(container, name), 10, f"{container.port} is in the set {name}")

    def remove(self, container: Container) -> None:
        self.containers.remove(container)
        self.space.ip("link", "del", container.port)
        run("ip", "netns", "del", container.space.name)
        self.space.tell("forget", container.port)

    def port_of(self, mac: str) -> str:
        """The port to which a bridge sends frames for this MAC."""
        (line,) = {
            each for each in self.space.sh("bridge", "fdb").splitlines() if mac in each and "master" in each
        }
        return line.split()[2]


@pytest.fixture(scope="module")
def started() -> Iterator[Host]:
    require_root()
    require_binary("ip", "bridge", "nsenter", "nft", "iptables")
    with three_hosts() as net:
        made = Host(net)
        made.start()
        yield made


@pytest.fixture
def host(started: Host) -> Iterator[Host]:
    yield started
    for container in list(started.containers):
        started.remove(container)


def frame(to: str, source: str, kind: int, body: bytes = b"", tags: int = 0) -> bytes:
    macs = bytes.fromhex((to + source).replace(":", ""))
    return macs + struct.pack("!HH", _VLAN, 0) * tags + struct.pack("!H", kind) + body


def packet(to: Container | str, mac: str, addr: str, tags: int = 0) -> bytes:
    """An IP packet with these sources, to a container or to the host's address on a bridge."""
    to_addr = to if isinstance(to, str) else to.addr
    header = struct.pack("!BBHIBBH4s4s", 0x45, 0, 60, 0, 64, 253, 0, *map(socket.inet_aton, (addr, to_addr)))
    total = sum(struct.unpack("!10H", header))
    checksum = struct.pack("!H", ~((total & 0xFFFF) + (total >> 16)) & 0xFFFF)
    return frame(mac_of(to_addr), mac, _IP, header[:10] + checksum + header[12:], tags)


def announcement(mac: str, announced_mac: str, addr: str, tags: int = 0) -> bytes:
    """A gratuitous ARP request."""
    sender = bytes.fromhex(announced_mac.replace(":", "")) + socket.inet_aton(addr)
    return frame(
        EVERYBODY, mac, _ARP, struct.pack("!HHBBH", 1, _IP, 6, 4, 1) + sender + bytes(6) + sender[6:], tags
    )


def arriving(sender: Container, frames: Mapping[str, bytes], *at: tuple[Space, str]) -> set[str]:
    """Sends the frames, and returns the names of those that any of these devices gets."""
    found = set()
    with ExitStack() as stack:
        out, *taps = (
            stack.enter_context(socket_in(space.name, socket.SOCK_RAW, socket.AF_PACKET))
            for space, _ in ((sender.space, ""), *at)
        )
        for tap, (_, device) in zip(taps, at, strict=True):
            tap.bind((device, _ALL_PROTOCOLS))
            tap.settimeout(0.1)
        for name, data in frames.items():
            out.sendto(data + (_MARK + name.encode()).ljust(40), ("eth0", 0))
        for tap in taps:
            with suppress(TimeoutError):
                while True:
                    found.add(tap.recv(200).partition(_MARK)[2].decode().strip())
    return found - {""}


def attempts(sender: Container, neighbour: Container) -> dict[str, bytes]:
    """Frames that are the sender's own, and all that are not."""
    gateway = sender.addr.rpartition(".")[0] + ".1"
    return {
        "own packet": packet(gateway, sender.mac, sender.addr),
        "own ARP": announcement(sender.mac, sender.mac, sender.addr),
        "own probe": announcement(sender.mac, sender.mac, "0.0.0.0"),
        "own other protocol": frame(EVERYBODY, sender.mac, _OTHER),
        "foreign packet": packet(gateway, sender.mac, FOREIGN),
        "foreign MAC": packet(gateway, mac_of(FOREIGN), sender.addr),
        "neighbour's packet": packet(gateway, sender.mac, neighbour.addr),
        "neighbour's packet with a tag": packet(gateway, sender.mac, neighbour.addr, tags=1),
        "neighbour's MAC": frame(EVERYBODY, neighbour.mac, _OTHER),
        "neighbour's MAC to the bridge": frame(LLDP, neighbour.mac, _OTHER),
        "neighbour's MAC in ARP": announcement(sender.mac, neighbour.mac, sender.addr),
        "ARP for the neighbour": announcement(sender.mac, sender.mac, neighbour.addr),
        "ARP for the neighbour, a tag": announcement(sender.mac, sender.mac, neighbour.addr, tags=1),
        "ARP for the neighbour, two tags": announcement(sender.mac, sender.mac, neighbour.addr, tags=2),
        "ARP for the gateway": announcement(sender.mac, sender.mac, gateway),
    }


OWN = {"own packet", "own ARP", "own probe", "own other protocol"}
ROUTED = {"foreign packet", "neighbour's packet"}


def accepted(host: Host, bridge: str, sender: Container, neighbour: Container) -> set[str]:
    """Which of the `attempts` reach the neighbour or the host."""
    arriving(neighbour, {"hello": frame(EVERYBODY, neighbour.mac, _OTHER)})  # the bridge learns where it is
    return arriving(sender, attempts(sender, neighbour), (neighbour.space, "eth0"), (host.space, bridge))


@pytest.mark.parametrize("bridge", PREFIXES)
def test_a_task_sends_with_its_own_addresses_only(host: Host, bridge: str) -> None:
    sender, neighbour = host.task(bridge, 11), host.task(bridge, 12)
    assert accepted(host, bridge, sender, neighbour) == OWN
    assert host.port_of(neighbour.mac) == neighbour.port


def reaches_over_ipv6(sender: Container, receiver: Container, addr: str = "") -> bool:
    """Whether a datagram to ``addr``, by default the receiver's link-local address, arrives at the receiver."""
    with (
        socket_in(sender.space.name, socket.SOCK_DGRAM, socket.AF_INET6) as out,
        socket_in(receiver.space.name, socket.SOCK_DGRAM, socket.AF_INET6) as listener,
    ):
        listener.bind(("::", 7000))
        listener.settimeout(0.5)
        out.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
        out.sendto(b"hello", (addr or f"fe80::{receiver.addr.rpartition('.')[2]}", 7000))
        with suppress(TimeoutError):
            return listener.recv(10) == b"hello"
    return False


def with_ipv6(container: Container, prefix: str = "fe80") -> Container:
    container.space.sh("sh", "-c", "echo 0 > /proc/sys/net/ipv6/conf/eth0/disable_ipv6")
    add_address(container.space.ip, f"{prefix}::{container.addr.rpartition('.')[2]}/64", "eth0")
    return container


@pytest.mark.parametrize("bridge", PREFIXES)
def test_only_the_egress_bridges_pass_no_ipv6_between_tasks(host: Host, bridge: str) -> None:
    first, second = (with_ipv6(host.task(bridge, number)) for number in (11, 12))
    assert reaches_over_ipv6(first, second) == (bridge in (BRIDGE, "docker0"))


def test_a_vlan_joins_no_routers_on_the_egress_bridge(host: Host) -> None:
    first, second = (host.task("pswgw", number, net_admin=True) for number in (11, 12))
    frames = {
        "tagged": frame(EVERYBODY, first.mac, _VLAN, struct.pack("!HH", 5, _IP)),
        "ARP": announcement(first.mac, first.mac, first.addr),
    }
    assert arriving(first, frames, (second.space, "eth0")) == {"ARP"}


def test_a_task_reaches_a_port_that_the_engine_publishes_over_ipv6_on_its_own_bridge(host: Host) -> None:
    """The admin may have created ``docker_gwbridge`` with IPv6."""
    client, server = (with_ipv6(host.task(SWARMS_BRIDGE, number), "fd00") for number in (11, 12))
    add_address(host.space.ip, "fd00::1/64", SWARMS_BRIDGE)
    host.space.ip("link", "set", SWARMS_BRIDGE, "type", "bridge", "nf_call_ip6tables", "1")
    host.space.sh("sh", "-c", "echo 1 > /proc/sys/net/ipv6/conf/all/forwarding")
    chain = "type nat hook prerouting priority -100; udp dport 7000 ip6 daddr fd00::1 dnat to fd00::12;"
    host.space.sh("nft", f"table ip6 engine {{ chain publish {{ {chain} }}; }}")
    try:
        wait_until(lambda: reaches_over_ipv6(client, server, "fd00::1"), 10, "the published port answers")
        assert not reaches_over_ipv6(client, server, "fd00::12")
    finally:
        host.space.sh("nft", "delete", "table", "ip6", "engine")


def test_a_container_with_net_admin_routes_but_takes_no_neighbours_address(host: Host) -> None:
    router, neighbour = host.task(BRIDGE, 11, net_admin=True), host.task(BRIDGE, 12)
    router.space.ip("addr", "flush", "dev", "eth0")
    router.space.ip("addr", "add", f"{neighbour.addr}/16", "dev", "eth0")
    host.space.tell("check")
    found = accepted(host, BRIDGE, router, neighbour)
    assert found >= OWN | ROUTED
    assert not any(name.startswith("ARP for") for name in found)
    assert host.port_of(neighbour.mac) == neighbour.port
    arriving(router, {"remote": frame(EVERYBODY, mac_of(REMOTE), _OTHER)})
    assert host.port_of(mac_of(REMOTE)) == VXLAN


def test_the_owners_containers_on_the_default_bridge_are_left_alone(host: Host) -> None:
    neighbour = host.task("docker0", 12)
    host.space.tell("sender", ["starting", {"is_awaited": True}])
    other = host.container("docker0", 11)
    host.wait_listed(other, "checked")  # as it may be the task
    host.space.tell("forget", "starting")
    wait_until(lambda: not host.is_listed(other, "checked"), 10, "the port is released")
    assert accepted(host, "docker0", other, neighbour) >= OWN | ROUTED | {"ARP for the neighbour"}


@pytest.mark.parametrize("bridge", ["pswgw", SWARMS_BRIDGE])
def test_a_standalone_container_on_an_egress_bridge_forges_no_address(host: Host, bridge: str) -> None:
    neighbour = host.task(bridge, 12)
    other = host.container(bridge, 11)
    host.wait_listed(other, "checked")
    assert accepted(host, bridge, other, neighbour).isdisjoint(ROUTED)


@pytest.mark.long
@pytest.mark.parametrize("bridge", [BRIDGE, "pswgw"])
def test_a_new_port_waits_for_a_daemon_that_runs(host: Host, bridge: str) -> None:
    neighbour = host.task(bridge, 12)
    late = host.container(bridge, 14, has_addr=False)
    # The host also hears the broadcasts that claim no IPv4 address.
    assert accepted(host, bridge, late, neighbour) <= {"own probe", "own other protocol"}
    assert not arriving(late, attempts(late, neighbour), (neighbour.space, "eth0"))
    assert host.port_of(neighbour.mac) == neighbour.port
    assert not arriving(late, {"remote": packet(REMOTE, late.mac, FOREIGN)}, (host.space, VXLAN))


@pytest.mark.long
def test_a_port_that_was_missed_is_added_with_its_carrier_and_goes_with_its_device(host: Host) -> None:
    """Its address is reported while it is on no bridge, and the agent says nothing of it."""
    late = host.container(BRIDGE, 31, has_addr=False)
    late.space.ip("link", "set", "eth0", "down")
    host.space.ip("link", "set", late.port, "nomaster")
    late.space.ip("addr", "add", f"{late.addr}/16", "dev", "eth0")
    host.task(BRIDGE, 32)
    assert not host.is_listed(late, "checked")
    host.space.ip("link", "set", late.port, "master", BRIDGE)
    late.space.ip("link", "set", "eth0", "up")
    host.wait_listed(late, "checked")
    host.remove(late)
    wait_until(lambda: not host.is_listed(late, "checked"), 10, "the port has left the table")


def test_the_lease_is_renewed_and_is_no_damage(host: Host) -> None:
    def left_s() -> int:
        (entry,) = json.loads(host.space.sh("nft", "-j", "list", "set", "bridge", TABLE, LEASE))["nftables"][1:]
        return int(entry["set"]["elem"][0]["elem"]["expires"])

    host.space.tell("check")
    wait_until(lambda: left_s() < LEASE_S - 3, 20, "the lease ages")
    wait_until(lambda: left_s() >= LEASE_S - 2, 20, "the lease is renewed")
    assert TABLE not in str(host.space.tell("check"))


@pytest.mark.long
@pytest.mark.parametrize(("bridge", "ending"), [(BRIDGE, signal.SIGKILL), ("pswgw", None)])
def test_without_the_daemon_ports_stay_checked_and_new_ones_work(
    host: Host, bridge: str, ending: int | None
) -> None:
    """As under a release that does not know the table, or when the engine restarts a container."""
    sender, neighbour, router = host.task(bridge, 11), host.task(bridge, 12), host.task(bridge, 13, net_admin=True)
    ended = host.task(bridge, 14)
    host.space.stop(ending)
    try:
        host.space.ip("link", "del", ended.port)
        late = host.container(bridge, 14)
        if ending == signal.SIGKILL:
            wait_until(lambda: accepted(host, bridge, late, neighbour) >= OWN, 2 * LEASE_S, "the lease expires")
        assert accepted(host, bridge, late, neighbour) >= OWN
        assert accepted(host, bridge, sender, neighbour) == OWN
    finally:
        host.containers.remove(ended)
        run("ip", "netns", "del", ended.space.name)
        host.start()
    host.wait_listed(late, "checked")
    assert accepted(host, bridge, late, neighbour) == accepted(host, bridge, sender, neighbour) == OWN
    assert accepted(host, bridge, router, neighbour) >= ROUTED, "before the agent has said what it is"


@pytest.mark.long
def test_containers_from_before_the_table_are_checked_once_the_agent_knows_them(host: Host) -> None:
    host.space.stop()
    host.space.sh("nft", "delete", "table", "bridge", TABLE)
    sender, neighbour = host.container(BRIDGE, 11), host.container(BRIDGE, 12)
    host.start()
    assert accepted(host, BRIDGE, sender, neighbour) >= OWN | ROUTED, "it may be a router"
    host.space.tell("sender", [sender.port, {"addrs": [sender.addr]}])
    host.wait_listed(sender, "checked")
    assert accepted(host, BRIDGE, sender, neighbour) == OWN


def test_the_next_container_with_an_address_can_use_it(host: Host) -> None:
    neighbour = host.task("pswgw", 12)
    host.remove(host.task("pswgw", 11))
    host.space.ip("neigh", "replace", "172.18.0.11", "lladdr", mac_of(FOREIGN), "dev", "pswgw", "nud", "reachable")
    router = host.task("pswgw", 11, net_admin=True)
    wait_until(lambda: mac_of(FOREIGN) not in host.space.ip("neigh"), 5, "the host forgets the earlier MAC")
    assert accepted(host, "pswgw", router, neighbour) >= OWN


@pytest.mark.parametrize("damage", ["flush ruleset", f"flush set bridge {TABLE} checked"])
def test_the_table_is_repaired(host: Host, damage: str) -> None:
    sender, neighbour = host.task(BRIDGE, 11), host.task(BRIDGE, 12)
    host.space.sh("nft", damage)
    host.wait_listed(sender, "checked")
    assert accepted(host, BRIDGE, sender, neighbour) == OWN


def test_ports_work_again_on_a_bridge_that_the_overlay_has_replaced(host: Host) -> None:
    sender, neighbour = host.task(BRIDGE, 11), host.task(BRIDGE, 12)
    host.space.tell("update", state({sender.addr: "n1", neighbour.addr: "n1", REMOTE: "n2"}))
    host.space.tell("reconcile")
    host.space.ip("link", "del", BRIDGE)
    wait_until(lambda: host.space.ip("link").count(f"master {BRIDGE}") == 3, 10, "the ports are put back")
    host.space.ip("link", "set", BRIDGE, "address", mac_of("10.50.0.1"))
    host.space.tell("reconcile")
    assert accepted(host, BRIDGE, sender, neighbour) == OWN


def test_a_subnet_is_free_for_others_once_its_bridge_is_gone(host: Host) -> None:
    def is_reserved() -> bool:
        return "10.60.0.0/24" in host.space.sh("nft", "list", "set", "bridge", TABLE, "subnets")

    host.space.ip("link", "add", "pswb5000", "type", "bridge")
    host.space.ip("addr", "add", "10.60.0.1/24", "dev", "pswb5000")
    wait_until(is_reserved, 10, "the subnet is reserved")
    host.space.ip("link", "del", "pswb5000")
    wait_until(lambda: not is_reserved(), 10, "the subnet is free")


@pytest.mark.long
def test_a_host_that_cannot_load_the_table_runs_tasks_and_says_so(host: Host) -> None:
    def complaints(overlay: OverlayHost) -> list[str]:
        return [found["Text"] for found in overlay.tell("check").get("Findings", ())]

    host.space.stop()
    host.space.sh("nft", "delete", "table", "bridge", TABLE)
    # The kernel refuses every change to a table that another process owns.
    with entered(f"/run/netns/{host.space.name}"):
        owner = Nft()
    with owner:
        owner.run(f"add table bridge {TABLE} {{ flags owner ; }}")
        host.start()
        sender, neighbour = host.container(BRIDGE, 11), host.container(BRIDGE, 12)
        assert accepted(host, BRIDGE, sender, neighbour) >= OWN
        assert any("CONFIG_NF_TABLES_BRIDGE" in text for text in complaints(host.space))
        wait_until(lambda: not host.space.tell("can filter"), 10, "the node says that it cannot isolate networks")
    assert not any("CONFIG_NF_TABLES_BRIDGE" in text for text in complaints(host.space))
    assert host.space.tell("can filter")
    assert accepted(host, BRIDGE, sender, neighbour) == OWN
