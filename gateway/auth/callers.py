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
    """Tracks the origin of each connection to the API: who has connected, and from where."""

    def __init__(self) -> None:
        self._let_in: WeakKeyDictionary[asyncio.BaseTransport, Origin] = WeakKeyDictionary()

    def origin_of(self, request: web.Request) -> Origin:
        """Returns who sent the request, and from where.

        Raises PermissionDenied if that can no longer be determined. An unknown caller must not pass for a local
        caller, who has all rights.
        """
        transport = request.transport
        if transport is None:
            raise PermissionDenied("the connection of this request has ended")
        return self._let_in.get(transport) or _local(transport)

    async def let_in(
        self, server: web.Server, origin: Origin
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Opens an in-process connection to ``server``, the API's HTTP server. Requests on it count as sent by
        ``origin``, the identity of a TLS client. Returns the client's end of the connection.
        """
        client_end, server_end = socket.socketpair()
        for end in (client_end, server_end):
            end.setblocking(False)
        transport, _ = await asyncio.get_running_loop().connect_accepted_socket(server, server_end)
        self._let_in[transport] = origin
        return await asyncio.open_unix_connection(sock=client_end)


def _local(transport: asyncio.BaseTransport) -> Origin:
    """Returns who is connected on a Unix socket, from its peer credentials, together with the socket's path.
    Raises PermissionDenied for a socket without a path.
    """
    path = transport.get_extra_info("sockname")
    if not path:
        # Only the socket pairs of ``let_in`` have no name.
        raise PermissionDenied("cannot identify the user of this connection")
    _, uid, _ = _CREDENTIALS.unpack(
        transport.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    )
    return Origin(_user_label(uid), str(path))


@lru_cache(maxsize=1024)
def _user_label(uid: int) -> str:
    """Returns a local user's label, such as ``uid 0 (root)``. The name is left out if this host has none for the
    uid, as may happen for a container's user.
    """
    try:
        return f"uid {uid} ({pwd.getpwuid(uid).pw_name})"
    except KeyError:
        return f"uid {uid}"
