"""Managers in one process, with real gRPC and certificates on loopback.

A stand-in for Raft commits at once to every manager's store.
"""

import asyncio
import shutil
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TypeVar

import grpc.aio
import pytest
from prometheus_client import CollectorRegistry

from pyswarm.common.backupstores.keys import new_recovery_key
from pyswarm.common.errors import NotLeader, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.runtime.tcp_probe import TcpProbeResult
from pyswarm.common.security.tls import SERVER_OPTIONS, TLSIdentity
from pyswarm.common.types import (
    SECOND_NS,
    Cluster,
    ClusterSpec,
    ManagerStatus,
    Node,
    NodeDescription,
    NodeRole,
    NodeSpec,
)
from pyswarm.common.types.backup_store import BackupStores
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.control.backup_stores import BackupStoreControl
from pyswarm.manager.control.context import ControlContext
from pyswarm.manager.control.nodes import RaftMembers
from pyswarm.manager.control.saved_logs import find_saved
from pyswarm.manager.control.servicer import ControlServicer
from pyswarm.manager.monitoring.events import EventFeed, EventsServicer
from pyswarm.manager.monitoring.status.collector import StatusCollector
from pyswarm.manager.monitoring.usage.loop import UsageLoop
from pyswarm.manager.nodes.enginelinks import EngineLinks, EngineLinksServicer, EngineSockets
from pyswarm.manager.nodes.logs import LogBroker, LogBrokerServicer, LogsServicer
from pyswarm.manager.nodes.queries import NodeQueriesServicer, QueryBroker
from pyswarm.manager.nodes.streams.hub import StreamHub
from pyswarm.manager.tasks.dispatcher import Dispatcher, DispatcherServicer
from pyswarm.manager.tasks.dispatcher.withdrawals import Withdrawals
from pyswarm.manager.tasks.images import ImageNeeds, ImagesServicer, ImageSupply, LayerCache, LayerCacheLimits
from pyswarm.manager.volume_data.backups.keeping.read_only import ReadOnlyCatalog
from pyswarm.manager.volume_data.backups.scheduling.surveys import Surveys
from pyswarm.manager.volume_data.backupstores.buckets import Buckets
from pyswarm.manager.volume_data.backupstores.relay import RepositoryRelay
from pyswarm.manager.volume_data.operations.jobs import JobRunner
from pyswarm.proto.callbudget import CallBudgetInterceptor
from pyswarm.proto.roles import RoleInterceptor
from pyswarm.proto.v1 import (
    dispatcher_pb2_grpc,
    enginelink_pb2_grpc,
    events_pb2_grpc,
    images_pb2_grpc,
    logs_pb2_grpc,
    nodequery_pb2_grpc,
)
from support.deadline import Deadline, pace
from support.pki import Pki
from support.shorthand_client import ShorthandClient

T = TypeVar("T")
QUERY_TIMEOUT_S = 1.0


async def eventually(probe: Callable[[], T | Awaitable[T]], what: str, timeout_s: float = 10.0) -> T:
    """Calls ``probe`` until it returns something true. Fails with ``what`` after ``timeout_s`` seconds."""
    deadline = Deadline(timeout_s)
    while True:
        value = probe()
        found = await value if isinstance(value, Awaitable) else value
        if found:
            return found
        if deadline.is_over:
            pytest.fail(f"not within {timeout_s:g} s: {what}")
        await asyncio.sleep(0.01)


@dataclass(frozen=True)
class Seat:
    """A member of the Raft group."""

    node_id: str
    addr: str


@dataclass
class InstantRaft:
    """A stand-in for Raft that applies each entry to every manager's store at once. The test decides who leads."""

    stores: list[Store] = field(default_factory=list)
    leader: Seat | None = None
    index: int = 0
    broken: bool = False
    #: While it is cleared nothing is committed or confirmed, as when the leader is cut off from the others.
    reachable: asyncio.Event = field(default_factory=asyncio.Event)
    #: How many changes leaders were given, whether they were committed or not.
    proposed: int = 0
    #: How often leaders asked whether they still lead, whether that was confirmed or not.
    barriers: int = 0

    def __post_init__(self) -> None:
        self.reachable.set()

    async def propose(self, command: bytes) -> bytes:
        self.proposed += 1
        await asyncio.sleep(0)
        await self.reachable.wait()
        if self.broken:
            raise Unavailable("no quorum")
        self.index += 1
        results = [store.apply(self.index, command) for store in self.stores]
        return results[0]

    def seat(self, node_id: str) -> "RaftSeat":
        return RaftSeat(self, node_id)


