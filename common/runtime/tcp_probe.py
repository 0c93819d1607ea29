"""A TCP probe: whether a process listens at an address, and whether its host is up."""

import asyncio
import ipaddress
import os
import socket
from contextlib import suppress
from enum import Enum, auto


class TcpProbeResult(Enum):
    """The result of an attempt to connect."""

    CONNECTED = auto()
    REFUSED = auto()  # the host is up, and no process listens there
    UNREACHABLE = auto()


async def tcp_probe(addr: str, limit_s: float) -> TcpProbeResult:
    """Tries a TCP connection to ``host:port``. Returns ``CONNECTED``, ``REFUSED``, or ``UNREACHABLE`` for any
    other failure, such as no answer within ``limit_s``.

    The connection is closed again. The result is read from the socket, so an answer counts even if this process is
    too slow to see it in time.
    """
    host, _, port = addr.rpartition(":")
    try:
        ip = await _resolved(host.strip("[]"), limit_s)
        with socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET) as sock:
            sock.setblocking(False)
            with suppress(BlockingIOError):
                sock.connect((ip, int(port)))
            await _writable(sock, limit_s)
            if error := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                raise OSError(error, os.strerror(error))
            sock.getpeername()  # fails while there is no answer
    except ConnectionRefusedError:
        return TcpProbeResult.REFUSED
    except (ConnectionResetError, BrokenPipeError):
        return TcpProbeResult.CONNECTED
    except OSError:
        return TcpProbeResult.UNREACHABLE
    return TcpProbeResult.CONNECTED


async def _resolved(host: str, limit_s: float) -> str:
    """Returns ``host`` if it is an IP address, and otherwise looks up its IPv4 address. ``connect`` would look up
    a name itself, but would block the event loop for as long as no DNS server answers.
    """
    with suppress(ValueError):
        return str(ipaddress.ip_address(host))
    async with asyncio.timeout(limit_s):
        found = await asyncio.get_running_loop().getaddrinfo(host, None, family=socket.AF_INET)
    return str(found[0][4][0])


async def _writable(sock: socket.socket, limit_s: float) -> None:
    """Waits until the socket is writable, or ``limit_s`` has passed."""
    loop, is_writable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_writer(sock.fileno(), is_writable.set)
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                await is_writable.wait()
    finally:
        loop.remove_writer(sock.fileno())
