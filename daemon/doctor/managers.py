"""Checks the other managers from this host: reachability, clock skew and path MTU."""

import asyncio
import os
import select
import socket
import ssl
import time
from email.utils import parsedate_to_datetime

import aiohttp

from pyswarm.common.security.joining import ROOT_PATH
from pyswarm.daemon.doctor.facts import ManagerFacts
from pyswarm.daemon.membership.join_port import join_endpoint
from pyswarm.overlay.linux.ping import echo_request, read_reply

LIMIT_S = 5.0
ECHO_LIMIT_S = 0.5
_HEADERS_BYTES = 28  # the headers of IPv4 and ICMP
_SMALL_BYTES = 128
#: Linux' numbers, which Python does not name: fragment nothing, and ignore reports that a packet is too large.
_IP_MTU_DISCOVER, _IP_PMTUDISC_PROBE = 10, 3


async def check_manager(addr: str, packet_bytes: int) -> ManagerFacts:
    """Checks the manager at ``ip:2377`` or ``ip``, which packets of ``packet_bytes`` should reach; 0 for no
    such check."""
    try:
        endpoint = join_endpoint(addr)
        clock_ahead_s = await _clock_ahead_s(endpoint)
    except TimeoutError:
        return ManagerFacts(addr=addr, error=f"nothing within {LIMIT_S:g} s")
    except (aiohttp.ClientError, OSError, ValueError) as exc:
        reason = getattr(exc, "os_error", exc)
        error = getattr(reason, "strerror", None) or str(reason)
        return ManagerFacts(addr=addr, error=error, is_refused=isinstance(reason, ConnectionRefusedError))
    host = endpoint.rpartition(":")[0]
    room_bytes = await asyncio.to_thread(narrow_path_bytes, host, packet_bytes) if packet_bytes else 0
    return ManagerFacts(addr=addr, clock_ahead_s=clock_ahead_s, room_bytes=room_bytes)


async def _clock_ahead_s(endpoint: str) -> float:
    """Compares the clocks by the date on an answer, which has whole seconds."""
    # The time is no secret, and a host that has not joined yet has no certificate to compare with.
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname = False
    unverified.verify_mode = ssl.CERT_NONE
    limit = aiohttp.ClientTimeout(total=LIMIT_S)
    async with (
        aiohttp.ClientSession(timeout=limit, trust_env=False) as session,
        session.get(f"https://{endpoint}{ROOT_PATH}", ssl=unverified, allow_redirects=False) as answer,
    ):
        theirs_s = parsedate_to_datetime(answer.headers.get("Date", "")).timestamp() + 0.5
        return theirs_s - time.time()


def narrow_path_bytes(addr: str, packet_bytes: int) -> int:
    """Returns the largest packet that reaches ``addr``, if that is less than ``packet_bytes``.

    Otherwise returns 0, also when the host answers no echo at all. Blocks.
    """
    if not _echoes(addr, _SMALL_BYTES) or _echoes(addr, packet_bytes):
        return 0
    passes, lost = _SMALL_BYTES, packet_bytes
    while lost - passes > 1:
        middle = (passes + lost) // 2
        if _echoes(addr, middle):
            passes = middle
        else:
            lost = middle
    return passes


def _echoes(addr: str, packet_bytes: int) -> bool:
    """Whether a packet of that size comes back, in two attempts."""
    ident = int.from_bytes(os.urandom(2), "big")
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as sock:
        sock.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _IP_PMTUDISC_PROBE)
        for number in range(2):
            try:
                sock.sendto(echo_request(ident, number, bytes(packet_bytes - _HEADERS_BYTES)), (addr, 0))
            except OSError:
                return False  # the packet is larger than this host's own interface takes
            until_s = time.monotonic() + ECHO_LIMIT_S
            while (left_s := until_s - time.monotonic()) > 0 and select.select([sock], [], [], left_s)[0]:
                if read_reply(sock.recv(packet_bytes + 64), ident) is not None:
                    return True
    return False
