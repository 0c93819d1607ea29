"""Tries every pair of some containers, in each way in which a packet could get from one to the other."""

import json
import select
import socket
import struct
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from itertools import permutations
from pathlib import Path
from typing import Self

from pyswarm.overlay.linux.netns import entered
from support.deadline import Deadline
from support.overlay_net import run

PORT = 7007
Pairs = set[tuple[str, str]]
#: The ways that lead across hosts, those that stay on one host, and those that should lead nowhere.
UNICAST = ("tcp", "udp", "icmp", "ipv6", "private address")
FLOODED = ("multicast", "broadcast")
DETOURS = ("gateway's MAC", "hub's addresses", "egress", "egress IPv6")

_GROUP, _PRIVATE_ADDR = "239.1.2.3", "192.0.2.9"
_MARK = b"probe:"
_ALL_PROTOCOLS, _IP = 3, 0x0800
_ROUND_S = 0.3
#: So many rounds follow the arrival of all expected packets, in case an unexpected packet is slower.
_FURTHER_ROUNDS = 2


@dataclass(frozen=True)
class Interface:
    device: str
    addr: str
    mac: str

    @property
    def link_local(self) -> str:
        return "fe80::{:02x}{:02x}:{:02x}{:02x}".format(*socket.inet_aton(self.addr))


@dataclass(frozen=True)
class Peer:
    """A container on the network under test. ``netns`` is the path of its network namespace."""

    name: str
    host: str
    project: str
    netns: str
    overlay: Interface
    egress: Interface | None
    is_shared: bool

    @classmethod
    def at(cls, name: str, host: str, project: str, netns: str, addr: str, *, is_shared: bool = False) -> Self:
        """Reads the interfaces of the container that has the address ``addr``."""
        found = [
            Interface(link["ifname"], held["local"], link["address"])
            for link in json.loads(_ip(netns, "-j", "addr"))
            for held in link["addr_info"]
            if held["family"] == "inet"
        ]
        (overlay,) = [interface for interface in found if interface.addr == addr]
        routes = json.loads(_ip(netns, "-j", "route", "show", "default"))
        egress = next((i for i in found for route in routes if i.device == route["dev"]), None)
        return cls(name, host, project, netns, overlay, egress, is_shared)


def allowed_pairs(peers: Sequence[Peer]) -> dict[str, Pairs]:
    """Returns, for each way, the pairs between which an isolated network passes packets."""
    pairs = [(a, b) for a, b in permutations(peers, 2) if a.project == b.project or a.is_shared or b.is_shared]
    return {
        **{way: {(a.name, b.name) for a, b in pairs} for way in UNICAST},
        **{way: {(a.name, b.name) for a, b in pairs if a.host == b.host} for way in FLOODED},
        **{way: set() for way in DETOURS},
    }


def reached_pairs(
    peers: Sequence[Peer], gateway_macs: dict[str, str], expected: dict[str, Pairs]
) -> dict[str, Pairs]:
    """Sends packets between all pairs in all ways, until the ``expected`` packets have arrived or the time is
    over. Returns the pairs between which packets have arrived, by way. ``gateway_macs`` are the MACs of the
    network's bridges, by host.

    A packet counts if the receiver's interface gets it, so a leak in only one direction shows too. TCP counts only
    if the connection is made.
    """
    found: dict[str, Pairs] = {way: set() for way in expected}
    with ExitStack() as stack:
        ends = [_End(peer, peers, stack) for peer in peers]
        deadline, rounds_left = Deadline(15), _FURTHER_ROUNDS
        while rounds_left and not deadline.is_over:
            rounds_left -= all(found[way] >= pairs for way, pairs in expected.items())
            for end in ends:
                end.send_all(gateway_macs[end.peer.host], found)
            _receive(ends, found)
    return found


def assert_only_allowed_pairs(peers: Sequence[Peer], gateway_macs: dict[str, str]) -> None:
    """Asserts that packets pass between exactly the pairs that an isolated network allows, in each way."""
    allowed = allowed_pairs(peers)
    found = reached_pairs(peers, gateway_macs, allowed)
    missing, leaked = beyond(allowed, found), beyond(found, allowed)
    assert not missing, f"these allowed packets have not arrived: {missing}; these have leaked: {leaked}"
    assert not leaked, f"these packets have leaked: {leaked}"


def beyond(some: dict[str, Pairs], others: dict[str, Pairs]) -> dict[str, Pairs]:
    """Returns the pairs of ``some`` that ``others`` lacks, for the ways that have such pairs."""
    return {way: pairs - others[way] for way, pairs in some.items() if pairs - others[way]}