@dataclass(frozen=True)
class RaftSeat:
    """One manager's interface to ``InstantRaft``, in place of its Raft node."""

    raft: InstantRaft
    node_id: str
    timeout_extension_s: float = 0.0
    cut_off_s: float = 0.0

    @property
    def is_leader(self) -> bool:
        return self.raft.leader is not None and self.raft.leader.node_id == self.node_id

    @property
    def leader(self) -> Seat | None:
        return self.raft.leader

    @property
    def term(self) -> int:
        return 1

    async def read_barrier(self) -> None:
        if not self.is_leader:
            raise NotLeader
        self.raft.barriers += 1
        await self.raft.reachable.wait()

    async def propose(self, command: bytes) -> bytes:
        if not self.is_leader:
            raise NotLeader
        return await self.raft.propose(command)


async def _no_answer(_addr: str, _limit_s: float) -> TcpProbeResult:
    """Reports every address as unreachable without probing it, as the addresses of these swarms' nodes are made
    up.
    """
    return TcpProbeResult.UNREACHABLE


@dataclass
class TestManager:
    """One manager's listener with the control and dispatcher services."""

    __test__ = False

    identity: TLSIdentity
    store: Store
    seat: Seat
    server: grpc.aio.Server
    control: ControlServicer
    dispatcher: Dispatcher
    logs: LogBroker
    events: EventFeed
    queries: QueryBroker
    engines: EngineSockets
    supply: ImageSupply
    layer_cache: LayerCache
    collectors: CollectorRegistry
    etcd: dict[str, tuple[list[str], bytes, str]]
    streams: StreamHub
    usage: UsageLoop

    @property
    def addr(self) -> str:
        return self.seat.addr


