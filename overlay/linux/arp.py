"""Sends ARP: requests to containers on other hosts, each to the one MAC that the container is expected to have,
announcements to this host's containers, and probes for this host's own address. Blocking.

A container may drop ICMP, but its kernel still answers ARP. The sender's IP address in requests and probes is
0.0.0.0 (RFC 5227), so that no neighbour table anywhere changes. The requests go into the network's bridge, like
frames of this host's containers, and the answers are read where they leave the tunnel. The container whose MAC was
used as sender gets the answers too, and ignores them.
"""

import ctypes
import select
import socket
import struct
import time
from collections.abc import Collection, Iterator, Mapping, Sequence

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.types.network import ArpRequest

ETH_P_ALL, _ETH_P_ARP = 0x0003, 0x0806
_SO_ATTACH_FILTER, _SO_RCVBUFFORCE, _SOL_PACKET, _PACKET_IGNORE_OUTGOING = 26, 33, 263, 23
_REQUEST, _REPLY = 1, 2
#: Ethernet's header, ARP's header for Ethernet and IPv4, then MAC and address of the sender and of the target.
_FRAME = struct.Struct("!6s6sHHHBBH6s4s6s4s")
_NOBODY = bytes(4)
_BROADCAST = "ff:ff:ff:ff:ff:ff"
_CONFLICT_WAIT_S = 0.3
_TRIES = 3
#: How many requests are sent before answers are read. The kernel queues only a few hundred.
_AT_ONCE = 64
_BUFFER_BYTES = 4 << 20

#: The socket's BPF filter, without which it would get every packet of the host. It accepts a frame that is ARP
#: (halfword at 12), a reply (at 20) and for 0.0.0.0 (word at 38).
_FILTER = (
    (0x28, 0, 0, 12),
    (0x15, 0, 5, _ETH_P_ARP),
    (0x28, 0, 0, 20),
    (0x15, 0, 3, _REPLY),
    (0x20, 0, 0, 38),
    (0x15, 0, 1, 0),
    (0x06, 0, 0, 0xFFFF),
    (0x06, 0, 0, 0),
)


def request(question: ArpRequest) -> bytes:
    """Returns the Ethernet frame of an ARP request, with 0.0.0.0 as the sender's IP address."""
    asker, mac = _mac(question.asker), _mac(question.mac)
    head = (mac, asker, _ETH_P_ARP, 1, 0x0800, 6, 4, _REQUEST)
    return _FRAME.pack(*head, asker, _NOBODY, bytes(6), socket.inet_aton(question.addr))


def read_reply(frame: bytes) -> tuple[str, str] | None:
    """Parses an ARP reply, and returns its sender's IP address and MAC. Returns None unless the frame is a reply
    to 0.0.0.0, the address from which this module asks.
    """
    if len(frame) < _FRAME.size:
        return None
    *_, kind, _, _, _, _, operation, mac, addr, _, asker = _FRAME.unpack_from(frame)
    if (kind, operation, asker) != (_ETH_P_ARP, _REPLY, _NOBODY):
        return None
    return socket.inet_ntoa(addr), mac.hex(":")


def ask(questions: Collection[ArpRequest], timeout_s: float) -> set[ArpRequest]:
    """Sends all ARP requests at once, each up to three times within ``timeout_s``, and returns the requests that
    were answered.

    A request that cannot be sent stays unanswered. Raises OverlayError if the packet socket cannot be opened or
    read.
    """
    waiting = {(q.port, q.addr, q.mac): q for q in questions}
    if not waiting:
        return set()
    answered: set[ArpRequest] = set()
    try:
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL)) as sock:
            narrow(sock, _FILTER)
            for _ in range(_TRIES):
                until = time.monotonic() + timeout_s / _TRIES
                left = list(waiting.values())
                for start in range(0, len(left), _AT_ONCE):
                    for question in left[start : start + _AT_ONCE]:
                        _send(sock, question)
                    answered.update(_answers(sock, waiting, 0.0))
                while waiting and (left_s := until - time.monotonic()) > 0:
                    answered.update(_answers(sock, waiting, left_s))
                if not waiting:
                    break
    except OSError as exc:
        raise OverlayError(f"cannot ask containers of other hosts: {exc.strerror or exc}") from exc
    return answered


