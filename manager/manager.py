"""Puts the parts of a manager together: Raft, the replicated store, the gRPC server and the server for joining
hosts (by default on the ports 2377 and 2378), and the leader's loops.
"""

import asyncio
import math
from collections.abc import Callable, Mapping, Sequence
from contextvars import Context
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import grpc.aio
from prometheus_client import CollectorRegistry

from pyswarm.common.backupstores.objects import ObjectStore
from pyswarm.common.compatibility import previous_release
from pyswarm.common.errors import FailedPrecondition, Unavailable
from pyswarm.common.nodes.ballast import fill_ballast
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.tls import SERVER_OPTIONS, TLSIdentity
from pyswarm.common.system import strict_path
from pyswarm.manager.access.port_room import PortRoom
from pyswarm.manager.ca.service import CAServicer
from pyswarm.manager.cluster.locking.daily_backups import DailyBackupLock
from pyswarm.manager.cluster.locking.disklock import DiskLock
from pyswarm.manager.cluster.locking.hostidentity import HostIdentity
from pyswarm.manager.cluster.membership import rescue
from pyswarm.manager.cluster.membership.bootstrap import store_bootstrap
from pyswarm.manager.cluster.membership.formats import Formats, record_format
from pyswarm.manager.cluster.membership.group import ManagerGroup
from pyswarm.manager.cluster.membership.joining import JoinServer
from pyswarm.manager.cluster.membership.own import OwnMembership
from pyswarm.manager.cluster.membership.peers import GENERATION_KEY, PeerNetwork, check_generation
from pyswarm.manager.cluster.membership.servicer import RaftServicer
from pyswarm.manager.consensus.leading.components import LeaderComponents
from pyswarm.manager.consensus.raft import (
    Keyring,
    LogPace,
    Member,
    RaftConfig,
    RaftGeneration,
    RaftNode,
    UnlockKeys,
)
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.consensus.state.metrics import StoreMetrics
from pyswarm.manager.control.backup_stores import BackupStoreControl
from pyswarm.manager.control.context import ControlContext
from pyswarm.manager.control.servicer import ControlServicer
from pyswarm.manager.control.swarm_backups import BackupsServicer
from pyswarm.manager.conversion import Conversion
from pyswarm.manager.monitoring.events import EventsServicer
from pyswarm.manager.monitoring.notify.loop import Notifier
from pyswarm.manager.monitoring.status.collector import StatusCollector
from pyswarm.manager.monitoring.status.host_loss_facts import ipv4_addresses
from pyswarm.manager.monitoring.status.host_loss_metrics import HostLossMetrics
from pyswarm.manager.monitoring.usage.metrics import UsageMetrics
from pyswarm.manager.nodes.enginelinks import EngineLinks, EngineLinksServicer, EngineSockets
from pyswarm.manager.nodes.logs import LogBrokerServicer, LogsServicer
from pyswarm.manager.nodes.queries import NodeQueriesServicer
from pyswarm.manager.parts import Parts
from pyswarm.manager.resources.domains.metrics import DomainMetrics
from pyswarm.manager.tasks.dispatcher import DispatcherServicer
from pyswarm.manager.tasks.images import ImageNeeds, ImagesServicer, ImageSupply, LayerCache
from pyswarm.manager.volume_data.synchronous.servicer import SynchronousServicer
from pyswarm.overlay.etcd.relay import MapRelay
from pyswarm.proto.callbudget import CallBudgetInterceptor
from pyswarm.proto.control.client import ControlClient
from pyswarm.proto.open_calls import OpenCalls
from pyswarm.proto.roles import RoleInterceptor
from pyswarm.proto.v1 import (
    backup_pb2_grpc,
    ca_pb2_grpc,
    dispatcher_pb2_grpc,
    enginelink_pb2_grpc,
    events_pb2_grpc,
    images_pb2_grpc,
    logs_pb2_grpc,
    nodequery_pb2_grpc,
    raft_pb2_grpc,
)

log = get_logger("manager")

#: The file in the data directory with the first objects of a swarm that this manager is to found.
BOOTSTRAP_FILE = "bootstrap.msgpack"
#: How long calls may still take once the manager stops.
_GRACE_S = 0.2
#: The space that is held back for the Raft log. It has to last until a user has noticed the full disk.
_BALLAST_BYTES = 64 * 1024**2
_BALLAST_INTERVAL_S = 60.0