class TestCluster:
    """Some managers and a store with their node objects. The first leads until told otherwise."""

    __test__ = False

    def __init__(
        self,
        pki: Pki,
        group: "Callable[[RaftSeat], RaftMembers] | None" = None,
        cache_limits: LayerCacheLimits | None = None,
    ) -> None:
        self.pki = pki
        self.cache_limits = cache_limits or LayerCacheLimits(free_bytes=0, free_share=0.0)
        self.group = group
        self.raft = InstantRaft()
        self.managers: list[TestManager] = []
        self.owner = TaskGroupOwner("test-cluster")
        self.clients: list[ShorthandClient] = []
        #: By node ID. A test that adds a read-only store runs the leader's loop itself.
        self.read_only_catalogs: dict[str, ReadOnlyCatalog] = {}
        #: The ids of managers whose connections to the others count as ended.
        self.dead: set[str] = set()

    @property
    def store(self) -> Store:
        """The leader's store."""
        return self.managers[0].store

    async def add_manager(self) -> TestManager:
        identity = self.pki.identity("manager", addr="127.0.0.1")
        store = Store(SystemClock())
        raft = self.raft.seat(identity.node_id)
        store.bind(raft.propose)
        self.raft.stores.append(store)
        collectors = CollectorRegistry()
        interceptor = self._interceptor(store, raft)
        queries = QueryBroker(
            store,
            raft,
            SystemClock(),
            is_reachable=lambda node_id: node_id not in self.dead,
            timeout_s=QUERY_TIMEOUT_S,
        )
        self.owner.spawn(queries.run(), "queries")
        links = EngineLinks(store, SystemClock())
        engines = EngineSockets(links, Path(tempfile.mkdtemp(prefix="pyswarm-engines-")))
        usage = UsageLoop(store, SystemClock(), queries)
        logs = LogBroker(
            store, raft, partial(find_saved, store, queries), clock=SystemClock(), collectors=collectors
        )
        status = StatusCollector(
            store,
            raft,
            SystemClock(),
            queries=queries,
            node_usage=lambda: usage.ledger.current.nodes,
            read_logs=logs.read,
            is_reachable=lambda node_id: node_id not in self.dead,
        )
        shared = ControlContext(store, raft, SystemClock(), queries)
        read_only = ReadOnlyCatalog(store, SystemClock(), Buckets())
        self.read_only_catalogs[identity.node_id] = read_only
        control = ControlServicer(
            shared,
            identity,
            admit=interceptor.check,
            collectors=collectors,
            usage=usage,
            engines=engines,
            status=status,
            backup_stores=BackupStoreControl(shared, Buckets(), list, read_only),
            stores_read=lambda _lost_id: asyncio.sleep(0, ()),
            surveys=Surveys(JobRunner(store, queries, SystemClock(), identity.node_id), SystemClock()),
            managers=self.group(raft) if self.group is not None else None,
        )
        etcd: dict[str, tuple[list[str], bytes, str]] = {}
        # No time to wait for hosts, as there is no etcd here that they could follow.
        withdrawals = Withdrawals(SystemClock(), timeout_s=0.0, reconnect_timeout_s=0.0)
        dispatcher = Dispatcher(
            store,
            raft,
            clock=SystemClock(),
            etcd_info=lambda node_id: etcd.get(node_id, ([], b"", "")),
            collectors=collectors,
            withdrawals=withdrawals,
            jitter_s=0.1,
            restart_grace_s=0.5,
            probe=_no_answer,
        )
        budgets = CallBudgetInterceptor(SystemClock(), collectors)
        server = grpc.aio.server(interceptors=(interceptor, budgets), options=SERVER_OPTIONS)
        control.add_to(server)
        dispatcher_pb2_grpc.add_DispatcherServicer_to_server(DispatcherServicer(dispatcher), server)
        enginelink_pb2_grpc.add_EngineLinksServicer_to_server(EngineLinksServicer(links), server)
        events = EventFeed(store, raft, caught_up=lambda: True, clock=SystemClock(), collectors=collectors)
        events_pb2_grpc.add_EventsServicer_to_server(EventsServicer(events), server)
        logs_pb2_grpc.add_LogBrokerServicer_to_server(LogBrokerServicer(logs), server)
        logs_pb2_grpc.add_LogsServicer_to_server(LogsServicer(logs, raft, identity), server)
        nodequery_pb2_grpc.add_NodeQueriesServicer_to_server(NodeQueriesServicer(queries), server)
        layer_cache = LayerCache(
            Path(tempfile.mkdtemp(prefix="pyswarm-images-")), SystemClock(), self.cache_limits
        )
        supply = ImageSupply(layer_cache, ShorthandClient(identity), identity.node_id, SystemClock())
        streams = StreamHub(store, SystemClock())
        needs = ImageNeeds(store, lambda: supply._leader.list_images(), SystemClock())
        images = ImagesServicer(supply, layer_cache, needs, store, raft, identity.node_id, streams)
        images_pb2_grpc.add_ImagesServicer_to_server(images, server)
        port = server.add_secure_port("127.0.0.1:0", identity.server_credentials())
        await server.start()
        seat = Seat(identity.node_id, f"127.0.0.1:{port}")
        # Its address is known only now.
        RepositoryRelay(store, queries, streams, Buckets(), SystemClock(), seat.addr)
        supply._leader = ShorthandClient(identity, seat.addr, retry_timeout_s=0.3)
        self.clients.append(supply._leader)
        manager = TestManager(
            *(
                identity,
                store,
                seat,
                server,
                control,
                dispatcher,
                logs,
                events,
                queries,
                engines,
                supply,
                layer_cache,
            ),
            *(collectors, etcd, streams, usage),
        )
        self.managers.append(manager)
        return manager

    def _interceptor(self, store: Store, raft: RaftSeat) -> RoleInterceptor:
        def is_removed(node_id: str) -> bool:
            return store.view.cluster is not None and node_id in store.view.cluster.removed_nodes

        return RoleInterceptor(self.pki.cluster_id, is_removed, leads=lambda: raft.is_leader)

    async def start(self, managers: int, heartbeat_s: float) -> None:
        for _ in range(managers):
            await self.add_manager()
        self.raft.leader = self.managers[0].seat
        cluster = Cluster(
            backup_stores=BackupStores(recovery_key=new_recovery_key()),
            id=self.pki.cluster_id,
            spec=ClusterSpec(heartbeat_period_ns=round(heartbeat_s * SECOND_NS)),
            root_ca_cert=self.pki.root_pem,
            root_ca_key=self.pki.key_pem,
        )

        def build(tx: Transaction) -> None:
            tx.create(cluster)
            for number, manager in enumerate(self.managers, 1):
                tx.create(
                    Node(
                        id=manager.seat.node_id,
                        spec=NodeSpec(role=NodeRole.MANAGER),
                        description=NodeDescription(hostname=f"m{number}"),
                        manager_status=ManagerStatus(addr=manager.addr),
                    )
                )

        await self.store.update(build)

    async def add_worker(self, hostname: str = "w1") -> TLSIdentity:
        """Adds a worker's node to the store, and returns the worker's TLS identity."""
        identity = self.pki.identity("worker")
        node = Node(id=identity.node_id, description=NodeDescription(hostname=hostname))
        await self.store.update(lambda tx: tx.create(node))
        return identity

    def client(self, manager: int = 0, identity: TLSIdentity | None = None) -> ShorthandClient:
        target = self.managers[manager]
        client = ShorthandClient(identity or target.identity, target.addr, retry_timeout_s=0.3)
        self.clients.append(client)
        return client

    async def stop(self) -> None:
        for client in self.clients:
            await client.close()
        await self.owner.stop()
        for manager in self.managers:
            await manager.supply.stop()
            shutil.rmtree(manager.layer_cache._folder)
            await manager.engines.stop()
            shutil.rmtree(manager.engines._folder)
            await manager.control.close()
            await manager.server.stop(grace=None)
            await manager.store.close()
            manager.store.validate()


@asynccontextmanager
async def running_cluster(
    managers: int = 1,
    heartbeat_s: float | None = None,
    group: Callable[[RaftSeat], RaftMembers] | None = None,
    cache_limits: LayerCacheLimits | None = None,
) -> AsyncIterator[TestCluster]:
    """Yields a cluster of managers on loopback. At the end, stops them and checks their stores' invariants."""
    cluster = TestCluster(Pki(), group, cache_limits)
    try:
        await cluster.start(managers, heartbeat_s or pace())
        yield cluster
    finally:
        await cluster.stop()
