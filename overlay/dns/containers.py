"""Makes the resolver listen in the network namespace of each registered container, so that it answers before the
engine's embedded resolver.

A namespace is entered as soon as the engine gives it a registered container's address, which is normally before
the container's first process runs. If that notification is missed, the namespace is entered when the agent knows
the container's process.
"""

import asyncio
import math
import socket
import threading
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.starting import allow_many_open_files
from pyswarm.common.types.failures import FailedObject
from pyswarm.overlay.dns.handler import QueryHandler
from pyswarm.overlay.dns.held_redirects import HeldRedirects
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.open_queries import OpenQueries
from pyswarm.overlay.dns.resolver import Resolver
from pyswarm.overlay.dns.upstream import NewSocket, Upstream
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.dnsredirect import (
    ENGINE_RESOLVER,
    DnsRedirect,
    namespace_at,
    redirect_queries,
)
from pyswarm.overlay.loops.addresswatcher import AddressWatcher, OtherNamespace
from pyswarm.overlay.loops.kernelthread import KernelThread
from pyswarm.overlay.loops.passloop import PassLoop

log = get_logger("dns")

#: How long sockets stay in a namespace in which no container is known to run: one may be starting, or the agent
#: may not have seen it since the daemon's start.
UNCONFIRMED_S = 10.0
#: How long to wait for the engine's resolver. It is longer than the engine waits for a name server.
_ENGINE_TIMEOUT_S = 5.0
#: How many sockets of one container may wait for the thread that creates them. So the containers take turns, and a
#: query does not wait behind another container's whole burst.
_MAX_QUEUED_SOCKETS = 16


class _Container(msgspec.Struct):
    """A container that is registered with the resolver. ``inode`` identifies the network namespace of its process
    ``pid``, and is 0 while that is not known.
    """

    addrs: frozenset[str]
    pid: int
    inode: int = 0

    @property
    def path(self) -> str:
        return f"/proc/{self.pid}/ns/net"

    def find_namespace(self) -> None:
        self.inode = namespace_at(self.path) if self.pid else 0


class _Listener(msgspec.Struct):
    """The sockets of pyswarm's DNS resolver in one container's network namespace, and the handler that answers on
    them.

    ``client_id`` is the ID under which the container is registered. It is empty for sockets taken over from the
    daemon's previous run, until their container is known. Unless a container is known to run in the namespace, the
    sockets are closed once ``expires_s`` has passed. Programs that sent queries to the Docker Engine's resolver
    before the sockets were opened are redirected after ``engine_done_s``, when the engine has no response left to
    send.
    """

    redirect: DnsRedirect
    client_id: str
    expires_s: float
    handler: QueryHandler | None = None
    engine_done_s: float = math.inf
    turns: asyncio.Semaphore = msgspec.field(default_factory=lambda: asyncio.Semaphore(_MAX_QUEUED_SOCKETS))