@dataclass(frozen=True)
class ManagerConfig:
    """The directories and addresses of a manager process. Addresses are ``ip:port``.

    ``peers`` are the managers that a new manager asks to join. ``run_dir`` is a folder on a file system in memory.
    ``serves_service_metrics`` adds the metrics of services and nodes, which are costly in a large swarm.
    ``backup_disk`` has the backups that are stored on this host. ``host_dirs`` are the daemon's directories for
    data and for volumes.
    """

    data_dir: Path
    listen: str
    advertise: str
    peers: Sequence[str]
    certs_dir: Path
    run_dir: Path
    serves_service_metrics: bool = False
    backup_disk: ObjectStore | None = None
    host_dirs: tuple[Path, Path] | None = None


class Manager:
    """Starts and stops everything that a manager process runs: Raft, the store, the servers, and the leader's
    loops.
    """

    def __init__(
        self,
        config: ManagerConfig,
        *,
        identity: TLSIdentity,
        clock: Clock,
        collectors: CollectorRegistry,
        on_failure: Callable[[Exception], None],
        unlock_keys: UnlockKeys | None = None,
    ) -> None:
        self._config = config
        self._identity = identity
        self._clock = clock
        self._collectors = collectors
        self._on_failure = on_failure
        self._owner = TaskGroupOwner("manager")
        self._peers = PeerNetwork(identity, lambda: self._generation)
        self._peers.on_left_behind = on_failure
        self._store = Store(clock)
        StoreMetrics(self._store, collectors)
        self._bootstrap_path = config.data_dir / BOOTSTRAP_FILE
        self._rescue_path = config.data_dir / "force-new-cluster"
        self._raft_folder = config.data_dir / "raft"
        self._keys = Keyring(self._raft_folder, Disk(), unlock_keys)
        self._membership = OwnMembership(identity, config.advertise, config.data_dir, self._keys, clock)
        self._server: grpc.aio.Server | None = None
        self._calls = OpenCalls(spared_prefix="/pyswarm.v1.EngineLinks/")
        self._draining = TaskGroupOwner("draining")
        self._join_server: JoinServer | None = None
        self._raft: RaftNode | None = None
        self._relay: MapRelay | None = None
        self._control: ControlServicer | None = None
        self._links = EngineLinks(self._store, clock)
        self._engines = EngineSockets(self._links, config.run_dir / "engines")
        self._layer_cache = LayerCache(config.data_dir / "images", clock)
        self._client = ControlClient(identity, config.advertise)
        self._supply = ImageSupply(self._layer_cache, self._client, identity.node_id, clock)
        self._leader: LeaderComponents | None = None

    async def start(self) -> None:
        """Opens the Raft log, starts the servers, and joins the Raft group if this manager is new. Raises
        PyswarmError if that fails.
        """
        self._peers.start()
        await asyncio.to_thread(self._layer_cache.clear)
        self._owner.keep(self._layer_cache.run, "layer-cache")
        order = self._rescue_order()
        members = await self._membership.initial_members(
            self._config.peers, founds=strict_path.exists(self._bootstrap_path)
        )
        raft = self._raft = self._open_log(order, members)
        group = ManagerGroup(self._store, raft, self._peers.is_connected, self._peers.refusal_of)
        formats = Formats(self._store, raft, self._clock, self._peers.reads, group.hostname)
        self._store.bind(raft.propose, formats.admit, formats.common_format)
        await raft.start()
        self._follow_lock(raft)
        self._owner.keep(formats.record_upgrade, "upgrade")
        parts = Parts(
            self._store,
            raft,
            group,
            self._peers,
            identity=self._identity,
            clock=self._clock,
            collectors=self._collectors,
            advertise=self._config.advertise,
            restored=self._config.data_dir / "restored",
            supply=self._supply,
            layer_cache=self._layer_cache,
            backup_disk=self._config.backup_disk,
        )
        if self._config.serves_service_metrics:
            UsageMetrics(self._store, raft, parts.usage, self._collectors)
        raft.on_leader(parts.events.check_leader)
        self._owner.keep(parts.events.run, "events")
        self._owner.keep(self._keep_ballast, "ballast")
        conversion = Conversion(self._store, self._clock)
        loops = (("conversion", conversion), *parts.leaders_loops())
        self._leader = LeaderComponents(loops, prepare=partial(self._prepare_leadership, formats, conversion))
        raft.on_leadership(self._leadership_changed)
        await self._listen(parts, formats)
        if members is not None:
            await self._membership.confirm(members)
        else:
            self._owner.keep(partial(self._membership.announce_address, raft), "address")

    @property
    def has_engine_connections(self) -> bool:
        """Whether users are connected to the engines of other nodes, as for ``service exec``."""
        return self._links.has_connections

    async def stop(self, *, drain: bool = False) -> None:
        """Stops the leader's loops, the servers, Raft and the store, in that order. Acknowledged changes are on
        disk already.

        With ``drain``, the connections that this manager tunnels to other nodes' Docker engines, as for ``service
        exec``, stay open until ``close_connections``.
        """
        if self._leader is not None:
            await self._leader.stop()
        if self._join_server is not None:
            await self._join_server.stop()
        await (self._engines.stop_listening() if drain else self._engines.stop())
        await self._supply.stop()
        await self._client.close()
        if self._control is not None:
            self._control.close_streams()
        if self._server is not None and drain:
            self._draining.spawn(self._server.stop(grace=math.inf), "server")
            self._links.close()
            await self._calls.end(_GRACE_S)
        elif self._server is not None:
            await self._server.stop(grace=_GRACE_S)
        if self._control is not None:
            await self._control.close()
        if self._relay is not None:
            await self._relay.close()
        if self._raft is not None:
            await self._raft.stop()
        await self._store.close()
        await self._peers.stop()
        await self._owner.stop()

    async def drained(self) -> None:
        """Waits until the users' connections to other nodes' Docker engines, which ``stop(drain=True)`` has left
        open, have ended.
        """
        await self._engines.drained()

    async def close_connections(self) -> None:
        """Closes the users' connections to other nodes' Docker engines that ``stop(drain=True)`` has left open,
        and stops the gRPC server.
        """
        await self._engines.stop()
        if self._server is not None:
            await self._server.stop(grace=_GRACE_S)
        await self._draining.stop()

    def _open_log(self, order: rescue.RescueOrder | None, members: Sequence[Member] | None) -> RaftNode:
        """Creates and returns this manager's RaftNode, without starting it, and arranges that it is told when
        another manager connects or ends.

        ``order`` is a pending ``--force-new-cluster`` request, or None. ``members`` is the initial membership for
        a new Raft log, or None if this manager has joined before.
        """
        raft = RaftNode(
            RaftConfig(
                data_dir=str(self._raft_folder),
                node_id=self._identity.node_id,
                addr=self._config.advertise,
                cluster_id=self._identity.cluster_id,
                generation=self._membership.generation,
                force_new_cluster=order.id if order is not None else "",
            ),
            self._store,
            self._peers,
            initial_members=members,
            keys=self._keys,
            collectors=self._collectors,
            on_failure=self._on_failure,
            pace=self._log_pace,
        )
        self._peers.on_connected = raft.peer_connected
        self._peers.on_ended = raft.peer_ended
        return raft

    async def _keep_ballast(self) -> None:
        """Holds back the space with which the Raft log goes on when the disk is full, until it is cancelled."""
        while True:
            await asyncio.to_thread(fill_ballast, self._config.data_dir, _BALLAST_BYTES)
            await self._clock.sleep(_BALLAST_INTERVAL_S)

    def _follow_lock(self, raft: RaftNode) -> None:
        """Starts the background tasks that lock or unlock this manager's data and its host's daily backups
        whenever the swarm's keys change.
        """
        files = HostIdentity(self._config.certs_dir, self._config.run_dir, self._config.data_dir)
        lock = DiskLock(self._store, raft, self._keys, self._identity, files, self._clock)
        self._owner.keep(lock.run, "disk-lock")
        if self._config.host_dirs is not None:
            daily = DailyBackupLock(self._store, self._keys, self._config.host_dirs, self._clock)
            self._owner.keep(daily.run, "daily-backups")

    def _leadership_changed(self, leads: bool, term: int) -> None:
        leader = self._leader
        if leader is None:
            return
        # Leadership may begin while a user's request is served. The empty context keeps the leader's loops from
        # acting as that user.
        Context().run(self._owner.spawn, leader.start(term) if leads else leader.stop(), "leadership")

    @property
    def _generation(self) -> RaftGeneration:
        return self._raft.generation if self._raft is not None else RaftGeneration()

    def _log_pace(self) -> LogPace:
        cluster = self._store.view.cluster
        if cluster is None:
            return LogPace()
        given = cluster.spec.raft
        return LogPace(given.snapshot_interval, given.log_entries_for_slow_followers)

    def _rescue_order(self) -> rescue.RescueOrder | None:
        """Returns the pending request to make this node the only manager, which ``--force-new-cluster`` or ``swarm
        restore`` has left in a file, or None if there is no such file.

        If there is a request but this manager never became a Raft member, it removes the file and raises
        FailedPrecondition.
        """
        order = rescue.load_order(self._rescue_path)
        if order is not None and not self._membership.counted_in:
            self._rescue_path.unlink()
            raise FailedPrecondition(
                "this manager has nothing of the swarm yet: it never became a full member. "
                "Run --force-new-cluster on another manager"
            )
        return order

    async def _prepare_leadership(self, formats: Formats, conversion: Conversion) -> None:
        """Prepares the replicated store before the leader's loops start. It adds a new swarm's cluster object and
        first node, and makes this node the only manager if ``--force-new-cluster`` or ``swarm restore`` has
        requested that. Then it converts what earlier releases have stored.

        Raises Unavailable while a connected manager is older than the previous release, and if the store has no
        cluster object afterwards.
        """
        formats.require_supported_managers()
        await store_bootstrap(self._store, self._bootstrap_path, self._keys)
        await rescue.carry_out(self._store, self._rescue_path, self._identity.node_id, self._config.advertise)
        if self._store.view.cluster is None:
            raise Unavailable("the store holds no cluster")
        await record_format(self._store, previous_release.FORMAT)
        await conversion.before_loops()

    async def _listen(self, parts: Parts, formats: Formats) -> None:
        """Starts the gRPC server with all its services, the status and notification loops, and the server for
        joining hosts.
        """
        raft = parts.raft
        interceptor = RoleInterceptor(
            self._identity.cluster_id,
            is_removed=self._is_removed,
            role_of=self._role_of,
            guard=self._guard,
            leads=lambda: raft.is_leader,
            progress=raft,
            clock=self._clock,
        )
        budgets = CallBudgetInterceptor(self._clock, self._collectors)
        room = PortRoom(self._clock)
        server = grpc.aio.server(interceptors=(room, self._calls, interceptor, budgets), options=SERVER_OPTIONS)
        status = StatusCollector(
            self._store,
            raft,
            self._clock,
            queries=parts.queries,
            node_usage=lambda: parts.usage.ledger.current.nodes,
            clock_offsets_s=parts.usage.clock_offsets_s,
            read_logs=parts.logs.read,
            is_reachable=parts.group.is_reachable,
            resolve=ipv4_addresses,
            stored_images=parts.stored_images.known_keys,
            missing_images=lambda: parts.image_loop.missing,
            unsaved_images=lambda: parts.image_loop.unsaved,
            stalled_leaders=lambda: raft.stalled_leaders,
            refused_hosts=parts.dispatcher.conflicts.refused,
            recent_requests=lambda service_id: parts.usage.ledger.recent_requests(service_id),
            comparison_of=parts.usage.comparison_of,
            progress_of=parts.operations.progress,
            node_id=self._identity.node_id,
            disk_trouble=lambda: raft.trouble,
        )
        self._owner.keep(partial(status.run, parts.timeline.record_problems), "status")
        self._owner.keep(status.losses.run, "host-losses")
        node_id, is_reachable = self._identity.node_id, parts.group.is_reachable
        notifier = Notifier(self._store, raft, self._clock, status, node_id=node_id, is_reachable=is_reachable)
        self._owner.keep(notifier.run, "notify")
        self._collectors.register(HostLossMetrics(status.losses))
        DomainMetrics(self._store, self._clock, self._collectors, lambda: status.domains.availability)
        shared = ControlContext(self._store, raft, self._clock, parts.queries)
        self._control = ControlServicer(
            shared,
            self._identity,
            admit=interceptor.check,
            collectors=self._collectors,
            managers=parts.group,
            status=status,
            usage=parts.usage,
            engines=self._engines,
            progress=parts.operations.progress,
            backup_stores=BackupStoreControl(
                shared, parts.buckets, parts.store_sync.statuses, parts.read_only_catalog
            ),
            stores_read=parts.catalog.wait_until_read,
            surveys=parts.surveys,
            has_replayed=lambda: raft.has_replayed,
        )
        parts.operations.do_leader_work = self._control.rollbacks.carry_through
        self._control.add_to(server)
        SynchronousServicer(parts.synchronous).add_to(server)
        dispatcher = DispatcherServicer(parts.dispatcher, parts.etcd.installed)
        dispatcher_pb2_grpc.add_DispatcherServicer_to_server(dispatcher, server)
        enginelink_pb2_grpc.add_EngineLinksServicer_to_server(EngineLinksServicer(self._links), server)
        needs = ImageNeeds(self._store, self._client.list_images, self._clock)
        images = ImagesServicer(
            self._supply, self._layer_cache, needs, self._store, raft, self._identity.node_id, parts.streams
        )
        images_pb2_grpc.add_ImagesServicer_to_server(images, server)
        events_pb2_grpc.add_EventsServicer_to_server(EventsServicer(parts.events), server)
        logs_pb2_grpc.add_LogBrokerServicer_to_server(LogBrokerServicer(parts.logs), server)
        logs_pb2_grpc.add_LogsServicer_to_server(LogsServicer(parts.logs, raft, self._identity), server)
        nodequery_pb2_grpc.add_NodeQueriesServicer_to_server(NodeQueriesServicer(parts.queries), server)
        backups = BackupsServicer(self._store, raft, self._identity, self._clock, self._control.auditor)
        backup_pb2_grpc.add_BackupsServicer_to_server(backups, server)
        ca_pb2_grpc.add_CAServicer_to_server(CAServicer(self._store, self._identity), server)
        self._relay = MapRelay(self._identity, parts.etcd.own_endpoint, admit=self._require_supported)
        server.add_generic_rpc_handlers((self._relay,))
        members = RaftServicer(raft, self._store, self._identity, formats)
        raft_pb2_grpc.add_RaftServicer_to_server(members, server)
        host, _, port = self._config.listen.rpartition(":")
        try:
            server.add_secure_port(self._config.listen, self._identity.server_credentials())
        except RuntimeError as exc:
            raise Unavailable(f"cannot listen on {self._config.listen}: the port is in use") from exc
        await server.start()
        self._server = server
        self._owner.keep(partial(room.run, int(port)), "port-room")
        join_server = JoinServer(identity=self._identity, store=self._store, raft=raft, clock=self._clock)
        await join_server.start(host, int(port) + 1)
        self._join_server = join_server

    def _guard(self, method: str, metadata: Mapping[str, str]) -> None:
        """Raises an error if the gRPC call opens a Raft stream and its ``metadata`` names another Raft generation
        than this manager's. All other calls pass.
        """
        if method == "/pyswarm.v1.Raft/Stream":
            check_generation(metadata.get(GENERATION_KEY, ""), self._generation)

    def _require_supported(self, node_id: str) -> None:
        """Raises FailedPrecondition if the node has last reported a release before the previous release."""
        node = self._store.view.nodes.get(node_id)
        # Only a node that has reported has plugins.
        if node is not None and node.description.engine.plugins:
            previous_release.require_supported_node(node.description)

    def _is_removed(self, node_id: str) -> bool:
        cluster = self._store.view.cluster
        return cluster is not None and node_id in cluster.removed_nodes

    def _role_of(self, node_id: str) -> str | None:
        node = self._store.view.nodes.get(node_id)
        stored = None if node is None else node.spec.role.value
        if node_id != self._identity.node_id or stored == "manager":
            return stored
        # The store of a new manager has not caught up with its own node's joining or promotion yet.
        return stored if stored and self._membership.counted_in else self._identity.role
