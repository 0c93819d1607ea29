"""Accepts connections on the Unix sockets that the daemon holds, and detects when the gateway is idle."""

import asyncio
import socket
from collections.abc import Awaitable, Callable, Sequence

from aiohttp import web

from pyswarm.common.system.listener import BACKLOG

#: How many times per idle timeout the listener checks for open connections.
_CHECKS = 8


class LocalListener:
    """Accepts connections on the gateway's Unix sockets, and passes them to the HTTP server ``api``. Once the
    listener is closed, new connections wait in the sockets for the next gateway process.
    """

    def __init__(self, api: web.Server) -> None:
        self._api = api
        self._loop = asyncio.get_running_loop()
        self._servers: list[asyncio.Server] = []
        self._used_at_s = self._loop.time()

    async def start(self, fds: Sequence[int]) -> None:
        """Starts to accept connections on the listening sockets with the file descriptors ``fds``."""
        for fd in fds:
            listening = socket.socket(fileno=fd)
            self._servers.append(await self._loop.create_server(self._accepted, sock=listening, backlog=BACKLOG))

    def close(self) -> None:
        """Stops accepting connections. Open connections stay open."""
        for server in self._servers:
            server.close()

    async def close_when_idle(self, idle_s: float, may_end: Callable[[], Awaitable[bool]]) -> None:
        """Waits until there has been no connection for ``idle_s`` and ``may_end`` returns True, and then stops
        accepting connections. No connection is open at that moment.
        """
        while True:
            await asyncio.sleep(idle_s / _CHECKS)
            # Nothing is awaited between the last check and the close, so no connection is accepted in between.
            if self.is_idle(idle_s) and await may_end() and self.is_idle(idle_s):
                self.close()
                return

    def is_idle(self, idle_s: float) -> bool:
        """Returns whether there has been no connection for ``idle_s``."""
        if self._api.connections:
            self._used_at_s = self._loop.time()
        return self._loop.time() - self._used_at_s >= idle_s

    def _accepted(self) -> web.RequestHandler:
        # uvloop calls this as it accepts. The API lists the connection only in a later turn of the loop.
        self._used_at_s = self._loop.time()
        return self._api()