class ContainerListeners:
    """Opens DNS sockets in the network namespace of each registered container, and answers the container's queries
    on them.

    ``holder_path`` is the Unix socket of the process that holds these sockets while the daemon restarts. If it is
    None, the sockets end with the daemon.
    """

    def __init__(
        self,
        resolver: Resolver,
        metrics: DnsMetrics,
        clock: Clock,
        holder_path: Path | None = None,
    ) -> None:
        self._resolver = resolver
        resolver.sockets_in = self._sockets_in
        self._metrics = metrics
        self._clock = clock
        self._holder = None if holder_path is None else HeldRedirects(holder_path)
        self._open_queries = OpenQueries()
        self._containers: dict[str, _Container] = {}
        self._client_ids: dict[str, str] = {}  # by address
        self._listeners: dict[int, _Listener] = {}  # by inode; both threads add to it while they hold the lock
        self._opening = threading.Lock()
        self._thread = KernelThread("overlay-dns")
        # A query must not wait behind slow work. Nor may the main thread enter a namespace: /proc/self follows it.
        self._query_thread = KernelThread("overlay-dns-queries")
        self._passes = PassLoop("dns-containers", self._pass, after_failure=self.resync)
        self._watcher: AddressWatcher | None = None
        self._logged_errors: set[str] = set()
        self._is_resync_due = False

    async def start(self) -> None:
        """Takes over the containers' DNS sockets from an earlier daemon, and starts opening sockets in new
        containers.
        """
        allow_many_open_files()
        self._thread.start()
        self._query_thread.start()
        if self._holder is not None:
            for inode, redirect in (await self._thread.run(self._holder.reclaim)).items():
                self._listeners[inode] = _Listener(redirect, "", self._clock.monotonic() + UNCONFIRMED_S)
        self._watcher = AddressWatcher(
            "overlay-dns-starts", partial(self._address_added, asyncio.get_running_loop())
        )
        self._watcher.start()
        self._passes.start()

    async def stop(self, *, for_good: bool = False) -> None:
        """Stops answering DNS queries in containers. If a helper process holds the containers' sockets, new
        queries wait there a few seconds for the next run of the daemon. With ``for_good``, or without that
        process, they go to the Docker Engine's resolver at once.
        """
        if self._watcher is None:
            return
        self._watcher.stop()
        self._watcher = None
        await self._passes.stop()
        await self._thread.run(self._stop_opening)
        if not for_good:
            await self._store()
        await self._close(list(self._listeners))
        if for_good:
            await self._store()
        if self._holder is not None:
            self._holder.close()
        self._thread.stop()
        self._query_thread.stop()

    def set_client(self, client_id: str, addrs: Iterable[str], pid: int) -> None:
        """Registers a container, so that the resolver listens in its network namespace. ``pid`` is one of its
        processes, or 0 while it does not run.
        """
        container = _Container(frozenset(addrs), pid)
        container.find_namespace()
        if self._containers.get(client_id) != container:
            self.forget_client(client_id)
            self._containers[client_id] = container
            self._client_ids.update(dict.fromkeys(container.addrs, client_id))
            self._passes.wake()

    def forget_client(self, client_id: str) -> None:
        """Unregisters a container, so that the resolver's sockets in it are closed. If it still runs, its queries
        go to the engine's resolver again.
        """
        if container := self._containers.pop(client_id, None):
            for addr in container.addrs:
                if self._client_ids.get(addr) == client_id:
                    del self._client_ids[addr]
            self._passes.wake()

    def resync(self) -> None:
        """Asks the background loop to restore the nftables rules that redirect containers' DNS queries to
        pyswarm's resolver, where they were lost. The loop also retries the sockets that could not be opened, and
        closes sockets in namespaces without a known container once they expire.
        """
        self._is_resync_due = True
        self._passes.wake()

    async def _pass(self) -> None:
        if self._is_resync_due:
            self._is_resync_due = False
            await self._close_broken_listeners()
            await self._redirect_clients_of_engine()
        await self._assign_listeners()
        errors = set()
        for client_id, container in list(self._containers.items()):
            if container.inode and container.inode not in self._listeners:
                try:
                    await self._thread.run(partial(self._open_running, client_id, container))
                except (OverlayError, OSError) as exc:
                    is_running = namespace_at(container.path) == container.inode
                    if is_running and self._containers.get(client_id) is container:
                        errors.add(str(exc))
                except Exception as exc:  # noqa: BLE001 - the other containers get their sockets
                    FAILURES.report("overlay.dns-sockets", exc, FailedObject("task", client_id))
                await self._assign_listeners()
        errors.add(await self._store())
        for reason in errors - self._logged_errors - {""}:
            log.warning("the engine's resolver may answer containers before the swarm's", reason=reason)
        self._logged_errors = errors

    async def _close_broken_listeners(self) -> None:
        """Closes the DNS sockets in each container that has lost the nftables table which redirects its queries to
        them, so that the caller sets up both again. Before that, it looks again for the containers' network
        namespaces that were not found so far.
        """
        for container in self._containers.values():
            if not container.inode:
                container.find_namespace()
        listeners = dict(self._listeners)
        if listeners:
            lost = await self._thread.run(
                lambda: [inode for inode, listener in listeners.items() if not listener.redirect.has_table()]
            )
            for inode in lost:
                log.warning("a container's DNS queries are redirected again", task=listeners[inode].client_id)
            await self._close(lost)

    async def _redirect_clients_of_engine(self) -> None:
        for listener in list(self._listeners.values()):
            if self._clock.monotonic() >= listener.engine_done_s:
                with suppress(OSError):  # the engine still responds to them, and the next resync tries again
                    await self._thread.run(partial(listener.redirect.forget_earlier_flows, to_engine=True))
                    listener.engine_done_s = math.inf

    async def _assign_listeners(self) -> None:
        """Matches the listeners (the DNS sockets in one network namespace each) to the registered containers that
        run in these namespaces, and starts answering on each listener whose container is known.

        A listener in whose namespace no such container runs is closed if it has expired, or if its container was
        unregistered.
        """
        running = {container.inode: client_id for client_id, container in self._containers.items()}
        now_s, unused = self._clock.monotonic(), []
        for inode, listener in list(self._listeners.items()):
            if inode in running:
                listener.client_id, listener.expires_s = running[inode], now_s
            elif now_s >= listener.expires_s or (
                listener.client_id and listener.client_id not in self._containers
            ):
                unused.append(inode)
        await self._close(unused)
        for inode, listener in list(self._listeners.items()):
            if listener.handler is not None:
                listener.handler.client_id = listener.client_id
            elif listener.client_id:
                engine = self._engine_of(listener)
                handler = QueryHandler(
                    self._resolver, self._metrics, self._open_queries, listener.client_id, engine
                )
                listener.handler = handler
                try:
                    await handler.start(listener.redirect.udp, listener.redirect.tcp)
                except Exception:
                    # Nobody would answer on these sockets. The next pass opens new sockets.
                    await self._close([inode])
                    raise

    def _engine_of(self, listener: _Listener) -> Upstream:
        async def new_socket(_family: socket.AddressFamily, kind: socket.SocketKind) -> socket.socket:
            async with listener.turns:
                return await self._query_thread.run(partial(listener.redirect.socket_to_engine, kind))

        return Upstream(lambda: [ENGINE_RESOLVER], timeout_s=_ENGINE_TIMEOUT_S, new_socket=new_socket)

    def _sockets_in(self, client_id: str) -> NewSocket | None:
        """Returns what creates sockets in a container's network namespace, or None if the resolver does not listen
        there. A container that has restarted may still have a listener in its earlier namespace.
        """
        own = [found for found in list(self._listeners.values()) if found.client_id == client_id]

        async def new_socket(family: socket.AddressFamily, kind: socket.SocketKind) -> socket.socket:
            async with own[-1].turns:
                return await self._query_thread.run(partial(own[-1].redirect.socket_to_network, family, kind))

        return new_socket if own else None

    async def _close(self, inodes: Iterable[int]) -> None:
        for inode in inodes:
            listener = self._listeners[inode]
            await self._thread.run(listener.redirect.table.close)
            if listener.handler is not None:
                await listener.handler.stop()
            else:
                listener.redirect.close()
            del self._listeners[inode]

    async def _store(self) -> str:
        """Gives the containers' current DNS sockets to the holder process, which keeps them while the daemon
        restarts. Returns an error message, or an empty string if nothing failed.
        """
        if self._holder is not None:
            redirects = {inode: listener.redirect for inode, listener in list(self._listeners.items())}
            try:
                await self._thread.run(partial(self._holder.store, redirects))
            except OSError as exc:
                return f"containers' sockets will not be held while the daemon restarts: {exc}"
        return ""

    # --- in other threads ---

    def _address_added(self, loop: asyncio.AbstractEventLoop, addr: str, namespace: OtherNamespace) -> None:
        client_id = self._client_ids.get(addr)
        if client_id is not None and (path := namespace.find_path()) is not None and (inode := namespace_at(path)):
            self._open(client_id, path, inode, [addr])
            if not loop.is_closed():
                loop.call_soon_threadsafe(self._passes.wake)

    def _open_running(self, client_id: str, container: _Container) -> None:
        """Opens the DNS sockets in a container that already runs. Also deletes conntrack entries of the
        container's previous DNS queries, which would keep further queries from the same ports from being
        redirected to these sockets.
        """
        self._open(client_id, container.path, container.inode, container.addrs)
        if listener := self._listeners.get(container.inode):
            listener.engine_done_s = self._clock.monotonic() + _ENGINE_TIMEOUT_S
            listener.redirect.forget_earlier_flows(to_engine=False)

    def _open(self, client_id: str, path: str, inode: int, addrs: Iterable[str]) -> None:
        with self._opening:
            if inode not in self._listeners and self._watcher is not None:
                redirect = redirect_queries(path, inode, set(addrs))
                self._listeners[inode] = _Listener(redirect, client_id, self._clock.monotonic() + UNCONFIRMED_S)

    def _stop_opening(self) -> None:
        """Blocks until another thread that is just opening sockets in a container's namespace has finished."""
        with self._opening:
            pass
