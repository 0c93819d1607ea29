"""Sends ARP requests to containers on other hosts, each to the one MAC that the tables have for the address.
Blocking.

A container may drop ICMP, but its kernel always answers ARP. The sender's IP address is 0.0.0.0 (RFC 5227), so
that no neighbour table anywhere changes. The requests go into the network's bridge, like frames of this host's
containers, and the answers are read where they leave the tunnel. The container whose MAC was used as sender gets
the answers too, and ignores them.
"""

import ctypes
import select
import socket
import struct
import time
from collections.abc import Collection, Iterator, Sequence

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.types.network import ArpRequest

ETH_P_ALL, _ETH_P_ARP = 0x0003, 0x0806
_SO_ATTACH_FILTER, _SO_RCVBUFFORCE, _SOL_PACKET, _PACKET_IGNORE_OUTGOING = 26, 33, 263, 23
_REQUEST, _REPLY = 1, 2
#: Ethernet's header, ARP's header for Ethernet and IPv4, then MAC and address of the sender and of the target.
_FRAME = struct.Struct("!6s6sHHHBBH6s4s6s4s")
_NOBODY = bytes(4)
_TRIES = 3
#: How many are sent before answers are read: the kernel queues only a few hundred.
_AT_ONCE = 64
_BUFFER_BYTES = 4 << 20

#: The socket's filter, as it would get every packet of the host otherwise. It accepts what is ARP (halfword at
#: 12), a reply (at 20) and for 0.0.0.0 (word at 38).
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
    """Returns the frame with the request."""
    asker, mac = _mac(question.asker), _mac(question.mac)
    head = (mac, asker, _ETH_P_ARP, 1, 0x0800, 6, 4, _REQUEST)
    return _FRAME.pack(*head, asker, _NOBODY, bytes(6), socket.inet_aton(question.addr))


def read_reply(frame: bytes) -> tuple[str, str] | None:
    """Returns address and MAC of the sender; None if the frame does not answer a request of ours."""
    if len(frame) < _FRAME.size:
        return None
    *_, kind, _, _, _, _, operation, mac, addr, _, asker = _FRAME.unpack_from(frame)
    if (kind, operation, asker) != (_ETH_P_ARP, _REPLY, _NOBODY):
        return None
    return socket.inet_ntoa(addr), mac.hex(":")


def ask(questions: Collection[ArpRequest], timeout_s: float) -> set[ArpRequest]:
    """Sends all questions at once, and up to three times within ``timeout_s``; returns those that were answered.
    Raises OverlayError when nothing can be sent at all."""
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


def narrow(sock: socket.socket, instructions: Sequence[tuple[int, int, int, int]]) -> None:
    """Restricts a packet socket to arriving packets that this filter accepts. It may hold others from before."""
    code = b"".join(struct.pack("=HBBI", *each) for each in instructions)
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
    """Waits for the first answer, yields all that are there, and removes them from ``waiting``."""
    poller = select.poll()
    poller.register(sock, select.POLLIN)
    if not poller.poll(timeout_s * 1000):
        return
    while True:
        try:
            frame, (port, *_) = sock.recvfrom(256)
        except BlockingIOError:
            return
        who = read_reply(frame)
        if who is not None and (question := waiting.pop((port, *who), None)) is not None:
            yield question


def _mac(text: str) -> bytes:
    return bytes.fromhex(text.replace(":", ""))
