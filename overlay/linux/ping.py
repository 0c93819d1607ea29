"""Sends ICMP echo requests through one device, to see whether other hosts answer, and how fast. Blocking.

The kernel at the other end replies, so nothing has to listen there.
"""

import os
import select
import socket
import struct
import time
from collections.abc import Mapping

import msgspec

from pyswarm.overlay.errors import OverlayError

_ECHO_REQUEST, _ECHO_REPLY = 8, 0
_HEADER = struct.Struct("!BBHHH")
_SO_TIMESTAMPNS = 35
_TRIES = 3
_MAX_TARGETS = 65535
_PAYLOAD = b"pyswarm network check".ljust(56, b".")


class Echo(msgspec.Struct, frozen=True):
    """How one address answered: after ``rtt_s`` seconds, or not at all and why."""

    rtt_s: float = 0.0
    error: str = ""


def checksum(data: bytes) -> int:
    """RFC 1071: the ones' complement of the ones' complement sum of all 16-bit words."""
    if len(data) % 2:
        data += b"\0"
    total: int = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return 0xFFFF - total


def echo_request(ident: int, number: int, payload: bytes = _PAYLOAD) -> bytes:
    """Returns a request (RFC 792) without the IP header, which the kernel adds."""
    unsummed = _HEADER.pack(_ECHO_REQUEST, 0, 0, ident, number) + payload
    return _HEADER.pack(_ECHO_REQUEST, 0, checksum(unsummed), ident, number) + payload


def read_reply(packet: bytes, ident: int) -> int | None:
    """Returns the number of the request that an IPv4 packet answers; None if it does not answer one of ours."""
    if len(packet) < 20 or packet[0] >> 4 != 4:
        return None
    head = (packet[0] & 0xF) * 4
    if len(packet) < head + _HEADER.size:
        return None
    kind, code, _, its, sequence = _HEADER.unpack_from(packet, head)
    number = int(sequence)
    return number if (kind, code, its) == (_ECHO_REPLY, 0, ident) else None


def ping(addrs: Mapping[str, str], device: str, timeout_s: float) -> dict[str, Echo]:
    """Sends requests to all ``addrs`` (name -> address) at once, and up to three times within ``timeout_s``;
    returns how each answered.

    Raises OverlayError when nothing can be sent through ``device`` at all.
    """
    if not addrs:
        return {}
    ident = int.from_bytes(os.urandom(2), "big")
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device.encode())
            sock.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
            sock.setblocking(False)
            return _ask(sock, ident, list(addrs.items())[:_MAX_TARGETS], timeout_s)
    except OSError as exc:
        raise OverlayError(f"cannot send by {device}: {exc.strerror or exc}") from exc


def _arrived(beside: list[tuple[int, int, bytes]]) -> float:
    """Returns when the kernel received the packet, as this thread may have waited for others of the process
    since."""
    for level, kind, data in beside:
        if (level, kind) == (socket.SOL_SOCKET, _SO_TIMESTAMPNS):
            seconds, nanoseconds = struct.unpack("qq", data[:16])
            return float(seconds + nanoseconds / 1e9)
    return time.time()


def _ask(sock: socket.socket, ident: int, targets: list[tuple[str, str]], timeout_s: float) -> dict[str, Echo]:
    echoes: dict[str, Echo] = {}
    refused: dict[str, str] = {}
    for _ in range(_TRIES):
        sent: dict[int, float] = {}
        for number, (name, addr) in enumerate(targets):
            if name in echoes:
                continue
            sent[number] = time.time()
            try:
                sock.sendto(echo_request(ident, number), (addr, 0))
                refused.pop(name, None)
            except OSError as exc:
                refused[name] = exc.strerror or str(exc)
        until = time.monotonic() + timeout_s / _TRIES
        while len(echoes) < len(targets) and (left := until - time.monotonic()) > 0:
            if not select.select([sock], [], [], left)[0]:
                break
            packet, beside, _, (source, _) = sock.recvmsg(2048, 256)
            answered = read_reply(packet, ident)
            if answered in sent and targets[answered][1] == source and targets[answered][0] not in echoes:
                echoes[targets[answered][0]] = Echo(max(0.0, _arrived(beside) - sent[answered]))
        if len(echoes) == len(targets):
            break
    silent = {name: Echo(error=refused.get(name, "no answer")) for name, _ in targets if name not in echoes}
    return echoes | silent
