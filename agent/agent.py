"""Builds the agent of a node from its parts: the session with the leader, the tasks, the engine's monitor, and the
features that answer the leader's queries.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
from prometheus_client import CollectorRegistry

from pyswarm.agent.drills.job import Drills
from pyswarm.agent.engine import DockerEngine, Engine, EngineEvent, EngineUnavailable
from pyswarm.agent.engine.api import VOLUME_REMOVED
from pyswarm.agent.host.engine_monitor import ENGINE_TIMEOUT_S, EngineMonitor
from pyswarm.agent.host.facts import HostFacts, first_description
from pyswarm.agent.host.listening import register_listeners_query
from pyswarm.agent.host.usage.kernel import KernelCounters
from pyswarm.agent.host.usage.sampler import UsageSampler
from pyswarm.agent.images.queries import register_image_queries
from pyswarm.agent.images.removal import ImageRemoval
from pyswarm.agent.images.task_images import TaskImages
from pyswarm.agent.images.transfer import SwarmImages
from pyswarm.agent.leader.applied import AppliedFence
from pyswarm.agent.leader.enginelink import ManagerLinks
from pyswarm.agent.leader.execsignals import register_signal_query
from pyswarm.agent.leader.leave_notice import send_leave_notice
from pyswarm.agent.leader.queries import QueryFeed
from pyswarm.agent.leader.recorded_volumes import RecordedVolumes
from pyswarm.agent.leader.session import LeaderSession
from pyswarm.agent.leader.volume_removal import LocalVolumeRemoval
from pyswarm.agent.logs import LogFeed
from pyswarm.agent.logs.saved import LogSaver, SavedLogs
from pyswarm.agent.metrics import AgentMetrics
from pyswarm.agent.network.dataplane import DataPlane, register_network_queries
from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.agent.secrets.files import FOLDER, MemoryDirectories, TaskFiles
from pyswarm.agent.secrets.tmpfs import TmpfsDirectories
from pyswarm.agent.tasks.binds import path_states
from pyswarm.agent.tasks.db import WRITE_LIMIT_S, TaskDB, TaskJournal, hanging_write_error
from pyswarm.agent.tasks.move_images import provide_images
from pyswarm.agent.tasks.reports import StatusReports
from pyswarm.agent.tasks.worker import Worker
from pyswarm.agent.volumes.backups.checks import CheckJobs
from pyswarm.agent.volumes.backups.comparison.job import ComparisonJob
from pyswarm.agent.volumes.backups.copy_job import CopyJob
from pyswarm.agent.volumes.backups.jobs import BackupJobs
from pyswarm.agent.volumes.backups.sources import BackupSources
from pyswarm.agent.volumes.conversion import Conversions
from pyswarm.agent.volumes.drbd.volumes import SynchronousVolumes
from pyswarm.agent.volumes.jobs import Jobs
from pyswarm.agent.volumes.local.claimed import ClaimedVolumes
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.monitor import VolumeMonitor
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.agent.volumes.local.task_use import TaskUseRecord
from pyswarm.agent.volumes.moves.mover import Mover
from pyswarm.agent.volumes.replacement import Replacements
from pyswarm.agent.volumes.replication.jobs import VolumeReplicator
from pyswarm.agent.volumes.stores import Repositories
from pyswarm.agent.volumes.sync.jobs import SyncJobs
from pyswarm.common.backupstores.disk import DiskStore
from pyswarm.common.causes import NodeCause
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.errors import NodeConflict, PyswarmError, Unavailable
from pyswarm.common.nodes.control import AttachOptions, ContainerAttachment
from pyswarm.common.nodes.host_report import collect_report
from pyswarm.common.nodes.isolation_support import without_filter
from pyswarm.common.nodes.public_addrs import with_public_addrs
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import Containment
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.credentials import credentials_in, with_credentials
from pyswarm.common.security.node_proof import NodeProof
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.system.data_dirs import daemon_dirs
from pyswarm.common.system.durable import hanging_writes
from pyswarm.common.types import NodeDescription, TaskStatus
from pyswarm.common.types.failures import MAX_FAILURES, Failure
from pyswarm.overlay.api import name_servers
from pyswarm.proto import queries
from pyswarm.proto.jobs import PROVIDE_IMAGES
from pyswarm.proto.synchronous import SynchronousClient
from pyswarm.proto.v1 import dispatcher_pb2

log = get_logger("agent")

DATABASE = "tasks.db"
#: The file that records which volumes tasks have mounted.
TASK_VOLUMES = "task-volumes"
#: The file that names the volumes of which the swarm has records.
RECORDED_VOLUMES = "recorded-volumes"
#: The directory for image layers on their way to other hosts, for saved images, and for the lists of images that
#: pyswarm has added here.
IMAGES = "images"
#: The directory with a file for each pause of containers that has not ended. Containers are paused while their
#: volumes are copied, as for a backup.
PAUSES = "pauses"
#: The directory with the ends of the logs of removed containers.
SAVED_LOGS = "saved-logs"
WITHDRAWN_TIMEOUT_S = 2.0
LINGER_S = 0.2
#: How long a standalone container waits until its network is set up on this host.
ATTACH_TIMEOUT_S = 20.0
#: The longest pause after a failure of a loop without which the node would soon count as down.
_URGENT_PAUSE_S = 2.0
_CLEANUP_HINT = "joining or initialising a swarm on this host removes them"


class Agent:
    """Runs this node's share of the cluster's tasks. Stopping the agent leaves the containers running.

    When the agent learns that this node was removed from the cluster, it awaits ``on_removed`` with the reason,
    stops its tasks, and opens no further session with the leader. ``on_conflict`` is called when the leader
    refuses the session because another host has this node's identity. ``etcd_version`` is given on a manager, and
    returns the version of the etcd that is installed on this host, or an empty string. ``proofs`` are signed
    statements by which the host can prove under which node IDs it was in this swarm before it left and joined
    again. ``is_saturated`` returns whether the host has no processor time to spare, and ``failures`` returns what
    fails in pyswarm's processes on this host. ``own_data`` is the folder with all of the host's own data, and is
    ``data_dir`` by default.
    """

    def __init__(
        self,
        *,
        identity: TLSIdentity,
        managers: Sequence[str],
        engine: Engine,
        overlay: DataPlane,
        volumes: VolumeStore,
        data_dir: str,
        run_dir: str,
        swarm_socket: str,
        clock: Clock,
        collectors: CollectorRegistry,
        underlay_addr: str,
        data_path_addr: str = "",
        manager_port: int = 2377,
        mtu: int = 0,
        public_addrs: tuple[str, ...] = (),
        proofs: Sequence[NodeProof] = (),
        on_session: Callable[[dispatcher_pb2.SessionMessage], None],
        on_removed: Callable[[str], Awaitable[None]],
        on_conflict: Callable[[], None] = lambda: None,
        etcd_version: Callable[[], Awaitable[str]] | None = None,
        is_saturated: Callable[[], bool] = lambda: False,
        failures: Callable[[], tuple[Failure, ...]] = tuple,
        has_daily_backup: Callable[[], bool] = lambda: False,
        engine_timeout_s: float = ENGINE_TIMEOUT_S,
        folders: MemoryDirectories | None = None,
        own_data: Path | None = None,
    ) -> None:
        self._identity = identity
        self._credentials = credentials_in(identity)
        self._overlay = overlay
        self._engine = engine
        self._on_session = on_session
        self._on_removed = on_removed
        self._on_conflict = on_conflict
        self._failures = failures
        self._own_data = own_data or Path(data_dir)
        self._clock = clock
        self._metrics = AgentMetrics(collectors)
        if isinstance(engine, DockerEngine):
            engine.set_observer(self._metrics.observe_call)
        # The journal's writer has its own task group, because it must run until all users of the journal have
        # stopped.
        self._tasks = TaskGroupOwner("agent")
        self._journal_tasks = TaskGroupOwner("agent")
        self._journal = TaskJournal(
            TaskDB(Path(data_dir) / DATABASE), clock, self._journal_tasks, self._description_changed
        )
        self._reports = StatusReports(lambda ids: is_saturated() and self._worker.are_in_burst(ids))
        self._applied = AppliedFence()
        self._images = SwarmImages(
            engine.image_store,
            clock,
            lambda: self._identity,
            lambda name: self._session.managers_for(name),
            Path(data_dir) / IMAGES,
        )
        self._saved_logs = SavedLogs(Path(data_dir) / SAVED_LOGS, clock, volumes.floor_bytes)
        self.log_saver = LogSaver(engine, self._saved_logs, clock, lambda: self._worker.observed_tasks)
        self._logs = LogFeed(engine, self._saved_logs, clock)
        self._build_volumes(volumes, data_dir, run_dir, collectors)
        self._worker: Worker = Worker(
            node_id=identity.node_id,
            engine=engine,
            images=self._images,
            overlay=overlay,
            journal=self._journal,
            clock=clock,
            tasks=self._tasks,
            metrics=self._metrics,
            reports=self._reports,
            files=TaskFiles(folders or TmpfsDirectories(Path(run_dir) / FOLDER), self._tasks),
            logs=self._logs,
            volumes=self._volumes,
            task_use=self.task_use,
            describe=lambda: self.description,
            swarm_socket=swarm_socket,
        )
        self._links = ManagerLinks(engine, lambda: self._identity)
        self._build_backup_stores(volumes)
        self._build_jobs(volumes, run_dir)
        leader = SynchronousClient(lambda: self._identity, lambda: self._session.leader_first())
        self._synchronous = SynchronousVolumes(identity.node_id, engine, self._volumes, leader, clock)
        self._usage = self._usage_sampler(volumes, data_dir)
        self._queries = QueryFeed(self._query_handlers(proofs, run_dir), clock)
        self._engine_monitor = EngineMonitor(
            engine,
            clock,
            self._metrics,
            description=first_description(),
            on_up=self._engine_up,
            audit=self._worker.audit,
            on_down=self._worker.engine_down,
            on_event=self._engine_event,
            on_description=self._description_changed,
            timeout_s=engine_timeout_s,
        )
        self._session: LeaderSession = LeaderSession(
            identity=identity,
            managers=managers,
            underlay_addr=underlay_addr,
            data_path_addr=data_path_addr,
            manager_port=manager_port,
            etcd_version=etcd_version or _no_etcd,
            describe=lambda: self.description,
            worker=self._worker,
            reports=self._reports,
            applied=self._applied,
            clock=clock,
            metrics=self._metrics,
            on_session=self._session_message,
            alongside=self._serve_leader,
            has_daily_backup=has_daily_backup,
        )
        self._host = HostFacts(
            clock,
            data_path_addr or underlay_addr,
            self._worker.host_ports,
            self._description_changed,
            mtu,
            public_addrs,
        )
        self._started = False
        self._role_error = ""
        #: The reason why the HTTPS proxy does not work; empty if it works.
        self.proxy_error = ""
        self._wireguard_key = self._wireguard_error = ""
        self._can_filter = True

    def _build_volumes(
        self, volumes: VolumeStore, data_dir: str, run_dir: str, collectors: CollectorRegistry
    ) -> None:
        """Builds the parts that keep and watch this host's volumes, and that know which of them are needed."""
        self._volumes = HostVolumes(self._engine, volumes, own_dirs=(str(data_dir), str(run_dir)))
        self.task_use = TaskUseRecord(self._engine, Path(data_dir) / TASK_VOLUMES)
        self._recorded_volumes = RecordedVolumes(self._engine, Path(data_dir) / RECORDED_VOLUMES)
        self._claimed_volumes = ClaimedVolumes(self._engine, self._volumes)
        self.volume_removal = LocalVolumeRemoval(self._volumes, self.task_use, self._recorded_volumes)
        self._volume_monitor = VolumeMonitor(self._volumes, self._clock, collectors, self._description_changed)

    def _build_backup_stores(self, volumes: VolumeStore) -> None:
        """Builds the backup store on this host's disk, and the access to all backup stores."""
        self._backup_disk = DiskStore(
            volumes.backups_dir,
            os.uname().nodename,
            volumes.free_bytes,
            lambda needed_bytes: volumes.trash.make_room(volumes.backups_dir, needed_bytes),
        )
        self._repositories = Repositories(
            self._backup_disk,
            lambda: self._identity,
            lambda name: self._session.managers_for(name),
            self._clock,
            manager_on=lambda node_id: self._session.manager_on(node_id),
        )

    def _build_jobs(self, volumes: VolumeStore, run_dir: str) -> None:
        """Builds and registers the handlers of the jobs that the leader can order, such as moves and backups."""
        engine, clock = self._engine, self._clock
        self._jobs = Jobs(clock, lambda: self._identity)
        replicator = VolumeReplicator(engine, self._volumes)
        replicator.register(self._jobs)
        Conversions(engine, self._volumes, self._jobs)
        self._syncs = SyncJobs(self._volumes, self._jobs, clock)
        Mover(engine, self._volumes, clock).register(self._jobs)
        self._jobs.register(PROVIDE_IMAGES, partial(provide_images, TaskImages(engine, self._images)))
        Replacements(engine, self._volumes).register(self._jobs)
        self._backup_sources: BackupSources | None = None
        self._drills: Drills | None = None
        if isinstance(engine, DockerEngine):
            self._drills = Drills(
                engine, volumes, self._repositories, self._images, clock, lambda: self.description
            )
            self._drills.register(self._jobs)
            pauses = engine.pauses(Path(run_dir) / PAUSES)
            replicator.register_sets(self._jobs, pauses)
            self._backup_sources = BackupSources(self._volumes, pauses, clock)
            backups = BackupJobs(self._volumes, self._backup_sources, self._repositories, lambda: self._identity)
            backups.register(self._jobs)
            CheckJobs(self._backup_sources, self._repositories).register(self._jobs)
            ComparisonJob(self._volumes, self._backup_sources, self._repositories).register(self._jobs)
            CopyJob(self._backup_sources, self._repositories).register(self._jobs)

    def _usage_sampler(self, volumes: VolumeStore, data_dir: str) -> UsageSampler:
        return UsageSampler(
            self._clock,
            KernelCounters(),
            containers=self._worker.running_containers,
            requests=self._overlay.request_totals,
            take_task_requests=self._overlay.take_task_requests,
            data_dirs=lambda: (
                *daemon_dirs(data_dir),
                *(self._engine.data_dirs if isinstance(self._engine, DockerEngine) else ()),
            ),
            trash_bytes=volumes.trash.yielding_bytes,
        )

    def _query_handlers(self, proofs: Sequence[NodeProof], run_dir: str) -> QueryHandlers:
        """Returns a registry with the handlers of all queries that the leader can send to this node."""
        handlers = QueryHandlers()
        for feature in (self._volumes, self._jobs, self._syncs, self._repositories, self._links, self._usage):
            feature.register_queries(handlers)
        self._claimed_volumes.register_queries(handlers)
        handlers.register(queries.ORDER_COPIES, self._synchronous.take_orders)
        register_image_queries(handlers, self._engine, self._images)
        register_network_queries(handlers, self._overlay, self._worker.repair_networks)
        register_listeners_query(handlers, self._engine)
        register_signal_query(handlers, self._engine)
        handlers.register(queries.INSPECT_BINDS, path_states)
        handlers.register(queries.FIND_SAVED_LOGS, self.log_saver.find)
        handlers.register(queries.PING, lambda _: None)
        handlers.register(queries.NODE_PROOFS, lambda _: list(proofs))
        if run_dir:
            handlers.register(queries.NODE_REPORT, lambda _: asyncio.to_thread(collect_report, run_dir))
        return handlers

    async def start(self) -> None:
        """Loads the tasks that an earlier agent stored, and starts the background loops, such as those that watch
        the engine and the host, and the loop that connects to the leader.
        """
        self._worker.load(await self._journal.open())
        self._started = True
        self._engine.before_removal = self.log_saver.before_removal
        self._backup_disk.remove_unfinished()
        self._tasks.keep(self._synchronous.start, "synchronous-volumes")
        self._tasks.keep(self._engine_monitor.run, "engine", longest_pause_s=_URGENT_PAUSE_S)
        self._tasks.keep(self._host.run, "host")
        if self._backup_sources is not None:
            self._tasks.keep(self._backup_sources.remove_leftovers, "backup-leftovers")
        if self._drills is not None:
            self._tasks.keep(self._drills.remove_leftovers, "drill-leftovers")
        if isinstance(self._engine, DockerEngine):
            self._tasks.keep(
                partial(self._claimed_volumes.run, self._engine.keeper, self._clock), "claimed-volumes"
            )
        self._tasks.keep(self._volume_monitor.run, "volumes")
        self._tasks.keep(self._volumes.upkeep.run, "volume-upkeep")
        self._tasks.keep(self._volumes.store.trash.run, "trash")
        self._tasks.keep(self._saved_logs.run, "saved-logs")
        self._tasks.keep(partial(self._volumes.foreign_use.run, self._clock), "foreign-use")
        self._tasks.keep(partial(self.task_use.run, self._clock), "task-use")
        self._tasks.keep(partial(self._recorded_volumes.run, self._clock), "recorded-volumes")
        self._tasks.keep(self._usage.run, "usage")
        self._tasks.keep(self._images.cleanup.run, "build-cache")
        self._tasks.keep(self._run_session, "session", longest_pause_s=_URGENT_PAUSE_S)

    async def _run_session(self) -> None:
        """Keeps a session with the leader until this node is removed from the swarm, and then stops the node's
        tasks and published ports. If another host has this node's identity, it only calls ``on_conflict``.
        """
        # The first description that the leader gets should already have the facts about the engine and the host.
        await self._engine_monitor.asked()
        # The leader must hear of a fact that cannot be read, so the session does not depend on the facts.
        with Containment("agent.host", None):
            await self._host.refresh()
        try:
            reason = await self._session.run()
        except NodeConflict:
            self._on_conflict()
            return
        log.warning("this node was removed from the swarm: stopping its tasks", reason=reason)
        await self._on_removed(reason)
        await self._synchronous.fail_frozen_writes()
        await self._worker.complete(())
        try:
            await self._overlay.leave_mesh()
        except PyswarmError as exc:
            log.warning("published ports stay open on this host until it leaves the swarm", reason=str(exc))

    def _session_message(self, message: dispatcher_pb2.SessionMessage) -> None:
        self._volumes.trash.set_retention(message.volumes.trash_s)
        self._saved_logs.set_retention(message.saved_logs_s)
        self._recorded_volumes.set(message.volumes.recorded)
        self._claimed_volumes.set(message.volumes.claimed)
        self._on_session(message)

    async def _serve_leader(self, identity: TLSIdentity, addr: str) -> None:
        """Serves the leader's requests for logs and its queries, for as long as one session lasts."""
        self._synchronous.report()
        await until_first_ends(self._logs.serve(identity, addr), self._queries.serve(identity, addr))

    async def stop(self) -> None:
        """Stops the agent's background work, including its session with the leader, and closes the task database.
        Containers and networks stay as they are.
        """
        await self._tasks.stop()
        await self._queries.stop()
        await self._jobs.stop()
        await self._synchronous.stop()
        await self._repositories.stop()
        await self._links.stop()
        await self._images.stop()
        self._engine.before_removal = None
        await self._journal_tasks.stop()
        if self._started:
            self._started = False
            await self._journal.close()
            self._metrics.close()

    async def leave(self, managers: Sequence[str]) -> str:
        """Takes this node out of the swarm: stops the agent for good, removes the containers of the node's tasks
        and the cluster's networks, and tries to notify ``managers``.

        Returns a warning for the user that says what could not be removed, or an empty string. Some failures, such
        as a failed notification, are only logged.
        """
        await self.stop()
        is_notified = await self._withdraw(managers)
        warning, statuses = "", {}
        await self._synchronous.fail_frozen_writes()
        try:
            unremoved = await self._worker.remove_everything()
            if names := [*unremoved.containers, *(f"network {name}" for name in unremoved.networks)]:
                warning = f"these could not be removed: {', '.join(names)}; {_CLEANUP_HINT}"
            if not unremoved.containers:
                statuses = self._worker.final_statuses()
            if isinstance(self._engine, DockerEngine):
                await self._engine.keeper.keep(())
        except PyswarmError as exc:
            log.warning("left the swarm without removing the containers of this node", reason=str(exc))
            warning = f"containers and networks of the swarm stay on this host ({exc}); {_CLEANUP_HINT}"
            await self._leave_overlay()
        warnings = (warning, await self._synchronous.leave(), await self._volumes.upkeep.leave())
        warning = "; ".join(filter(None, warnings))
        await self._worker.remove_files()
        if is_notified and (reason := await send_leave_notice(self._identity, managers, statuses)):
            log.warning("left the swarm without notifying the managers", reason=reason)
        return warning

    async def _withdraw(self, managers: Sequence[str]) -> bool:
        """Tells the managers that this node is leaving, and waits briefly until its tasks are out of load
        balancing, so that other hosts send them no more traffic. Returns whether a manager was notified.
        """
        if not managers:
            return False
        if reason := await send_leave_notice(self._identity, managers, {}):
            log.warning("left the swarm without notifying the managers", reason=reason)
            return False
        with suppress(TimeoutError):
            async with asyncio.timeout(WITHDRAWN_TIMEOUT_S):
                await self._overlay.until_withdrawn()
                # Other hosts learn of the withdrawal at the same moment, and requests may still be under way.
                await self._clock.sleep(LINGER_S)
        return True

    async def _leave_overlay(self) -> None:
        try:
            await self._worker.leave_overlay()
        except PyswarmError as exc:
            log.warning("left the swarm without removing the overlay's devices", reason=str(exc))

    async def attach(self, options: AttachOptions) -> ContainerAttachment:
        """Reserves an address on an overlay network for a standalone container, and returns the container's
        network settings once the network is set up on this host.

        Raises the error with which the leader refuses the address or the setup of the network fails. Unavailable
        is raised, for example, if there is no session with the leader or the setup takes too long.
        """
        self._worker.check_address(options.addr)
        task_id = await self._session.attach(options)
        try:
            async with asyncio.timeout(ATTACH_TIMEOUT_S):
                attachment = await self._worker.attached(task_id, options.container_id)
            network = attachment.network
            has_egress = not self._worker.is_internal(network.network_id)
            # A takeover connects the container to the egress network itself, which then could not be corrected.
            egress = await self._engine.ensure_egress() if has_egress else ""
            return ContainerAttachment(
                place_id=task_id,
                network=network.name,
                addr=attachment.addr,
                mac=attachment.mac,
                nameservers=name_servers(network.gateway, egress=has_egress),
                egress=egress if options.egress else "",
            )
        except TimeoutError as exc:
            self._worker.detach(task_id)
            raise Unavailable(f"network {options.network} is not ready on this host yet; try again") from exc
        except PyswarmError:
            self._worker.detach(task_id)
            raise

    @property
    def image_removal(self) -> ImageRemoval:
        """The object that removes and prunes this host's images when a user asks for that."""
        return self._images.removal

    def detach(self, place_id: str) -> None:
        """Releases the overlay address that ``attach`` reserved for a standalone container, unless a container
        has it. ``place_id`` is the ID of the reservation, from the result of ``attach``.
        """
        self._worker.detach(place_id)

    def set_identity(self, identity: TLSIdentity) -> None:
        """Switches to a renewed certificate, and reopens the session with it."""
        self._identity = identity
        self._credentials = credentials_in(identity)
        self._session.set_identity(identity)

    def removed(self, reason: str) -> None:
        """Notes that this node was removed from the cluster. The agent then ends its session for good and stops
        its tasks.
        """
        self._session.removed(reason)

    @property
    def nat_warning(self) -> str:
        """The leader's warning that NAT keeps other nodes from reaching this node's containers, or an empty
        string.
        """
        return self._session.nat_warning

    def move(self, underlay_addr: str, data_path_addr: str = "") -> None:
        """Switches to new IP addresses of this host, and reopens the session so that the leader learns of them at
        once. Other nodes reach this host at ``underlay_addr``. Containers' traffic uses ``data_path_addr``
        instead, unless that is empty.
        """
        self._host.move(data_path_addr or underlay_addr)
        self._session.move(underlay_addr, data_path_addr)

    @property
    def managers(self) -> Sequence[str]:
        """The managers' addresses (``ip:port``) at which the agent looks for the leader."""
        return self._session.managers

    def add_managers(self, managers: Sequence[str]) -> None:
        """Adds manager addresses (``ip:port``) at which the agent looks for the leader."""
        self._session.add_managers(managers)

    def set_role_error(self, reason: str) -> None:
        """Reports to the managers why this node does not work in its role (manager or worker) yet. An empty
        ``reason`` clears the error.
        """
        if reason != self._role_error:
            self._role_error = reason
            self._description_changed()

    def applied(self, fence: tuple[int, int], *, asked: bool) -> None:
        """Records that this host has applied the overlay map up to the version ``fence``. ``asked`` means that the
        leader waits for the confirmation, which is then sent at once.
        """
        self._applied.put(fence, asked=asked)

    def set_draining(self, task_ids: frozenset[str]) -> None:
        """Tells the leader which tasks are out of load balancing while requests at this host's proxy depend on
        when they stop. A plain ID in ``task_ids`` means that the task still has open requests. An ID followed by
        ``!`` or ``!!`` means that delayed requests wait for the task's replacement.
        """
        self._applied.set_draining(task_ids)

    @property
    def connected(self) -> bool:
        """Whether there is a session with the leader."""
        return self._session.connected

    @property
    def error(self) -> str:
        """The reason why there is no session with the leader, or an empty string."""
        return self._session.error

    @property
    def description(self) -> NodeDescription:
        """The description that this node reports to the leader: facts about its host and engine, and its current
        errors.
        """
        description = with_format(self._host.added_to(self._engine_monitor.description), NEWEST_FORMAT)
        description = with_public_addrs(with_credentials(description, self._credentials), self._host.public_addrs)
        if not self._can_filter:
            description = without_filter(description)
        engine_error = description.engine_error or self.disk_error
        is_about_disk = bool(engine_error) and not description.engine_error
        failures = self._failures()
        if (removal := self._worker.hanging_removal) is not None:
            failures = (*failures, removal)
        return msgspec.structs.replace(
            description,
            engine_error=engine_error,
            engine_cause=NodeCause.DISK_NOT_WRITABLE if is_about_disk else None,
            role_error=self._role_error,
            volume_space=self._volume_monitor.space,
            wireguard_key=self._wireguard_key,
            wireguard_error=self._wireguard_error,
            proxy_error=self.proxy_error,
            failures=failures[:MAX_FAILURES],
        )

    def set_wireguard(self, key: str, error: str) -> None:
        """Reports this host's public WireGuard key to the leader, or the ``error`` that explains why there is no
        key.
        """
        self._wireguard_key, self._wireguard_error = key, error
        self._description_changed()

    def set_can_filter(self, can_filter: bool) -> None:
        """Reports to the leader whether this host can filter the frames of bridges, as isolated networks need."""
        self._can_filter = can_filter
        self._description_changed()

    def set_proxy_error(self, reason: str) -> None:
        """Reports to the leader why the HTTPS proxy does not work. An empty ``reason`` clears the error."""
        self.proxy_error = reason
        self._description_changed()

    @property
    def disk_error(self) -> str:
        """The reason why this node cannot write its own data, and therefore gets no new tasks; empty if it can."""
        for path in hanging_writes(WRITE_LIMIT_S):
            # One volume may hang by itself, as while it waits for its synchronous standby.
            if path.is_relative_to(self._own_data) and not path.is_relative_to(self._volumes.store.directory):
                return self._journal.error or hanging_write_error(path)
        return self._journal.error

    @property
    def statuses(self) -> dict[str, TaskStatus]:
        """The last observed status of each task of this node, by task ID."""
        return self._worker.statuses

    async def _engine_up(self) -> None:
        """Has logs, volumes and tasks checked again after the engine has become available, and creates the egress
        network.
        """
        self._logs.engine_up()
        self._volumes.foreign_use.request_scan()
        self.task_use.request_scan()
        self._claimed_volumes.request_check()
        await self._worker.engine_up()
        try:
            # Tools expect this network on every member of a swarm, with or without tasks.
            await self._engine.ensure_egress()
        except EngineUnavailable:
            raise
        except PyswarmError as exc:
            log.warning("cannot create the egress network yet", reason=str(exc))

    def _engine_event(self, event: EngineEvent) -> None:
        """Passes an event of the engine on to the parts of the agent that it concerns."""
        if event.task_id:
            self._logs.engine_event(event)
        elif event.action == "die":
            self._host.container_ended()
            self._claimed_volumes.request_check()
        elif event.action == VOLUME_REMOVED:
            self.task_use.volume_removed(event.volume_name)
            self._volumes.upkeep.volume_removed(event.volume_name)
        self._volumes.foreign_use.engine_event(event)
        self._worker.engine_event(event)

    def _description_changed(self) -> None:
        self._session.description_changed()


async def _no_etcd() -> str:
    return ""
