"""Sends ICMP echo requests through one device, to see whether other hosts answer, and how fast. Blocking.

The kernel at the other end replies, so nothing has to listen there.
"""

import os
import select
import socket
import struct
import time
from collections.abc import Collection, Mapping

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.types.echo import Echo

_ECHO_REQUEST, _ECHO_REPLY = 8, 0
_HEADER = struct.Struct("!BBHHH")
_SO_SNDBUFFORCE, _SO_RCVBUFFORCE, _SO_TIMESTAMPNS = 32, 33, 35
#: Linux' numbers, which Python does not name: fragment nothing, and ignore reports that a packet is too large.
_IP_MTU_DISCOVER, _IP_PMTUDISC_PROBE = 10, 3
#: The size of the socket's buffers. Full-size answers of a hundred hosts would overflow the default.
_BUFFER_BYTES = 8 << 20
_HEADERS_BYTES = 28  # of IPv4 and ICMP
_TRIES = 3
_MAX_REQUESTS = 65535
_PAYLOAD = b"pyswarm network check".ljust(56, b".")
SMALL_BYTES = _HEADERS_BYTES + len(_PAYLOAD)

#: An address, and the size of the IP packet that is sent there.
Request = tuple[str, int]


def checksum(data: bytes) -> int:
    """Returns the Internet checksum of RFC 1071: the ones' complement of the ones' complement sum of all 16-bit
    words.
    """
    if len(data) % 2:
        data += b"\0"
    total: int = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return 0xFFFF - total


def echo_request(ident: int, number: int, payload: bytes = _PAYLOAD) -> bytes:
    """Returns an ICMP echo request (RFC 792) without the IP header, which the kernel adds."""
    unsummed = _HEADER.pack(_ECHO_REQUEST, 0, 0, ident, number) + payload
    return _HEADER.pack(_ECHO_REQUEST, 0, checksum(unsummed), ident, number) + payload


def read_reply(packet: bytes, ident: int) -> int | None:
    """Returns the sequence number of the ICMP echo reply in an IPv4 packet. Returns None if the packet is no echo
    reply with the identifier ``ident``.
    """
    if len(packet) < 20 or packet[0] >> 4 != 4:
        return None
    head = (packet[0] & 0xF) * 4
    if len(packet) < head + _HEADER.size:
        return None
    kind, code, _, reply_ident, sequence = _HEADER.unpack_from(packet, head)
    number = int(sequence)
    return number if (kind, code, reply_ident) == (_ECHO_REPLY, 0, ident) else None


def ping(addrs: Mapping[str, str], device: str, timeout_s: float) -> dict[str, Echo]:
    """Pings all ``addrs`` (name -> address) at once, each up to three times within ``timeout_s``, and returns the
    round-trip time or error for each name. With an empty ``device``, the routes choose the interface.

    A ping that cannot be sent gets an error in the result. Raises OverlayError if the socket cannot be set up or
    read, for example because ``device`` does not exist.
    """
    echoes = ping_sizes({(addr, SMALL_BYTES) for addr in addrs.values()}, device, timeout_s)
    return {name: echoes[addr, SMALL_BYTES] for name, addr in addrs.items()}


def ping_sizes(requests: Collection[Request], device: str, timeout_s: float) -> dict[Request, Echo]:
    """Sends a ping of the given size to each address in ``requests``, all at once and without fragmentation, and
    returns the round-trip time or error for each request.

    Each is tried up to three times within ``timeout_s``. A ping that cannot be sent gets an error in the result.
    Raises OverlayError if the socket cannot be set up or read, for example because ``device`` does not exist.
    """
    if not requests:
        return {}
    ident = int.from_bytes(os.urandom(2), "big")
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device.encode())
            sock.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
            sock.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _IP_PMTUDISC_PROBE)
            for option in (_SO_SNDBUFFORCE, _SO_RCVBUFFORCE):
                sock.setsockopt(socket.SOL_SOCKET, option, _BUFFER_BYTES)
            sock.setblocking(False)
            return _ask(sock, ident, list(requests), timeout_s)
    except OSError as exc:
        raise OverlayError(f"cannot send by {device or 'any device'}: {exc.strerror or exc}") from exc


def _arrival_time_s(ancillary: list[tuple[int, int, bytes]]) -> float:
    """Returns the time at which the kernel received a packet, from the packet's ancillary data, or the current
    time if that has no timestamp. This thread may have read the packet much later, after waiting for other
    threads.
    """
    for level, kind, data in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, _SO_TIMESTAMPNS):
            seconds, nanoseconds = struct.unpack("qq", data[:16])
            return float(seconds + nanoseconds / 1e9)
    return time.time()


def _ask(sock: socket.socket, ident: int, requests: list[Request], timeout_s: float) -> dict[Request, Echo]:
    echoes: dict[Request, Echo] = {}
    refused: dict[Request, str] = {}
    poller = select.poll()
    poller.register(sock, select.POLLIN)
    for _ in range(_TRIES):
        sent: dict[int, float] = {}
        for number, request in enumerate(requests[:_MAX_REQUESTS]):
            if request in echoes:
                continue
            addr, packet_bytes = request
            packet = echo_request(ident, number, _PAYLOAD.ljust(packet_bytes - _HEADERS_BYTES, b"."))
            sent[number] = time.time()
            try:
                sock.sendto(packet, (addr, 0))
                refused.pop(request, None)
            except OSError as exc:
                refused[request] = exc.strerror or str(exc)
        until = time.monotonic() + timeout_s / _TRIES
        while len(echoes) < len(requests) and (left_s := until - time.monotonic()) > 0:
            if not poller.poll(left_s * 1000):
                break
            packet, ancillary, _, (source, _) = sock.recvmsg(2048, 256)
            answered = read_reply(packet, ident)
            if answered in sent and requests[answered][0] == source:
                echoes.setdefault(requests[answered], Echo(max(0.0, _arrival_time_s(ancillary) - sent[answered])))
        if len(echoes) == len(requests):
            break
    return {request: echoes.get(request) or Echo(error=refused.get(request, "no answer")) for request in requests}
