"""Accepts connections on the unix sockets that the daemon holds, and finds out when nobody uses them."""

import asyncio
import socket
from collections.abc import Awaitable, Callable, Sequence

from aiohttp import web

from pyswarm.common.system.listener import BACKLOG

#: How often within the idle time open connections are looked for.
_CHECKS = 8


class LocalListener:
    """Passes connections to ``api``. Once it is closed, they wait in the sockets for the next gateway."""

    def __init__(self, api: web.Server) -> None:
        self._api = api
        self._loop = asyncio.get_running_loop()
        self._servers: list[asyncio.Server] = []
        self._used_at_s = self._loop.time()

    async def start(self, fds: Sequence[int]) -> None:
        """Accepts on these listening sockets."""
        for fd in fds:
            listening = socket.socket(fileno=fd)
            self._servers.append(await self._loop.create_server(self._accepted, sock=listening, backlog=BACKLOG))

    def close(self) -> None:
        """Accepts no more connections. Those that are open stay."""
        for server in self._servers:
            server.close()

    async def close_when_idle(self, idle_s: float, may_end: Callable[[], Awaitable[bool]]) -> None:
        """Closes once there was no connection for ``idle_s`` and ``may_end`` agrees. None is open then."""
        while True:
            await asyncio.sleep(idle_s / _CHECKS)
            # Nothing is awaited between the last check and the close, so no connection is accepted in between.
            if self.is_idle(idle_s) and await may_end() and self.is_idle(idle_s):
                self.close()
                return

    def is_idle(self, idle_s: float) -> bool:
        """Whether there was no connection for ``idle_s``."""
        if self._api.connections:
            self._used_at_s = self._loop.time()
        return self._loop.time() - self._used_at_s >= idle_s

    def _accepted(self) -> web.RequestHandler:
        # uvloop calls this as it accepts. The API lists the connection only in a later turn of the loop.
        self._used_at_s = self._loop.time()
        return self._api()
