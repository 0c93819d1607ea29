"""Builds the parts of a manager that depend on its Raft log, and lists the loops that the leader runs."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path

from prometheus_client import CollectorRegistry

from pyswarm.common.backups.swarm_file import encode_backup
from pyswarm.common.backupstores.objects import ObjectStore
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.manager.ca.replacement import RootReplacement
from pyswarm.manager.cluster.membership import rescue
from pyswarm.manager.cluster.membership.group import ManagerGroup, RoleReconciler
from pyswarm.manager.cluster.membership.peers import PeerNetwork
from pyswarm.manager.cluster.overlaymap.etcd import EtcdManagement
from pyswarm.manager.consensus.leading.components import Component
from pyswarm.manager.consensus.leading.redating import RedatingLoop
from pyswarm.manager.consensus.raft import (
    RaftNode,
)
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.control.saved_logs import find_saved
from pyswarm.manager.control.swarm_backups import make_backup
from pyswarm.manager.monitoring.events import EventFeed
from pyswarm.manager.monitoring.timeline.recorder import TimelineRecorder
from pyswarm.manager.monitoring.usage.loop import UsageLoop
from pyswarm.manager.nodes.logs import LogBroker
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.nodes.streams.hub import StreamHub
from pyswarm.manager.resources.allocator import Allocator
from pyswarm.manager.resources.domains.loop import CertificateLoop
from pyswarm.manager.resources.volume_records.path_loop import PathKeeper
from pyswarm.manager.resources.volume_records.presence import PresenceWatcher
from pyswarm.manager.resources.volume_records.rejoin import RejoinWatcher
from pyswarm.manager.resources.zones.loop import ZoneLoop
from pyswarm.manager.tasks.deployments.loop import DeploymentLoop
from pyswarm.manager.tasks.dispatcher import Dispatcher
from pyswarm.manager.tasks.dispatcher.withdrawals import Withdrawals
from pyswarm.manager.tasks.image_checks.loop import ImageCheckLoop
from pyswarm.manager.tasks.images import ImageLoop, ImageSupply, LayerCache
from pyswarm.manager.tasks.orchestrator import CanaryLoop, Orchestrator, TaskReaper, VersionFollower
from pyswarm.manager.tasks.scheduler.scheduler import Scheduler
from pyswarm.manager.volume_data.backups.keeping.catalog import BackupCatalog
from pyswarm.manager.volume_data.backups.keeping.read_only import ReadOnlyCatalog
from pyswarm.manager.volume_data.backups.scheduling.copy_loop import CopyLoop
from pyswarm.manager.volume_data.backups.scheduling.loop import BackupLoop
from pyswarm.manager.volume_data.backups.scheduling.metrics import BackupMetrics
from pyswarm.manager.volume_data.backups.scheduling.surveys import Surveys
from pyswarm.manager.volume_data.backups.verifying.verify_loop import VerificationLoop
from pyswarm.manager.volume_data.backupstores.buckets import Buckets
from pyswarm.manager.volume_data.backupstores.relay import OwnDisk, RepositoryRelay
from pyswarm.manager.volume_data.databases import DatabaseKeeper
from pyswarm.manager.volume_data.drills.loop import DrillLoop
from pyswarm.manager.volume_data.kinds import KINDS
from pyswarm.manager.volume_data.move_out import MoveOutLoop
from pyswarm.manager.volume_data.operations.jobs import JobRunner
from pyswarm.manager.volume_data.operations.loop import OperationLoop
from pyswarm.manager.volume_data.recovery.images import StoredImages
from pyswarm.manager.volume_data.recovery.sync import StoreSync
from pyswarm.manager.volume_data.standby.loop import StandbyLoop
from pyswarm.manager.volume_data.synchronous.loop import SynchronousLoop


class Parts:
    """Builds and holds the manager's components that the leader's loops or the gRPC services use.

    ``restored`` is the file that marks a swarm that was restored from a backup.
    """

    def __init__(
        self,
        store: Store,
        raft: RaftNode,
        group: ManagerGroup,
        peers: PeerNetwork,
        *,
        identity: TLSIdentity,
        clock: Clock,
        collectors: CollectorRegistry,
        advertise: str,
        restored: Path,
        supply: ImageSupply,
        layer_cache: LayerCache,
        backup_disk: ObjectStore | None = None,
    ) -> None:
        self._store = store
        self._identity = identity
        self._clock = clock
        self._collectors = collectors
        self.raft = raft
        self.group = group
        self.timeline = TimelineRecorder(store, raft, clock)
        store.narrate = self.timeline.narrate
        withdrawals = Withdrawals(clock)
        self.etcd = EtcdManagement(
            store, identity, raft, clock, collectors, on_synced=withdrawals.synced, is_connected=peers.is_connected
        )
        self.queries = queries = QueryBroker(store, raft, clock, is_reachable=group.is_reachable)
        self.synchronous = SynchronousLoop(store, raft, clock, queries)
        self.dispatcher = Dispatcher(
            store,
            raft,
            clock=clock,
            etcd_info=self.etcd.info_for,
            collectors=collectors,
            withdrawals=withdrawals,
            initial_grace_s=lambda: rescue.grace_left_s(restored, clock.now()),
            lost_primaries=lambda: self.synchronous.reports.lost_primaries(store.view),
            queries=queries,
        )

        def is_caught_up() -> bool:
            return raft.leader is not None and raft.applied_index >= raft.commit_index

        self.events = EventFeed(store, raft, caught_up=is_caught_up, clock=clock, collectors=collectors)
        self.logs = LogBroker(store, raft, partial(find_saved, store, queries), clock=clock, collectors=collectors)
        self.jobs = JobRunner(store, queries, clock, identity.node_id)
        self.surveys = Surveys(self.jobs, clock)
        self.operations = OperationLoop(store, clock, self.jobs, KINDS, collectors)
        BackupMetrics(store, clock, collectors)
        self.usage = UsageLoop(store, clock, queries)
        self.streams = StreamHub(store, clock)
        self.buckets = Buckets()
        own_disk = None if backup_disk is None else OwnDisk(identity.node_id, backup_disk, is_caught_up)
        relay = RepositoryRelay(store, queries, self.streams, self.buckets, clock, advertise, own_disk)
        self.stored_images = StoredImages(store, relay, self.buckets, supply, layer_cache, clock)
        supply.fallback = self.stored_images.load
        self.store_sync = StoreSync(store, clock, self.buckets, self._read_backup, self.stored_images.save)
        self.catalog = BackupCatalog(store, clock, relay.send)
        self.read_only_catalog = ReadOnlyCatalog(store, clock, self.buckets)
        self.image_loop = ImageLoop(store, clock, queries)

    def leaders_loops(self) -> Sequence[tuple[str, Component]]:
        """Returns (name, component) for each of the background loops that run while this manager leads, in the
        order in which they are started.
        """
        store, clock = self._store, self._clock
        replacement = RootReplacement(
            store,
            self._identity.node_id,
            clock,
            is_reachable=self.group.is_reachable,
            etcd_healthy_at_s=self.etcd.healthy_at_s,
        )
        return (
            # These two start before the dispatcher, because an agent listens for log orders and queries as soon as
            # it has a session.
            ("logs", self.logs),
            ("queries", self.queries),
            ("dispatcher", self.dispatcher),
            ("usage", self.usage),
            ("redating", RedatingLoop(store, clock, self.usage.clock_offsets_s)),
            ("allocator", Allocator(store, clock)),
            ("scheduler", Scheduler(store, clock)),
            ("orchestrator", Orchestrator(store, clock)),
            ("versions", VersionFollower(store, clock)),
            ("canaries", CanaryLoop(store, clock, self.usage.comparison_of)),
            ("deployments", DeploymentLoop(store, clock)),
            ("reaper", TaskReaper(store, clock)),
            ("paths", PathKeeper(store, clock)),
            ("volume-presence", PresenceWatcher(store, clock, self.queries)),
            ("rejoin", RejoinWatcher(store, clock, self.queries)),
            ("images", self.image_loop),
            ("image-checks", ImageCheckLoop(store, clock, self.queries)),
            ("operations", self.operations),
            ("databases", DatabaseKeeper(store, clock, self.queries)),
            ("move-out", MoveOutLoop(store, clock, self.jobs, self.queries)),
            ("standby", StandbyLoop(store, clock, self.jobs, self.queries, self._collectors)),
            ("synchronous", self.synchronous),
            ("backup-catalog", self.catalog),
            ("read-only-stores", self.read_only_catalog),
            ("backup-verification", VerificationLoop(store, clock, self._identity.node_id)),
            ("backup-copies", CopyLoop(store, clock, self.catalog.wait_until_read, self.surveys)),
            ("backups", BackupLoop(store, clock, self.surveys, self._identity.node_id)),
            ("drills", DrillLoop(store, clock, lambda: self.usage.ledger.current)),
            ("backupstores", self.store_sync),
            ("zones", ZoneLoop(store, clock)),
            ("certificates", CertificateLoop(store, clock)),
            ("etcd", self.etcd),
            ("roles", RoleReconciler(store, self.group, clock)),
            ("ca", replacement),
        )

    async def _read_backup(self) -> bytes:
        return encode_backup(await make_backup(self._store, self.raft, self._clock))
