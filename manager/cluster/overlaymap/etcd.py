"""Manages etcd and its content on the leader, and sends each node its etcd configuration."""

import zlib
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

import msgspec
from prometheus_client import CollectorRegistry

from pyswarm.common.errors import PyswarmError, Unavailable
from pyswarm.common.network.fence import Fence
from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.metrics import CurrentMetrics
from pyswarm.common.security.credentials import is_locked
from pyswarm.common.security.tls import TLSIdentity, locked_name
from pyswarm.common.types import NodeRole, NodeState
from pyswarm.manager.cluster.overlaymap.sync import OverlaySync, OverlaySyncMetrics
from pyswarm.manager.consensus.raft import RaftNode
from pyswarm.manager.consensus.state import Store, Transaction, View
from pyswarm.overlay.etcd.channel import EtcdTLS
from pyswarm.overlay.etcd.client import EtcdClient
from pyswarm.overlay.etcd.controller import (
    EtcdController,
    EtcdHosts,
    EtcdPlan,
    assignment_for,
    decode_plan,
    encode_plan,
)
from pyswarm.overlay.etcd.errors import EtcdFenced
from pyswarm.overlay.etcd.plan import EtcdStep, Settled, why_no_member
from pyswarm.overlay.etcd.server import Release, release_of

log = get_logger("etcd")

TICK_S = 1.0
#: How often a healthy etcd is checked. Each check makes several calls, among them one to each member.
CHECK_INTERVAL_S = 3.0


class Controller(Protocol):
    """The interface that ``run_controller`` needs of ``overlay.etcd.controller.EtcdController``, which manages
    etcd's members and users.
    """

    async def tick(self, plan: EtcdPlan, managers: EtcdHosts, roles: Mapping[str, str]) -> EtcdStep:
        """Takes the next steps to make etcd's members match ``managers``, and etcd's users match ``roles``.
        ``plan`` is the stored list of the nodes that run etcd. Returns Settled if nothing is left to do.
        """
        ...


class EtcdManagement:
    """Manages the swarm's etcd, writes the overlay map to it, and tells nodes which etcd endpoints to use.

    Only the leader calls ``run``; the methods that tell which etcd to use work on every manager. ``is_connected``
    returns whether this manager has a connection to another manager.
    """

    def __init__(
        self,
        store: Store,
        identity: TLSIdentity,
        raft: RaftNode,
        clock: Clock,
        collectors: CollectorRegistry,
        on_synced: Callable[[int, Fence], None],
        is_connected: Callable[[str], bool],
    ) -> None:
        self._is_connected = is_connected
        self._store = store
        self._identity = identity
        self._raft = raft
        self._clock = clock
        self._figures = CurrentMetrics(collectors)
        self._on_synced = on_synced
        self._sync_metrics = OverlaySyncMetrics(collectors)
        self._releases: dict[str, Release] = {}
        self._controller: EtcdController | None = None

    def healthy_at_s(self, node_id: str) -> float:
        """Returns when a manager's etcd member was last found healthy, by the leader's monotonic clock.

        Returns infinity for a manager without an etcd member, which cannot be unhealthy, and minus infinity if the
        member was not found healthy yet.
        """
        cluster = self._store.view.cluster
        if cluster is None or decode_plan(cluster.etcd_plan).member(node_id) is None:
            return float("inf")
        if self._controller is None:
            return float("-inf")
        return self._controller.healthy_at_s.get(node_id, float("-inf"))

    def installed(self, node_id: str, version: str) -> None:
        """Records which release of etcd is installed on a manager. A version that cannot be parsed is ignored."""
        release = release_of(f"{version}.")
        if release is not None:
            self._releases[node_id] = release

    def info_for(self, node_id: str) -> tuple[Sequence[str], bytes, str]:
        """Returns a node's etcd configuration as (endpoints, assignment, reason).

        - ``endpoints`` are the addresses from which the node reads etcd. With the swarm's own etcd, workers get
          the addresses of managers that relay etcd's data, if there are any. So do hosts whose manager waits for
          ``swarm unlock``.
        - ``assignment`` holds the settings with which the node has to run its own etcd member, as MessagePack. It
          is empty if the node is no member.
        - ``reason`` is a message for a manager that runs no member because its etcd is too new for the other
          members, and otherwise empty.
        """
        cluster = self._store.view.cluster
        if cluster is None:
            return (), b"", ""
        if cluster.etcd_endpoints:
            return cluster.etcd_endpoints, b"", ""
        plan = decode_plan(cluster.etcd_plan)
        assignment = assignment_for(plan, node_id)
        told = msgspec.msgpack.encode(assignment) if assignment else b""
        node = self._store.view.nodes.get(node_id)
        is_manager = node is not None and node.manager_status is not None and not is_locked(node.description)
        relays = self._relays(plan, node_id)
        endpoints = (*plan.client_endpoints, *relays) if is_manager else relays or plan.client_endpoints
        return endpoints, told, why_no_member(plan, self._releases, node_id)

    def _relays(self, plan: EtcdPlan, node_id: str) -> tuple[str, ...]:
        """Returns the addresses of the managers that relay etcd's data to the node ``node_id``, in the order in
        which the node should try them.

        This manager, which is the leader, comes last, and the order of the other managers varies from node to
        node. Managers are left out if they run no etcd member, or are not connected.
        """
        own_id, nodes = self._identity.node_id, self._store.view.nodes
        others = [m.node_id for m in plan.members if m.node_id != own_id and self._is_connected(m.node_id)]
        turn = zlib.crc32(node_id.encode()) % max(len(others), 1)
        own = [own_id] if plan.member(own_id) is not None else []
        relays = [nodes.get(manager_id) for manager_id in (*others[turn:], *others[:turn], *own)]
        return tuple(n.manager_status.addr for n in relays if n is not None and n.manager_status is not None)

    def own_endpoint(self) -> str:
        """Returns the client endpoint of this manager's etcd member, or an empty string while it has no member."""
        cluster = self._store.view.cluster
        member = decode_plan(cluster.etcd_plan).member(self._identity.node_id) if cluster is not None else None
        return member.client_endpoint if member is not None else ""

    async def run(self) -> None:
        """Keeps the overlay map in etcd up to date while this manager leads. Also manages etcd's members, unless
        the user runs etcd.
        """
        cluster = self._store.view.cluster
        try:
            if cluster is not None and cluster.etcd_endpoints:
                await self._run_with_given(cluster.etcd_endpoints)
            else:
                await self._run_with_own()
        except EtcdFenced as exc:
            raise Unavailable(str(exc)) from exc  # This manager is about to learn that it no longer leads.

    async def _run_with_given(self, endpoints: Sequence[str]) -> None:
        """Keeps the overlay map up to date in an etcd that the user runs."""
        tls = EtcdTLS(self._identity.ca_pem, self._identity.cert_pem, self._identity.key_pem)
        client = EtcdClient(tuple(endpoints), tls)
        try:
            await self._sync(client).run()
        finally:
            await client.close()

    async def _run_with_own(self) -> None:
        """Runs two loops for the swarm's own etcd, until either fails or this call is cancelled. One loop manages
        etcd's members and users, and the other writes the overlay networks' data to etcd.
        """
        collectors = CollectorRegistry()
        controller = EtcdController(self._identity, self._persist, clock=self._clock, collectors=collectors)
        self._figures.collectors, self._controller = collectors, controller
        try:
            await until_first_ends(
                run_controller(controller, self._store, self._identity.node_id, self._clock, self._releases),
                self._sync(controller.client).run(),
            )
        finally:
            await controller.close()
            self._figures.collectors = self._controller = None

    def _sync(self, client: EtcdClient) -> OverlaySync:
        raft = self._raft
        return OverlaySync(
            self._store,
            client,
            fence=lambda: (raft.term, raft.applied_index),
            clock=self._clock,
            metrics=self._sync_metrics,
            on_synced=self._on_synced,
        )

    async def _persist(self, plan: EtcdPlan) -> None:
        data = encode_plan(plan)

        def store(tx: Transaction) -> None:
            if tx.view.cluster is not None:
                tx.update(msgspec.structs.replace(tx.view.cluster, etcd_plan=data))

        await self._store.update(store, reason="etcd plan")


