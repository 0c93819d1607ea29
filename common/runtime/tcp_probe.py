"""A TCP probe: whether a process listens at an address, and whether its host is up."""

import asyncio
from enum import Enum, auto


class TcpProbeResult(Enum):
    """The result of an attempt to connect."""

    CONNECTED = auto()
    REFUSED = auto()  # the host is up, and no process listens there
    UNREACHABLE = auto()


async def tcp_probe(addr: str, limit_s: float) -> TcpProbeResult:
    """Connects to ``ip:port`` and closes the connection again."""
    host, _, port = addr.rpartition(":")
    try:
        async with asyncio.timeout(limit_s):
            _, writer = await asyncio.open_connection(host.strip("[]"), port)
    except ConnectionRefusedError:
        return TcpProbeResult.REFUSED
    except ConnectionResetError:
        return TcpProbeResult.CONNECTED
    except OSError:  # TimeoutError is one
        return TcpProbeResult.UNREACHABLE
    writer.close()
    return TcpProbeResult.CONNECTED
