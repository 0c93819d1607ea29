"""``pyswarm network capture``: shows the frames of one network between this host and others, with names in place
of addresses.

A raw socket listens on the device that carries the traffic between hosts, or on all devices if the daemon names
none. Its BPF filter passes only VXLAN frames with the network's VNI and, if the network is routed without
encapsulation, the packets within its subnet. An encrypted network is read on its tunnel device instead. scapy
decodes the frames. It is imported only when it is needed, as it is an optional dependency and takes half a second
to load.
"""

import contextlib
import os
import signal
import socket
import struct
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from ctypes import addressof, create_string_buffer
from datetime import datetime
from ipaddress import ip_network
from typing import Any
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.network.packetfilter import ETHERNET_BYTES, EVERYTHING, MAX_FRAME_BYTES, bpf
from pyswarm.cli.parsing.base import ParsedType, command, pass_client
from pyswarm.cli.parsing.spellings import duration_type, parse_timeout_ns
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import emit
from pyswarm.cli.shared.units import parse_uint
from pyswarm.common.command_lines import command_line, option

_ETH_P_ALL = 3
_SO_ATTACH_FILTER = 26
_SO_TIMESTAMPNS = 35
_TIMESPEC = struct.Struct("ll")
_SOL_PACKET, _PACKET_STATISTICS = 263, 6
_ARPHRD_NONE = 0xFFFE
_BUFFER_BYTES = 8 << 20
#: The longest single wait for a frame, as a socket's timeout cannot exceed some weeks.
_LONGEST_WAIT_S = 3600.0
#: The least time between two reads of the names. They are read again when a frame has an unknown address.
_NAMES_REFRESH_S = 2.0
_PIP = command_line("", sys.executable, option("-m", "pip"))
#: The directory in which install.sh makes a new environment at each upgrade, without what pip has added by hand.
_INSTALLER_HOME = "/opt/pyswarm/"


def _count(text: str) -> int:
    if not (number := parse_uint(text)):
        raise ValueError("it must be 1 or more")
    return number


def _seconds(text: str) -> float:
    """Parses a positive duration such as ``10``, ``0.5`` or ``10s`` into seconds. Raises ValueError."""
    with contextlib.suppress(ValueError):
        if (found := parse_timeout_ns(text)) > 0:
            return found / 10**9
    raise ValueError("expected a number of seconds above 0, such as 10 or 0.5")


@command(
    "capture",
    "pyswarm network capture app --count 20\npyswarm network capture app --timeout 10 -w app.pcap",
    help="Capture a network's packets between this host and others, labelled with their times and the "
    "names of tasks and hosts. Needs root. Stop it with Ctrl-C.",
)
@click.argument("network", metavar="NETWORK")
@click.option("-c", "--count", type=ParsedType("number", _count), help="Exit after this many packets")
@click.option("--timeout", "timeout_s", type=duration_type(_seconds), help="Exit after this time")
@click.option(
    "-w", "--write", "path", metavar="FILE", help="Write the packets to a pcap file instead of showing them"
)
@pass_client
def capture(client: Client, network: str, count: int | None, timeout_s: float | None, path: str | None) -> None:
    """Capture on this host."""
    if client.host.endpoint.is_remote:
        raise CliError(
            f"frames are captured on the host itself: log in to {client.host}, and run the command there"
        )
    if os.geteuid() != 0:
        raise CliError("capturing frames needs root: run the command as root")
    _require_scapy()
    names = NetworkNames(client, network)
    if names.encrypted and not names.here:
        raise CliError(
            f"no container of this host is on the encrypted network {names.name}: capture on a host that has one"
        )
    started = time.monotonic()
    taking = contextlib.nullcontext(names.show) if path is None else _pcap(path)
    with _open_capture_socket(names) as sock, taking as take:
        where = names.device or "any device"
        _say(f"listening on {where} for VNI {names.vni} ({names.name}), end with Ctrl-C")
        if not names.here:
            _say(f"no container of this host is on {names.name}, so there are no frames yet")
        seen = total = 0
        is_ethernet = _has_ethernet_headers(sock)
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        with contextlib.suppress(KeyboardInterrupt):
            for at_ns, frame in frames(sock, None if timeout_s is None else started + timeout_s):
                if take(frame if is_ethernet else _in_ethernet(frame), at_ns):
                    seen += 1
                    total += len(frame)
                if seen == count:
                    break
        lost = struct.unpack("II", sock.getsockopt(_SOL_PACKET, _PACKET_STATISTICS, 8))[1]
    dropped = f", {lost} lost because they came too fast" if lost else ""
    _say(f"{seen} frames, {total} bytes in {time.monotonic() - started:.1f} s{dropped}")


def _say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def _require_scapy() -> None:
    try:
        import scapy  # noqa: F401
    except ImportError as exc:
        remedy = f"{_PIP} install scapy"
        if sys.prefix.startswith(_INSTALLER_HOME):
            remedy = "run 'deploy/install.sh --upgrade --capture' in a clone of this release of pyswarm"
        raise CliError(f"decoding frames needs scapy, which is not installed here: {remedy}") from exc


