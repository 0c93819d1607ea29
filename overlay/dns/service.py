"""Keeps the resolver listening in each registered container and on its address on the host. The address is added
again if it is removed, and a port that is taken is tried again until it is free.
"""

import socket
from collections.abc import Awaitable, Callable, Iterable, Sequence
from pathlib import Path

from prometheus_client import CollectorRegistry

from pyswarm.common.network.resolver import RESOLVER_SOCKET_PORT
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.dns.containers import ContainerListeners
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.resolver import Resolver
from pyswarm.overlay.dns.saved import SavedNames
from pyswarm.overlay.dns.server import DnsServer
from pyswarm.overlay.dns.upstream import PORT, ResolvConf, Upstream
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.linux.descriptors import with_high_descriptor
from pyswarm.overlay.loops.part import OverlayPart
from pyswarm.overlay.types.network import RESOLVER_ADDR, LocalNetwork

log = get_logger("dns")

RESOLV_CONF = "/etc/resolv.conf"
RETRY_S = 5.0
#: For how long after the start a name that the saved state lacks waits for etcd. It may be the name of a service
#: that was created while no daemon ran.
NEWER_STATE_WAIT_S = 3.0
_LISTENING = "overlay.dns-listener"
_CONTAINERS_HOLDER = "dns.sock"


async def _high_socket(family: socket.AddressFamily, kind: socket.SocketKind) -> socket.socket:
    """Returns a socket for a forwarded query. A burst of queries would take all low descriptors otherwise."""
    return with_high_descriptor(socket.socket(family, kind))


class NameService(OverlayPart):
    """This host's DNS service for containers. It runs the resolver in each registered container and on the
    resolver's address on the host.

    - ``put_addr`` adds that address to the host, and is called regularly. ``remove_addr`` removes the address.
    - ``upstream_dns``, if not empty, are asked instead of the name servers in ``resolv_conf``.
    - ``holder_socket`` is the Unix socket of the process that holds the host's sockets while the daemon restarts.
      The holder of the sockets in containers listens in the same directory.
    - ``attached`` returns the cluster networks that this host is attached to.
    - ``saved`` keeps the names for the next daemon, and has those of the previous daemon.
    """

    def __init__(
        self,
        *,
        clock: Clock,
        collectors: CollectorRegistry | None,
        put_addr: Callable[[], Awaitable[None]],
        remove_addr: Callable[[], Awaitable[None]],
        holder_socket: Path | None = None,
        resolv_conf: str = RESOLV_CONF,
        upstream_dns: Sequence[str] = (),
        attached: Callable[[], Iterable[LocalNetwork]] = tuple,
        saved: SavedNames | None = None,
    ) -> None:
        metrics = DnsMetrics(collectors)
        self._clock = clock
        self._put_addr = put_addr
        self._remove_addr = remove_addr
        self._saved = saved
        given = [(server, PORT) for server in upstream_dns]
        servers = (lambda: given) if given else ResolvConf(resolv_conf, RESOLVER_ADDR)
        upstream = Upstream(servers, new_socket=_high_socket)
        self._resolver = Resolver(upstream, metrics, own_addr=RESOLVER_ADDR, attached=attached)
        holder_path = None if holder_socket is None else holder_socket.with_name(_CONTAINERS_HOLDER)
        self._containers = ContainerListeners(self._resolver, metrics, clock, holder_path)
        self._server = DnsServer(self._resolver, metrics, RESOLVER_ADDR, RESOLVER_SOCKET_PORT, holder_socket)
        self._tasks = TaskGroupOwner("overlay")
        self._listening = False
        self._last_error = ""

    async def start(self) -> None:
        """Starts answering DNS queries in containers and on the host. If the host's address or port is not
        available, keeps retrying in the background.
        """
        if self._saved is not None:
            self._saved.start()
            if (state := self._saved.read()) is not None:
                self._resolver.use_saved(state)
                self._tasks.spawn(self._stop_waiting_later(), "dns-first-state")
        await self._containers.start()
        await self._try_to_listen()
        self._tasks.keep(self._retry_forever, "dns-upkeep")

    async def stop(self, *, for_good: bool = False) -> None:
        """Stops answering DNS queries. ``for_good`` means that no other daemon will take over, so containers'
        queries go back to the engine's resolver at once.
        """
        await self._tasks.stop()
        if self._saved is not None:
            await self._saved.stop(for_good=for_good)
        await self._containers.stop(for_good=for_good)
        if self._listening:
            self._listening = False
            await self._server.stop()

    async def leave(self) -> None:
        """Stops answering DNS queries for good, and removes the resolver's address from the host."""
        await self.stop(for_good=True)
        await self._remove_addr()

    def update(self, state: OverlayState) -> None:
        """Sets the cluster state from which DNS queries are answered."""
        self._resolver.update(state)
        if self._saved is not None:
            self._saved.update(state)

    def set_client(
        self,
        client_id: str,
        addrs: Sequence[str],
        network_ids: Iterable[str],
        *,
        egress_addr: str = "",
        pid: int = 0,
        upstreams: Iterable[str] = (),
    ) -> None:
        """Registers a container as a DNS client, and has the resolver listen in its network namespace.

        ``addrs`` are its addresses on the networks ``network_ids``, and ``egress_addr`` is its address on the
        egress bridge. ``pid`` is one of its processes, or 0 while it does not run. ``upstreams``, if any, are
        asked instead of the host's name servers for names outside the cluster.
        """
        self._resolver.set_client(client_id, addrs, network_ids, upstreams, egress_addr)
        self._containers.set_client(client_id, addrs, pid)

    def tables_loaded(self, client_id: str) -> None:
        """Records that the nftables table which translates services' virtual IPs is loaded in a container, so that
        DNS answers with virtual IPs are no longer delayed for that container.
        """
        self._resolver.tables_loaded(client_id)

    def forget_client(self, client_id: str) -> None:
        """Unregisters a container as a DNS client, and has the resolver's sockets in its network namespace
        closed.
        """
        self._resolver.forget_client(client_id)
        self._containers.forget_client(client_id)

    async def _stop_waiting_later(self) -> None:
        await self._clock.sleep(NEWER_STATE_WAIT_S)
        self._resolver.stop_waiting()

    async def _retry_forever(self) -> None:
        while True:
            await self._clock.sleep(RETRY_S)
            self._containers.resync()
            self._resolver.retry()
            await self._try_to_listen()

    async def _try_to_listen(self) -> None:
        try:
            await self._put_addr()
            if not self._listening:
                await self._server.start()
                self._listening = True
        except (OverlayError, OSError) as exc:
            FAILURES.note(_LISTENING, exc)
            if str(exc) != self._last_error:
                self._last_error = str(exc)
                log.warning(
                    "containers cannot find services by name on this host",
                    addr=f"{self._server.addr}:{self._server.port}",
                    reason=str(exc),
                )
            return
        FAILURES.succeeded(_LISTENING)
        if self._last_error:
            self._last_error = ""
            log.info("containers find services by name again")
