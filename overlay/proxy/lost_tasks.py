"""Makes haproxy retry the requests on the direct path that still wait for a lost task, by aborting their
connections in the kernel.

haproxy's own command, ``shutdown sessions``, does not do that in most releases: it closes the client's connection.

A connection is aborted only if both of these hold:

- The kernel says that it belongs to the proxy's user, and leads to the task's address and port. So no socket of
  another program is touched.
- haproxy says that it belongs to the task's server on the direct path. So the connections to a new task that has
  got the same address stay open.
"""

import asyncio
from collections.abc import Collection, Mapping

from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.tcp_sockets import TcpConnection, abort_connections, tcp_connections
from pyswarm.overlay.proxy import config
from pyswarm.overlay.proxy.runtime_api import RuntimeApi, backend_connections
from pyswarm.overlay.proxy.state import ServerKey
from pyswarm.overlay.types.proxy import PROXY_UID, ProxyServer

log = get_logger("proxy")

#: How long haproxy gets to notice the aborted connections. It needs milliseconds, but the request of a slow client
#: stays with its server while haproxy has a part of the response left to send.
_RETRY_BEGIN_TIMEOUT_S = 1.0
_POLL_S = 0.01


async def abort_direct_requests(api: RuntimeApi, servers: Mapping[ServerKey, ProxyServer]) -> None:
    """Aborts the connections of the direct path to these disabled servers, and waits briefly until haproxy has
    taken their requests off the servers.

    Logs a warning if the connections cannot be found or aborted, or if requests remain. The caller can still
    delete the servers then. Raises OverlayError if haproxy does not report the servers' requests.
    """
    keys = await _servers_with_direct_requests(api, servers)
    if not keys:
        return
    try:
        # The kernel is asked first. Otherwise a local port that haproxy has named could belong to a new connection
        # by the time of the kernel's answer.
        connections = await asyncio.to_thread(tcp_connections, PROXY_UID)
        local_ports = await api.local_ports()
        lost = []
        for key in keys:
            direct_server, _, _ = config.server_refs(key)
            lost += connections_to(servers[key], local_ports.get(direct_server, ()), connections)
        await asyncio.to_thread(abort_connections, lost)
    except (OSError, OverlayError) as exc:
        log.warning("cannot abort the proxy's connections to a lost task", reason=str(exc))
        return
    for _ in range(round(_RETRY_BEGIN_TIMEOUT_S / _POLL_S)):
        if not await _servers_with_direct_requests(api, keys):
            return
        await asyncio.sleep(_POLL_S)
    log.warning("requests to a lost task are cut off without a retry", aborted_connections=len(lost))


def connections_to(
    server: ProxyServer, local_ports: Collection[int], connections: Collection[TcpConnection]
) -> list[TcpConnection]:
    """Returns the ``connections`` that lead to the server's address and port from one of ``local_ports``, and from
    the server's source address if it has one.
    """
    return [
        connection
        for connection in connections
        if connection.local_port in local_ports
        and (connection.peer_addr, connection.peer_port) == (server.addr, server.port)
        and server.source_addr in ("", connection.local_addr)
    ]


async def _servers_with_direct_requests(api: RuntimeApi, keys: Collection[ServerKey]) -> list[ServerKey]:
    """Returns the servers among ``keys`` that have requests in flight on the direct path."""
    counts = {}
    for number in {number for number, _ in keys}:
        _, direct_backend = config.backend_names(number)
        counts[number] = await backend_connections(api.ask, direct_backend)
    return [(number, name) for number, name in keys if counts[number].get(name)]