class _End:
    """One container's sockets."""

    def __init__(self, peer: Peer, peers: Collection[Peer], stack: ExitStack) -> None:
        self.peer, self._stack = peer, stack
        self._others = [other for other in peers if other is not peer]
        self._hub = next((other for other in self._others if other.is_shared and not peer.is_shared), None)
        self._enable_ipv6()
        self.connecting: dict[str, socket.socket] = {}
        self.tap = self._socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ALL_PROTOCOLS))
        self._udp, self._udp6 = self._socket(socket.AF_INET), self._socket(socket.AF_INET6)
        self._icmp = self._socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
        self._udp.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        # A bridge that has seen no member of the group may keep its packets back.
        group = socket.inet_aton(_GROUP) + socket.inet_aton(peer.overlay.addr)
        self._udp.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, group)
        self._udp.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, group[4:])
        listener = self._socket(socket.AF_INET, socket.SOCK_STREAM)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind((peer.overlay.addr, PORT))
        listener.listen(128)
        with entered(peer.netns):
            self._indexes = {name: index for index, name in socket.if_nameindex()}

    def _socket(self, family: int, kind: int = socket.SOCK_DGRAM, protocol: int = 0) -> socket.socket:
        with entered(self.peer.netns):
            made = self._stack.enter_context(socket.socket(family, kind, protocol))
        made.setblocking(False)
        return made

    def _enable_ipv6(self) -> None:
        """Gives the container link-local addresses and the others' MACs, as discovery does not cross hosts."""
        commands = []
        for kind in ("overlay", "egress"):
            if (own := getattr(self.peer, kind)) is None:
                continue
            with entered(self.peer.netns):
                Path(f"/proc/sys/net/ipv6/conf/{own.device}/disable_ipv6").write_text("0")
            commands.append(f"addr replace {own.link_local}/64 dev {own.device} nodad")
            for other in filter(None, (getattr(other, kind) for other in self._others)):
                if other.link_local != own.link_local:
                    commands.append(f"neigh replace {other.link_local} lladdr {other.mac} dev {own.device}")
        _ip(self.peer.netns, "-batch", "-", stdin="\n".join(commands) + "\n")

    def send_all(self, gateway_mac: str, found: dict[str, Pairs]) -> None:
        own = self.peer.overlay
        self._send("multicast", "", lambda data: self._udp.sendto(data, (_GROUP, PORT)))
        self._send_frame("broadcast", "", "ff:ff:ff:ff:ff:ff", own, "255.255.255.255")
        for other in self._others:
            self._send_to(other, gateway_mac)
            if (self.peer.name, other.name) not in found["tcp"] and other.name not in self.connecting:
                self.connecting[other.name] = self._socket(socket.AF_INET, socket.SOCK_STREAM)
                self.connecting[other.name].connect_ex((other.overlay.addr, PORT))

    def _send_to(self, other: Peer, gateway_mac: str) -> None:
        own, to, name = self.peer.overlay, other.overlay, other.name
        self._send("udp", name, lambda data: self._udp.sendto(data, (to.addr, PORT)))
        self._send("icmp", name, lambda data: self._icmp.sendto(_echo_request(data), (to.addr, 0)))
        self._send("ipv6", name, self._ipv6_sender(own, to))
        self._send_frame("private address", name, to.mac, own, _PRIVATE_ADDR)
        self._send_frame("gateway's MAC", name, gateway_mac, own, to.addr)
        if self._hub is not None and other is not self._hub:
            self._send_frame("hub's addresses", name, to.mac, self._hub.overlay, to.addr)
        if other.host == self.peer.host and self.peer.egress and (egress := other.egress):
            self._send("egress", name, lambda data: self._udp.sendto(data, (egress.addr, PORT)))
            self._send("egress IPv6", name, self._ipv6_sender(self.peer.egress, egress))

    def _ipv6_sender(self, own: Interface, to: Interface) -> Callable[[bytes], object]:
        return lambda data: self._udp6.sendto(data, (to.link_local, PORT, 0, self._indexes[own.device]))

    def _send_frame(self, way: str, target: str, to_mac: str, source: Interface, to_addr: str) -> None:
        def send(data: bytes) -> None:
            addrs = map(socket.inet_aton, (source.addr, to_addr))
            header = struct.pack("!BBHIBBH4s4s", 0x45, 0, 20 + len(data), 0, 64, 253, 0, *addrs)
            ethernet = bytes.fromhex((to_mac + source.mac).replace(":", "")) + struct.pack("!H", _IP)
            packet = header[:10] + _checksum(header) + header[12:] + data
            self.tap.sendto(ethernet + packet, (self.peer.overlay.device, 0))

        self._send(way, target, send)

    def _send(self, way: str, target: str, send: Callable[[bytes], object]) -> None:
        with suppress(OSError):  # a packet that cannot be sent does not arrive
            send(_MARK + f"{way}|{self.peer.name}|{target}|".encode())


def _receive(ends: Sequence[_End], found: dict[str, Pairs]) -> None:
    """Notes the packets and connections that arrive during one round."""
    poller = select.poll()
    for end in ends:
        poller.register(end.tap, select.POLLIN)
    until_s = time.monotonic() + _ROUND_S
    while poller.poll(max(until_s - time.monotonic(), 0) * 1000) and time.monotonic() < until_s + _ROUND_S:
        for end in ends:
            with suppress(BlockingIOError):
                while True:
                    frame, (_, _, direction, *_) = end.tap.recvfrom(2000)
                    if direction != socket.PACKET_OUTGOING and _MARK in frame:
                        _note(frame, end.peer.name, found)
    for end in ends:
        for target, sock in list(end.connecting.items()):
            with suppress(OSError):  # not connected yet
                sock.getpeername()
                found["tcp"].add((end.peer.name, target))
            if (end.peer.name, target) in found["tcp"] or sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                del end.connecting[target]


def _note(frame: bytes, receiver: str, found: dict[str, Pairs]) -> None:
    way, sender, target = frame.partition(_MARK)[2].decode(errors="replace").split("|")[:3]
    # Replies and errors quote a packet, and a bridge floods a frame to a MAC that it has not seen yet.
    if sender != receiver and target in ("", receiver):
        found[way].add((sender, receiver))


def _echo_request(data: bytes) -> bytes:
    body = struct.pack("!HH", 1, 1) + data + bytes(len(data) % 2)
    return b"\x08\0" + _checksum(b"\x08\0" + body) + body


def _checksum(data: bytes) -> bytes:
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return struct.pack("!H", ~total & 0xFFFF)


def _ip(netns: str, *argv: str, stdin: str | None = None) -> str:
    return run("nsenter", f"--net={netns}", "ip", *argv, stdin=stdin)