@contextlib.contextmanager
def _pcap(path: str) -> Iterator[Callable[[bytes, int], bool]]:
    """Creates a pcap file, and yields a function that appends a frame with its time in nanoseconds. Each frame is
    flushed at once.
    """
    from scapy.utils import RawPcapWriter

    def write(frame: bytes, at_ns: int) -> bool:
        writer.write_packet(frame, at_ns // 10**9, at_ns % 10**9 // 1000, len(frame), len(frame))
        return True

    try:
        with RawPcapWriter(path, linktype=1, sync=True) as writer:
            writer.write_header(None)
            yield write
    except OSError as exc:
        raise CliError(f"cannot write {path}: {exc.strerror}") from exc


def _open_capture_socket(names: "NetworkNames") -> socket.socket:
    """Returns a raw socket that receives the network's frames. The socket receives nothing before its filter is
    attached.
    """
    try:
        sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
        sock.bind((names.device, 0))
        link_bytes = ETHERNET_BYTES if _has_ethernet_headers(sock) else 0
        code = EVERYTHING if names.encrypted else bpf(names.port, names.vni, names.routed_subnet, link_bytes)
        buffer = create_string_buffer(b"".join(struct.pack("HBBI", *instruction) for instruction in code))
        sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, struct.pack("HL", len(code), addressof(buffer)))
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
        sock.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
        sock.bind((names.device, _ETH_P_ALL))
    except OSError as exc:
        raise CliError(f"cannot listen on {names.device or 'the devices of this host'}: {exc.strerror}") from exc
    return sock


def _has_ethernet_headers(sock: socket.socket) -> bool:
    """Returns whether the packets of the socket's device have Ethernet headers. Those of a VPN's device often have
    none.
    """
    return bool(sock.getsockname()[3] != _ARPHRD_NONE)


def _in_ethernet(packet: bytes) -> bytes:
    """Puts an IP packet into an Ethernet frame whose MAC addresses are zero, so that all captured packets can be
    decoded and saved as Ethernet.
    """
    return bytes(12) + (b"\x86\xdd" if packet[0] >> 4 == 6 else b"\x08\x00") + packet


def frames(sock: socket.socket, until: float | None) -> Iterator[tuple[int, bytes]]:
    """Yields the time in nanoseconds and the content of each frame that the socket receives. Stops at the
    monotonic time ``until``, or never if that is None.
    """
    latest_ns = 0
    while until is None or time.monotonic() < until:
        sock.settimeout(None if until is None else min(max(0.001, until - time.monotonic()), _LONGEST_WAIT_S))
        try:
            frame, ancillary, _, _ = sock.recvmsg(MAX_FRAME_BYTES, socket.CMSG_SPACE(_TIMESPEC.size))
        except TimeoutError:
            continue
        except OSError as exc:
            raise CliError(f"cannot listen any more: {exc.strerror}") from exc
        # Processors that handle frames at the same time may deliver them slightly out of order.
        latest_ns = max(latest_ns, seen_at_ns(ancillary))
        yield latest_ns, frame


def seen_at_ns(ancillary: Iterable[tuple[int, int, bytes]]) -> int:
    """Returns when the kernel received a frame, in nanoseconds since 1970, from the ancillary data of ``recvmsg``.
    Returns the present time if the data has no timestamp.
    """
    for level, kind, data in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, _SO_TIMESTAMPNS) and len(data) >= _TIMESPEC.size:
            seconds, nanoseconds = _TIMESPEC.unpack_from(data)
            return int(seconds * 10**9 + nanoseconds)
    return time.time_ns()


