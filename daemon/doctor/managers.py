"""Checks the other managers from this host: reachability, clock skew and path MTU."""

import asyncio
import socket
import ssl
import time
from email.utils import parsedate_to_datetime

import aiohttp

from pyswarm.common.security.joining import ROOT_PATH
from pyswarm.daemon.certificates.join_port import join_endpoint
from pyswarm.daemon.doctor.facts import ManagerFacts
from pyswarm.overlay.checks.pathmtu import path_mtus

LIMIT_S = 5.0


async def check_manager(addr: str, packet_bytes: int) -> ManagerFacts:
    """Checks the manager at ``ip:2377`` or ``ip``: whether it answers, how far its clock is off, and whether
    packets of ``packet_bytes`` reach it. If ``packet_bytes`` is 0, the last check is skipped.
    """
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
    """Returns how many seconds the manager's clock is ahead of this host's. It is measured by the Date header of a
    response, which has whole seconds.
    """
    # The time is no secret, and a host that has not joined yet has no certificate to compare with.
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname = False
    unverified.verify_mode = ssl.CERT_NONE
    limit = aiohttp.ClientTimeout(total=LIMIT_S)
    async with (
        aiohttp.ClientSession(timeout=limit, trust_env=False) as session,
        session.get(f"https://{endpoint}{ROOT_PATH}", ssl=unverified, allow_redirects=False) as answer,
    ):
        manager_time_s = parsedate_to_datetime(answer.headers.get("Date", "")).timestamp() + 0.5
        return manager_time_s - time.time()


def narrow_path_bytes(addr: str, packet_bytes: int) -> int:
    """Returns the path MTU to ``addr`` if it is less than ``packet_bytes``.

    Otherwise returns 0, also when the host answers no ping at all. Blocks while it pings the host.
    """
    host = socket.gethostbyname(addr)
    path_mtu = path_mtus([host], "", packet_bytes).get(host, packet_bytes)
    return path_mtu if path_mtu < packet_bytes else 0
