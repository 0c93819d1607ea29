"""Builds the parts of the overlay, connects them to each other, and starts and stops them in order.

Each of these parts has its own loop, and its own thread for calls to the kernel: forwarding, virtual IPs,
bandwidth limits, anti-spoofing, isolation, replication, the engine's rules, and the host's firewall.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
from prometheus_client import CollectorRegistry

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import Finding
from pyswarm.overlay.antispoof.service import AntiSpoofing
from pyswarm.overlay.checks.hostcheck import HostCheck
from pyswarm.overlay.checks.pathcheck import PathCheck
from pyswarm.overlay.checks.selfcheck import SelfCheck
from pyswarm.overlay.coordination.nameupdates import NameUpdates
from pyswarm.overlay.coordination.nftmonitor import NftMonitor
from pyswarm.overlay.dns.saved import SavedNames
from pyswarm.overlay.dns.service import RESOLV_CONF, NameService
from pyswarm.overlay.enginerules.service import AskEngine, EngineRules
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import Synced
from pyswarm.overlay.firewall.service import HostFirewall
from pyswarm.overlay.forwarding.reconcile import Reconciler
from pyswarm.overlay.forwarding.service import Forwarding
from pyswarm.overlay.host.datapath import overlay_mtu, uses_forwarder
from pyswarm.overlay.host.leftover_tables import remove_leftover_tables
from pyswarm.overlay.host.leftovers import (
    remove_devices_of_other_transport,
)
from pyswarm.overlay.ipv6.service import Ipv6Relays
from pyswarm.overlay.isolation.plan import TABLE_PREFIX as ISOLATION_PREFIX
from pyswarm.overlay.isolation.saved import SavedRefusals
from pyswarm.overlay.isolation.service import ProjectFilter
from pyswarm.overlay.linux.address import remove_local_addr
from pyswarm.overlay.loops.kernelthread import KernelThread
from pyswarm.overlay.loops.part import OverlayPart
from pyswarm.overlay.mesh.reconcile import MeshReconciler
from pyswarm.overlay.mesh.resolver_address import ResolverAddress
from pyswarm.overlay.mesh.service import MeshService
from pyswarm.overlay.proxy.access_log import AccessLog
from pyswarm.overlay.proxy.metrics import RequestMetrics
from pyswarm.overlay.proxy.process import HaproxyProcess
from pyswarm.overlay.proxy.request_log import RequestLog
from pyswarm.overlay.proxy.service import ProxyService
from pyswarm.overlay.reachability.service import Reachability
from pyswarm.overlay.replication.service import ReplicationService
from pyswarm.overlay.reporting.metrics import OverlayMetrics
from pyswarm.overlay.reporting.repairs import Repairs
from pyswarm.overlay.shaping.service import ShapingService
from pyswarm.overlay.state.applied import AppliedState
from pyswarm.overlay.state.desired import DesiredState
from pyswarm.overlay.state.order import UpdateOrder
from pyswarm.overlay.transport.choice import Transports
from pyswarm.overlay.transport.encrypted import Encrypted
from pyswarm.overlay.transport.udp import Udp
from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.network import (
    RESOLVER_ADDR,
    RESOLVER_PORT,
)
from pyswarm.overlay.types.proxy import ProxyRoute
from pyswarm.overlay.vips.service import VipService
from pyswarm.overlay.wireguard.relaying import Relaying, tunnel_probe
from pyswarm.overlay.wireguard.service import TunnelPaths, WireGuard

RESYNC_S = 30.0


def _present(*parts: OverlayPart | None) -> list[OverlayPart]:
    """Returns the parts that this host has."""
    return [part for part in parts if part is not None]


class OverlayParts:
    """Builds, connects, starts and stops the parts of this host's data plane, such as forwarding, DNS and the
    proxy. The rest of the daemon uses these parts through `overlay.api.Overlay`.
    """

    def __init__(
        self,
        *,
        node_id: str,
        underlay_addr: str,
        clock: Clock,
        ask_engine: AskEngine,
        collectors: CollectorRegistry | None = None,
        data_path_port: int = 4789,
        mtu: int = 0,
        transport: str = "auto",
        resync_s: float = RESYNC_S,
        dns_holder_socket: Path | None = None,
        saved_names: SavedNames | None = None,
        saved_refusals: SavedRefusals | None = None,
        resolv_conf: str = RESOLV_CONF,
        upstream_dns: Sequence[str] = (),
        tunnel_paths: TunnelPaths | None = None,
        proxy_run_dir: Path | None = None,
        access_log: Path | None = None,
        on_proxy_error: Callable[[str], None] = lambda _reason: None,
        on_draining: Callable[[frozenset[str]], None],
        on_wireguard: Callable[[str, str], None] = lambda _key, _error: None,
        on_filtering: Callable[[bool], None] = lambda _can_filter: None,
        on_applied: Callable[[tuple[int, int], bool], None] = lambda _fence, _asked: None,
    ) -> None:
        self.node_id = node_id
        self._underlay_addr = underlay_addr
        self._clock = clock
        self._collectors = collectors
        self._resync_s = resync_s
        self._userspace = uses_forwarder(transport)
        self.transports = Transports((Udp if self._userspace else Vxlan)(data_path_port, mtu))
        self._on_wireguard = on_wireguard
        #: The tunnel of encrypted networks; None on a host that cannot have one.
        self.wireguard: WireGuard | None = None
        self.relaying: Relaying | None = None
        if tunnel_paths is not None and not self._userspace:
            self._build_tunnel(Encrypted(data_path_port, mtu), tunnel_paths)
        self._tasks = TaskGroupOwner("overlay")
        self._thread = KernelThread("overlay-netlink")
        self.desired = DesiredState()
        self.applied_state = AppliedState(on_applied)
        self._metrics = OverlayMetrics(collectors)
        self._repairs = Repairs(clock, self._metrics)
        self._build_proxies(proxy_run_dir, access_log, on_proxy_error, on_draining)
        order = UpdateOrder()
        self._build_forwarding(order, mtu)
        self.name_service = NameService(
            clock=clock,
            collectors=collectors,
            put_addr=partial(self._thread.run, ResolverAddress().put),
            remove_addr=lambda: self._thread.run(lambda: remove_local_addr(RESOLVER_ADDR)),
            holder_socket=dns_holder_socket,
            resolv_conf=resolv_conf,
            upstream_dns=upstream_dns,
            attached=lambda: self.forwarding.attached,
            saved=saved_names,
        )
        self.vips = VipService(
            collectors, self.name_service.tables_loaded, on_repaired=self._repairs.add, clock=clock
        )
        self._build_traffic_rules(ask_engine, on_filtering, saved_refusals)
        self.name_updates = NameUpdates(
            desired=self.desired,
            order=order,
            applied_state=self.applied_state,
            forwarding=self.forwarding,
            isolation=self.isolation,
            vips=self.vips,
            names=self.name_service,
        )
        self._build_checks()
        #: The parts in the order in which they start; they stop in the reverse order. The tunnel has to exist
        #: before the devices that use it, and names come last, as they lead to what the other parts have made.
        self._parts = _present(
            self.wireguard,
            self.ipv6_relays,
            self.proxy,
            self.forwarding,
            self.firewall,
            self.replication,
            self._engine_rules,
            self.isolation,
            self.antispoof,
            self.shaping,
            self.vips,
            self.name_updates,
            self.name_service,
        )

    def _build_tunnel(self, encrypted: Encrypted, tunnel_paths: TunnelPaths) -> None:
        """Builds the WireGuard tunnel and its relaying, and adds the ``encrypted`` transport."""
        self.wireguard = WireGuard(
            node_id=self.node_id,
            underlay_addr=self._underlay_addr,
            transport=encrypted,
            paths=tunnel_paths,
            clock=self._clock,
            collectors=self._collectors,
            on_change=self._on_wireguard,
            on_namespace=self._tunnel_changed,
        )
        probe = tunnel_probe(str(self.wireguard.device.namespace), self.wireguard.device.name)
        self.relaying = Relaying(
            self.node_id, self._clock, probe, tunnel_paths.run_dir / "relays.json", self._relay
        )
        encrypted = msgspec.structs.replace(encrypted, relayed=self.relaying.relayed)
        self.transports = msgspec.structs.replace(self.transports, encrypted=encrypted)

    def _build_proxies(
        self,
        proxy_run_dir: Path | None,
        access_log: Path | None,
        on_proxy_error: Callable[[str], None],
        on_draining: Callable[[frozenset[str]], None],
    ) -> None:
        """Builds the HTTPS proxy with its log and metrics, and the relays for IPv6 clients."""
        self.proxy: ProxyService | None = None
        if proxy_run_dir is not None:
            self.proxy = ProxyService(
                HaproxyProcess(proxy_run_dir, self._clock),
                self._clock,
                on_applied=self.applied_state.ports_applied,
                on_error=on_proxy_error,
                on_draining=on_draining,
            )
        self.ipv6_relays = None if proxy_run_dir is None else Ipv6Relays(proxy_run_dir, self._clock)
        self.requests = RequestMetrics(self._collectors)
        self._request_log: RequestLog | None = None
        if proxy_run_dir is not None and access_log is not None:
            self._request_log = RequestLog(proxy_run_dir, self.requests, AccessLog(access_log), self._clock)

    def _build_forwarding(self, order: UpdateOrder, mtu: int) -> None:
        """Builds the parts that carry the packets of networks and published ports between hosts."""
        reconciler = Reconciler(self.node_id, self._underlay_addr, self._current_transports)
        self._mesh = MeshService(
            MeshReconciler(self.node_id, self._underlay_addr, self._current_transports), self._thread.run
        )
        #: Networks and published ports in the kernel.
        self.forwarding = Forwarding(
            clock=self._clock,
            thread=self._thread,
            reconciler=reconciler,
            mesh=self._mesh,
            desired=self.desired,
            order=order,
            on_routes=self._routes_applied,
            metrics=self._metrics,
            repairs=self._repairs,
            longest_retry_s=self._resync_s,
        )
        self.reachability = Reachability(
            node_id=self.node_id,
            clock=self._clock,
            vxlan_mtu=lambda addr: overlay_mtu(addr, mtu),
            state=lambda: self.desired.state,
            attached=lambda: self.forwarding.attached,
            routes=reconciler.routed.of,
            on_change=self._route_to,
        )

    def _build_traffic_rules(
        self, ask_engine: AskEngine, on_filtering: Callable[[bool], None], saved_refusals: SavedRefusals | None
    ) -> None:
        """Builds the parts that limit, filter and admit traffic, including that of volumes' replication."""
        self.shaping = ShapingService(self._collectors, self._repairs.add)
        self.isolation = ProjectFilter(
            self.node_id, self._clock, self.desired, self._metrics, self._repairs.add, saved_refusals
        )
        self.antispoof = AntiSpoofing(self._clock, self._repairs.add, self.isolation.follow_ports, on_filtering)
        self._engine_rules = EngineRules(
            clock=self._clock,
            thread=KernelThread("overlay-engine-rules"),
            ask=ask_engine,
            on_repaired=self._engine_repaired,
        )
        self.firewall = HostFirewall(self._clock)
        self.replication = ReplicationService(
            node_id=self.node_id,
            underlay_addr=self._underlay_addr,
            clock=self._clock,
            transport=lambda: self.transports.encrypted,
            on_change=self.firewall.resync,
        )

    def _build_checks(self) -> None:
        """Builds the parts that watch and probe the other parts."""
        self.paths = PathCheck(
            node_id=self.node_id,
            underlay_addr=self._underlay_addr,
            transports=self._current_transports,
            metrics=self._metrics,
            state=lambda: self.desired.state,
            attached=lambda: self.forwarding.attached,
        )
        self.hosts = HostCheck(
            self.node_id, self._underlay_addr, self._current_transports, lambda: self.forwarding.attached
        )
        self.selfcheck = SelfCheck(
            node_id=self.node_id,
            clock=self._clock,
            metrics=self._metrics,
            repairs=self._repairs,
            state=lambda: self.desired.state,
            resolver=(RESOLVER_ADDR, RESOLVER_PORT),
            hosts=self.hosts,
            paths=self.paths,
            idle=self.vips.idle_addrs,
            pids=self.vips.pids,
            check_networks=self.forwarding.check,
            check_other_parts=(
                self.vips.check,
                self.shaping.check,
                self.antispoof.check,
                self.isolation.check,
                self._engine_rules.check,
                self.firewall.check,
                self.reachability.check,
            ),
        )
        self._nft_monitor = NftMonitor(
            self._tables_changed, self.vips.damaged, self._engine_rules.resync, self.firewall.resync
        )

    async def start(self) -> None:
        """Removes stale nftables tables and tunnel devices, and starts all components of this host's overlay
        networking in order. A network's devices are changed only once the host is attached to it.
        """
        with suppress(OverlayError):  # the passes report what is wrong with nftables
            # Containers that the engine has restarted at boot may depend on the tables of isolated networks.
            await asyncio.to_thread(remove_leftover_tables, (ISOLATION_PREFIX,))
        await asyncio.to_thread(remove_devices_of_other_transport, userspace=self._userspace)
        if self._userspace:
            self._on_wireguard("", "it uses the UDP forwarder, which cannot carry encrypted networks")
        self._nft_monitor.start()
        for part in self._parts:
            await part.start()
        if self._request_log is not None:
            self._tasks.keep(self._request_log.run, "request-log")
        self._tasks.keep(self._resync, "resync")
        self._tasks.keep(self.antispoof.keep_lease, "antispoof-lease")
        self._tasks.keep(self.reachability.run, "reachability")
        if self.relaying is not None:
            self._tasks.keep(self.relaying.run, "relaying")
        self._tasks.keep(self.selfcheck.run, "probe")

    async def stop(self) -> None:
        """Stops all components of this host's overlay networking, such as forwarding and DNS, in order. Devices
        and rules stay in the kernel, so containers keep their connections.
        """
        self._nft_monitor.stop()
        await self._tasks.stop()
        for part in reversed(self._parts):
            await part.stop()

    async def leave(self) -> None:
        """Has each part remove what it has made, as this host leaves the swarm. The published ports close first,
        so that no client reaches a host whose filters are gone.
        """
        publishing = _present(self.proxy, self.ipv6_relays, self.forwarding)
        others = [part for part in reversed(self._parts) if part not in publishing]
        for part in (*publishing, *others):
            await part.leave()

    def _routes_applied(self, routes: tuple[ProxyRoute, ...], synced: Synced | None) -> None:
        """Updates what depends on the routing mesh after it was reconciled. The HTTPS proxy gets its ``routes``
        (domains and the tasks behind them), the request metrics drop services without a route, and the relays for
        IPv6 clients get the published ports.

        The leader's write to etcd ``synced`` counts as applied to published ports once the proxy has applied it
        too, or at once on a host without a proxy.
        """
        self.requests.retain({route.service_name for route in routes})
        if self.ipv6_relays is not None:
            self.ipv6_relays.follow_mesh(self._mesh.publications, self._mesh.kept_services)
        if self.proxy is not None:
            self.proxy.update(routes, synced)
        else:
            self.applied_state.ports_applied(synced)

    def _route_to(self, node_ids: frozenset[str]) -> None:
        """Records the nodes that at least one network with the transport ``routed`` reaches directly, without
        VXLAN. Also schedules a reconciliation, which updates the routes of each such network.
        """
        self.transports = msgspec.structs.replace(self.transports, direct=node_ids)
        self.forwarding.resync()

    def _relay(self, relayed: Mapping[str, int]) -> None:
        """Sets the managers through which WireGuard traffic is relayed to hosts that do not answer directly, and
        schedules a reconciliation. ``relayed`` maps such a host's node ID to its relay's number in the routing
        mesh.
        """
        if isinstance(encrypted := self.transports.encrypted, Encrypted):
            encrypted = msgspec.structs.replace(encrypted, relayed=relayed)
            self.transports = msgspec.structs.replace(self.transports, encrypted=encrypted)
            self._tunnel_changed()

    def _tunnel_changed(self) -> None:
        self.forwarding.resync()
        self.replication.resync()

    def _current_transports(self) -> Transports:
        return self.transports

    async def _resync(self) -> None:
        """Makes the overlay's components, such as forwarding and virtual IPs, compare the kernel with the desired
        state at regular intervals, as a kernel notification can be lost. Runs until it is cancelled.
        """
        while True:
            await self._clock.sleep(self._resync_s)
            for part in self._parts:
                part.resync()

    def _tables_changed(self) -> None:
        """Has the parts with nftables tables on the host repair them, as another program has changed a table."""
        self.isolation.repair()
        for part in _present(self.forwarding, self.antispoof, self.replication, self.ipv6_relays):
            part.resync()

    def _engine_repaired(self, found: list[Finding]) -> None:
        """Records that some of Docker's iptables rules were restored, and schedules a reconciliation of networks
        and published ports. The routing mesh may have added substitutes for these rules, which have to go.
        """
        self._metrics.repairs.inc(len(found))
        self._repairs.add(found)
        self.forwarding.resync()