class NetworkNames:
    """Holds one network's settings and the names of its addresses and hosts, as this host's daemon reports them,
    and prints frames with these names.
    """

    def __init__(self, client: Client, network: str) -> None:
        self._client = client
        self._ref = network
        self._read_at = 0.0
        self._read()

    def _read(self) -> None:
        self._read_at = time.monotonic()
        found = self._client.get(f"/pyswarm/networks/{quote(self._ref, safe='')}/map")
        self.name, self.vni = str(found["Name"]), int(found["VNI"])
        self.device, self.port = str(found.get("Device", "")), int(found["Port"])
        self.here = bool(found.get("Here"))
        self.encrypted = found.get("Transport") == "encrypted"
        self.routed_subnet = ip_network(found["Subnet"]) if found.get("Transport") == "routed" else None
        self._hosts: dict[str, str] = found.get("Hosts", {})
        entries = found.get("Entries", ())
        self._by_addr = {entry["Addr"]: entry["Name"] for entry in entries if "Addr" in entry}
        self._by_mac = {entry["MAC"]: entry["Name"] for entry in entries if "MAC" in entry}
        self._host_of = {
            entry[key]: entry["Node"]
            for entry in entries
            for key in ("Addr", "MAC")
            if {key, "Node"} <= set(entry)
        }

    def show(self, frame: bytes, at_ns: int) -> bool:
        """Prints a line that describes a frame, and returns True. Returns False without printing if the frame
        cannot be decoded or belongs to another network.
        """
        decoded = decode(frame, None if self.encrypted else self.port)
        if decoded is not None and decoded.get("from") in self._by_addr:
            decoded = decode(frame, None)  # a routed container's own packet to that port
        if decoded is None or decoded.get("vni", self.vni) != self.vni:
            return False
        unknown = not all(
            decoded[side] in self._by_addr or decoded[f"{side}_mac"] in self._by_mac for side in ("src", "dst")
        )
        if unknown and time.monotonic() - self._read_at > _NAMES_REFRESH_S:
            with contextlib.suppress(CliError):  # without the daemon, the known names are still used
                self._read()
        for end, side in (("from", "src"), ("to", "dst")):
            decoded.setdefault(
                end, self._host_of.get(decoded[side]) or self._host_of.get(decoded[f"{side}_mac"], "?")
            )
        emit(describe(decoded, self._hosts, self._by_addr, self._by_mac, at_ns))
        sys.stdout.flush()
        return True


def decode(frame: bytes, port: int | None) -> dict[str, Any] | None:
    """Decodes a frame into its addresses, its ports and a summary. For VXLAN to ``port``, these are of the inner
    frame, and the VNI and the hosts' addresses are added. Returns None for a frame that cannot be decoded, as a
    container may send anything.
    """
    try:
        return _decoded(frame, port)
    except (struct.error, ValueError, LookupError, TypeError, AttributeError):
        return None


def _decoded(frame: bytes, port: int | None) -> dict[str, Any] | None:
    from scapy.layers.inet import ICMP, IP, TCP, UDP
    from scapy.layers.inet6 import IPv6
    from scapy.layers.l2 import ARP, Ether
    from scapy.layers.vxlan import VXLAN

    inner = Ether(frame)
    tunnel: dict[str, Any] = {}
    around = inner.payload  # the outer packet, as scapy also finds those inside
    if isinstance(around, IP | IPv6) and UDP in around and around[UDP].dport == port:
        # Decoded explicitly, as scapy knows VXLAN by its usual ports, and ours may be another.
        vxlan = VXLAN(bytes(around[UDP].payload))
        tunnel = {"vni": int(vxlan.vni), "from": str(around.src), "to": str(around.dst)}
        if (inner := vxlan.getlayer(Ether)) is None:
            return None
    found = {
        **tunnel,
        "src_mac": str(inner.src),
        "dst_mac": str(inner.dst),
        "src": "",
        "dst": "",
        "sport": 0,
        "dport": 0,
    }
    packet = inner.getlayer(IP) or inner.getlayer(IPv6)
    if ARP in inner:
        arp = inner[ARP]
        found |= {
            "src": str(arp.psrc),
            "dst": str(arp.pdst),
            "what": "ARP request" if arp.op == 1 else "ARP reply",
        }
    elif packet is None:
        found["what"] = inner.payload.summary()
    else:
        found |= {"src": str(packet.src), "dst": str(packet.dst)}
        if TCP in packet:
            tcp = packet[TCP]
            size = packet.len - packet.ihl * 4 - tcp.dataofs * 4 if IP in inner else len(tcp.payload)
            what = f"TCP {tcp.flags}, {max(0, size)} bytes"
            found |= {"sport": tcp.sport, "dport": tcp.dport, "what": what}
        elif UDP in packet:
            udp = packet[UDP]
            found |= {"sport": udp.sport, "dport": udp.dport, "what": f"UDP, {max(0, udp.len - 8)} bytes"}
        elif ICMP in packet:
            found["what"] = f"ICMP {packet[ICMP].sprintf('%ICMP.type%')}"
        else:
            found["what"] = packet.summary()
    return found


def describe(
    decoded: dict[str, Any], hosts: dict[str, str], by_addr: dict[str, str], by_mac: dict[str, str], at_ns: int
) -> str:
    """Returns the output line for a decoded frame, with names in place of known addresses: ``TIME HOST > HOST
    TASK:PORT > TASK:PORT  WHAT``.
    """

    def end(side: str, port: str) -> str:
        addr, mac = decoded[side], decoded[f"{side}_mac"]
        name = by_addr.get(addr) or by_mac.get(mac) or addr or mac
        return f"{name}:{decoded[port]}" if decoded[port] else str(name)

    clock = f"{datetime.fromtimestamp(at_ns // 10**9):%H:%M:%S}.{at_ns % 10**9 // 1000:06d}"
    between = f"{hosts.get(decoded['from'], decoded['from'])} > {hosts.get(decoded['to'], decoded['to'])}"
    return f"{clock} {between}  {end('src', 'sport')} > {end('dst', 'dport')}  {decoded['what']}"