async def run_controller(
    controller: Controller, store: Store, self_id: str, clock: Clock, releases: Mapping[str, Release]
) -> None:
    """Calls ``controller.tick``, which manages etcd's members and users, until cancelled.

    The call is made every second while the controller has work left, and when the managers, the nodes' roles or
    the stored list of etcd members have changed. Otherwise it is made every ``CHECK_INTERVAL_S``.
    """
    settled: object = None
    checked_s = clock.monotonic()
    while True:
        view, now_s = store.view, clock.monotonic()
        if view.cluster is not None:
            wanted = (decode_plan(view.cluster.etcd_plan), managers_of(view, self_id, releases), roles_of(view))
            if wanted != settled or now_s - checked_s >= CHECK_INTERVAL_S:
                settled, checked_s = None, now_s
                try:
                    if isinstance(await controller.tick(*wanted), Settled):
                        settled = wanted
                except PyswarmError as exc:
                    log.warning("etcd cannot be checked or changed at the moment", reason=str(exc))
        await clock.sleep(TICK_S)


def managers_of(view: View, self_id: str, releases: Mapping[str, Release]) -> EtcdHosts:
    """Returns what the etcd controller needs to know of the managers: their addresses, which are alive, and their
    etcd releases.

    This manager always counts as alive.
    """
    managers = view.nodes.managers()
    ready = (n for n in managers if n.status.state is NodeState.READY or n.status.engineless)
    # The host of a locked manager runs no etcd.
    alive = {n.id for n in ready if not is_locked(n.description)} | {self_id}
    return EtcdHosts(
        self_id=self_id,
        addrs={n.id: n.underlay_addr for n in managers},
        alive=frozenset(alive),
        releases={n.id: releases[n.id] for n in managers if n.id in releases},
    )


def roles_of(view: View) -> dict[str, str]:
    """Returns the etcd role, ``manager`` or ``worker``, by etcd user. Every node is a user.

    With autolock, each manager has a second user with the role ``worker``, which its host uses while it is locked.
    """
    roles = {n.id: "manager" if n.spec.role is NodeRole.MANAGER else "worker" for n in view.nodes.values()}
    if view.cluster is not None and view.cluster.unlock_key:
        roles |= {locked_name(node_id): "worker" for node_id, role in roles.items() if role == "manager"}
    return roles
