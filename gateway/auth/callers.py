"""Identifies the sender of a request: by the unix socket's peer credentials, or by the TLS client certificate."""

import asyncio
import pwd
import socket
import struct
from functools import lru_cache
from weakref import WeakKeyDictionary

from aiohttp import web

from pyswarm.common.errors import PermissionDenied
from pyswarm.common.security.origin import Origin

_CREDENTIALS = struct.Struct("3i")  # pid, uid, gid


class Callers:
    """Knows the origin of each connection of the API."""

    def __init__(self) -> None:
        self._let_in: WeakKeyDictionary[asyncio.BaseTransport, Origin] = WeakKeyDictionary()

    def origin_of(self, request: web.Request) -> Origin:
        """Who sent the request, and from where. Raises PermissionDenied when that cannot be told any more, as
        callers from this host have no limits."""
        transport = request.transport
        if transport is None:
            raise PermissionDenied("the connection of this request has ended")
        return self._let_in.get(transport) or _local(transport)

    async def let_in(
        self, server: web.Server, origin: Origin
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """A new connection to ``server``, the API, whose requests come from ``origin``."""
        ours, theirs = socket.socketpair()
        for end in (ours, theirs):
            end.setblocking(False)
        transport, _ = await asyncio.get_running_loop().connect_accepted_socket(server, theirs)
        self._let_in[transport] = origin
        return await asyncio.open_unix_connection(sock=ours)


def _local(transport: asyncio.BaseTransport) -> Origin:
    path = transport.get_extra_info("sockname")
    if not path:
        # Only the pairs of ``let_in`` have no name.
        raise PermissionDenied("cannot identify the user of this connection")
    _, uid, _ = _CREDENTIALS.unpack(
        transport.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    )
    return Origin(_called(uid), str(path))


@lru_cache(maxsize=1024)
def _called(uid: int) -> str:
    """``uid 0 (root)``. A user of a container may have no name here."""
    try:
        return f"uid {uid} ({pwd.getpwuid(uid).pw_name})"
    except KeyError:
        return f"uid {uid}"