class Announcer:
    """Sends gratuitous ARP requests from a bridge to its containers, to announce the new MAC of an address.

    Containers that know the address take the new MAC, and the other containers ignore the request. The socket
    stays open, as closing it waits some 10 ms for the kernel.
    """

    def __init__(self) -> None:
        self._socket: socket.socket | None = None

    def announce(self, bridge: str, macs: Mapping[str, str]) -> None:
        """Broadcasts a gratuitous ARP request on ``bridge`` for each address in ``macs`` (address -> MAC). Raises
        OverlayError.
        """
        try:
            for addr, mac in macs.items():
                self._socket = self._socket or socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
                held = socket.inet_aton(addr)
                head = (_mac(_BROADCAST), _mac(mac), _ETH_P_ARP, 1, 0x0800, 6, 4, _REQUEST)
                self._socket.sendto(_FRAME.pack(*head, _mac(mac), held, bytes(6), held), (bridge, _ETH_P_ARP))
        except OSError as exc:
            raise OverlayError(f"cannot announce addresses on {bridge}: {exc.strerror or exc}") from exc

    def close(self) -> None:
        """Closes the socket."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None


def rival_mac(addr: str) -> str:
    """Probes for an address conflict (RFC 5227), and returns the MAC of another machine that answers for this
    host's IPv4 address. Returns an empty string if none answers, or if no probe can be sent.

    The host's own interfaces do not count. Nor does a MAC that the host knows for another address, as the routers
    of some clouds answer every request.
    """
    try:
        with rtnetlink.RouteSocket() as route:
            index = next((at for at, held, _ in route.held_addresses(socket.AF_INET) if held == addr), 0)
            macs = {at: route.mac(at) for at, _ in socket.if_nameindex()}
            known = [attrs.get(rtnetlink.NDA_LLADDR, b"") for _, _, attrs in route.neighbours(index)]
        if len(own := macs.get(index, b"")) != len(_mac(_BROADCAST)) or not any(own):
            return ""
        harmless_macs = {mac.hex(":") for mac in (*macs.values(), *known)}
        device = socket.if_indextoname(index)
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sock:
            narrow(sock, _FILTER)
            sock.bind((device, _ETH_P_ARP))
            sock.send(request(ArpRequest(device, device, own.hex(":"), _BROADCAST, addr)))
            until = time.monotonic() + _CONFLICT_WAIT_S
            while (left_s := until - time.monotonic()) > 0:
                sock.settimeout(left_s)
                sender = read_reply(sock.recv(256))
                if sender is not None and sender[0] == addr and sender[1] not in harmless_macs:
                    return sender[1]
    except (OSError, OverlayError):
        return ""  # mostly the timeout
    return ""


def narrow(sock: socket.socket, instructions: Sequence[tuple[int, int, int, int]]) -> None:
    """Attaches a BPF filter to a packet socket, makes the socket ignore outgoing packets, enlarges its buffer and
    makes it non-blocking. Packets that arrived earlier may still be queued.
    """
    code = b"".join(struct.pack("=HBBI", *instruction) for instruction in instructions)
    buffer = ctypes.create_string_buffer(code, len(code))
    program = struct.pack("@HP", len(instructions), ctypes.addressof(buffer))
    sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)
    sock.setsockopt(_SOL_PACKET, _PACKET_IGNORE_OUTGOING, 1)
    sock.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER_BYTES)
    sock.setblocking(False)


def _send(sock: socket.socket, question: ArpRequest) -> None:
    try:
        sock.sendto(request(question), (question.bridge, _ETH_P_ARP))
    except OSError:
        return  # the queue is full, or the network was just removed: the question stays unanswered


def _answers(
    sock: socket.socket, waiting: dict[tuple[str, str, str], ArpRequest], timeout_s: float
) -> Iterator[ArpRequest]:
    """Waits up to ``timeout_s`` for a frame, and then reads all ARP replies that have arrived. Yields each request
    in ``waiting`` that they answer, and removes it from ``waiting``.
    """
    poller = select.poll()
    poller.register(sock, select.POLLIN)
    if not poller.poll(timeout_s * 1000):
        return
    while True:
        try:
            frame, (port, *_) = sock.recvfrom(256)
        except BlockingIOError:
            return
        sender = read_reply(frame)
        if sender is not None and (question := waiting.pop((port, *sender), None)) is not None:
            yield question


def _mac(text: str) -> bytes:
    return bytes.fromhex(text.replace(":", ""))
