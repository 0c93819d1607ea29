"""Serves DNS on the resolver's address on the host, to which the engine forwards the queries that it cannot
answer.
"""

import asyncio
from pathlib import Path

from pyswarm.overlay.dns.handler import QueryHandler
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.open_queries import OpenQueries
from pyswarm.overlay.dns.resolver import Resolver
from pyswarm.overlay.dns.sockets import ResolverSockets, take_sockets


class DnsServer:
    """The DNS server on the resolver's address on the host. It listens on UDP and TCP between `start` and
    `stop`.
    """

    def __init__(
        self, resolver: Resolver, metrics: DnsMetrics, addr: str, port: int, holder_socket: Path | None = None
    ) -> None:
        self._metrics = metrics
        self.addr = addr
        self.port = port
        self._holder_socket = holder_socket
        self._sockets: ResolverSockets | None = None
        self._handler = QueryHandler(resolver, metrics, OpenQueries())

    async def start(self) -> None:
        """Starts listening; raises OSError when the address is not available. Port 0 takes any free one, the same
        for UDP and TCP."""
        self._sockets = await asyncio.to_thread(take_sockets, self.addr, self.port, self._holder_socket)
        self.port = self._sockets.tcp.getsockname()[1]
        await self._handler.start(self._sockets.udp, self._sockets.tcp)
        self._metrics.up.set(1)

    async def stop(self) -> None:
        """Stops listening, and leaves open queries unanswered. If a helper process keeps the sockets open across a
        restart, new queries wait there for the next run of the daemon.
        """
        self._metrics.up.set(0)
        await self._handler.stop()
        if self._sockets is not None and self._sockets.lease is not None:
            self._sockets.lease.close()
