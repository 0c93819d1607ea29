"""Serves the calls of the managers' gRPC service Control (``proto.control.calls``). Most calls are forwarded to
the leader, which authorises and audits those that need a role. All calls are counted in the metrics.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from functools import partial
from typing import Any

import grpc
import grpc.aio
from google.protobuf.message import Message
from prometheus_client import CollectorRegistry, Counter, Histogram

from pyswarm.common.election_times import LONGEST_ELECTION_S
from pyswarm.common.errors import PyswarmError, Unavailable
from pyswarm.common.runtime.metric_labels import PublicLabel
from pyswarm.common.security.origin import ORIGIN, origin_in
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types.operation import OperationProgress
from pyswarm.manager.access.audit import Auditor, AuditTrail
from pyswarm.manager.access.users import UserActions, require_caller
from pyswarm.manager.access.users.advice import advice_for_user
from pyswarm.manager.ca.changes import CAChanges
from pyswarm.manager.consensus.leading.forward import (
    ELECTION_TIMEOUT_SHARE,
    NO_LEADER,
    POLL_S,
    LeaderCalls,
    forwarded_by,
)
from pyswarm.manager.control.backup_stores import BackupStoreControl
from pyswarm.manager.control.cluster import ClusterControl
from pyswarm.manager.control.context import ControlContext
from pyswarm.manager.control.domains import DomainControl
from pyswarm.manager.control.engine_reach import EngineReach
from pyswarm.manager.control.handler_table import HANDLERS, Handler, HandlerContext
from pyswarm.manager.control.host_loss import HostLossControl
from pyswarm.manager.control.images import ImageControl
from pyswarm.manager.control.network_check import NetworkCheckControl
from pyswarm.manager.control.network_isolation import NetworkIsolationControl
from pyswarm.manager.control.network_paths import NetworkPaths
from pyswarm.manager.control.networks import NetworkControl
from pyswarm.manager.control.newer_images import NewerImageControl
from pyswarm.manager.control.node_failover import NodeFailoverControl
from pyswarm.manager.control.nodes import NodeHandlers, RaftMembers
from pyswarm.manager.control.notify import NotifyControl
from pyswarm.manager.control.operations import OperationControl
from pyswarm.manager.control.projects.drills import DrillControl
from pyswarm.manager.control.projects.history import ProjectHistory
from pyswarm.manager.control.projects.locks import ProjectLocks
from pyswarm.manager.control.projects.rollback import ProjectRollback
from pyswarm.manager.control.reads import Reads
from pyswarm.manager.control.rebalance import RebalanceControl
from pyswarm.manager.control.recovery import RecoveryControl
from pyswarm.manager.control.registries import RegistryControl
from pyswarm.manager.control.secrets_configs import FileControl
from pyswarm.manager.control.service_lifecycle import ServiceLifecycle
from pyswarm.manager.control.services import ServiceControl
from pyswarm.manager.control.stack_check import StackCheck
from pyswarm.manager.control.stack_compare import StackComparison
from pyswarm.manager.control.status import StatusControl
from pyswarm.manager.control.takeover import TakeoverControl
from pyswarm.manager.control.timeline import TimelineControl
from pyswarm.manager.control.usage import UsageControl
from pyswarm.manager.control.users import UserControl
from pyswarm.manager.control.volumes.backups import VolumeBackups
from pyswarm.manager.control.volumes.baselines import Baselines
from pyswarm.manager.control.volumes.copies import VolumeCopies
from pyswarm.manager.control.volumes.hosts import HostSearch
from pyswarm.manager.control.volumes.listing import VolumeControl
from pyswarm.manager.control.volumes.mounted import MountedVolumes
from pyswarm.manager.control.volumes.paths import PathHandlers
from pyswarm.manager.control.volumes.projects import ProjectDataControl
from pyswarm.manager.control.volumes.removal import VolumeRemoval
from pyswarm.manager.control.volumes.trash import TrashControl
from pyswarm.manager.control.volumes.undelete import UndeleteControl
from pyswarm.manager.control.volumes.unsent import UnsentData
from pyswarm.manager.control.volumes.update import VolumeUpdates
from pyswarm.manager.control.why import WhyControl
from pyswarm.manager.control.zones import ZoneControl
from pyswarm.manager.monitoring.status.collector import StatusCollector
from pyswarm.manager.monitoring.usage.loop import UsageLoop
from pyswarm.manager.nodes.enginelinks import EngineSockets
from pyswarm.manager.tasks.images import ImageCopies
from pyswarm.manager.volume_data.backups.keeping.catalog import StoresRead
from pyswarm.manager.volume_data.backups.scheduling.surveys import Surveys
from pyswarm.proto.control.calls import CALLS, SERVICE, Call, Reply, Request
from pyswarm.proto.errors import abort_with
from pyswarm.proto.multiplex import STREAM_METHOD
from pyswarm.proto.multiplex.server import Admit, CallServer, Method
from pyswarm.proto.v1 import calls_pb2

#: The timeout of a call whose caller has set no deadline.
DEFAULT_TIMEOUT_S = 30.0
#: How long after its start a manager makes local calls wait for the replay of its log, which needs a leader.
REPLAY_TIMEOUT_S = LONGEST_ELECTION_S


class ControlServicer:
    """The gRPC server side of the service Control, through which users' requests read and change the swarm. It
    passes each call to its handler, or forwards the call to the leader.

    Every manager runs this servicer. Only managers may call it (``proto.roles``); ``admit`` checks that for calls
    that come on a multiplexed stream.
    """

    def __init__(
        self,
        shared: ControlContext,
        identity: TLSIdentity,
        *,
        admit: Admit,
        collectors: CollectorRegistry,
        usage: UsageLoop,
        engines: EngineSockets,
        backup_stores: BackupStoreControl,
        stores_read: StoresRead,
        surveys: Surveys,
        status: StatusCollector,
        managers: RaftMembers | None = None,
        progress: Callable[[str], OperationProgress] = lambda _operation_id: OperationProgress(),
        has_replayed: Callable[[], bool] = lambda: True,
    ) -> None:
        store, raft, clock, queries = shared
        self._store = store
        self._clock = clock
        self._has_replayed = has_replayed
        self._replay_deadline_s = clock.monotonic() + REPLAY_TIMEOUT_S
        no_leader = managers.no_leader if managers is not None else lambda: NO_LEADER
        why_no_leader = managers.why_no_leader if managers is not None else no_leader
        self._leader = LeaderCalls(raft, identity, clock, no_leader)
        self._node_id = identity.node_id
        self._trail = AuditTrail(store, clock)
        self.auditor = Auditor(self._trail, store, identity.node_id, clock)
        nodes = NodeHandlers(shared, managers, status.losses.facts)
        volumes = VolumeControl(shared)
        trash = TrashControl(shared)
        volume_copies = VolumeCopies(shared)
        mounted = MountedVolumes(store, queries)
        image_copies = ImageCopies(store, queries)
        domains = DomainControl(shared, status.domains)
        users = UserActions(store, clock)
        registries = RegistryControl(shared)
        locks, check = ProjectLocks(shared), StackCheck(shared, mounted)
        self._stack_check = check
        project_data = ProjectDataControl(shared, surveys, stores_read, backup_stores.read_only)
        self.rollbacks = ProjectRollback(
            shared, locks=locks, check=check, copies=image_copies, auditor=self.auditor, data=project_data
        )
        controls = (
            backup_stores,
            check,
            domains,
            locks,
            nodes,
            registries,
            volume_copies,
            volumes,
            Baselines(shared),
            project_data,
            ClusterControl(shared, CAChanges(identity, clock)),
            DrillControl(shared, usage),
            EngineReach(shared, engines, self._leader, identity.node_id),
            FileControl(shared),
            HostSearch(shared, image_copies),
            HostLossControl(shared, status.losses, stores_read),
            ImageControl(shared, image_copies),
            TakeoverControl(shared, image_copies),
            NetworkCheckControl(shared),
            NetworkControl(shared),
            NetworkIsolationControl(shared),
            NetworkPaths(shared),
            NewerImageControl(shared),
            PathHandlers(shared),
            NodeFailoverControl(shared, status.losses, stores_read),
            NotifyControl(shared, identity.node_id),
            OperationControl(shared, volumes, progress),
            ProjectHistory(shared, locks, image_copies),
            self.rollbacks,
            Reads(shared, nodes, self._trail, users, registries),
            RebalanceControl(shared),
            RecoveryControl(shared, nodes, status.losses, stores_read),
            ServiceControl(shared, mounted, image_copies),
            ServiceLifecycle(shared),
            StackComparison(shared, image_copies),
            StatusControl(shared, self._leader, status, why_no_leader),
            TimelineControl(shared),
            trash,
            UndeleteControl(shared, trash, volumes),
            UnsentData(shared),
            UsageControl(shared, usage, status.losses, status.domains),
            UserControl(users, self.auditor),
            VolumeBackups(shared, volumes),
            VolumeRemoval(shared, volumes),
            VolumeUpdates(shared, volumes),
            WhyControl(shared, volume_copies, domains, status),
            ZoneControl(shared),
        )
        self._owners = {call: HANDLERS[call].owner_among(controls) for call in CALLS}
        self._methods = {
            call: Method(
                call.request.FromString, partial(self._serve, call, HANDLERS[call]), call.reply.SerializeToString
            )
            for call in CALLS
        }
        multiplexed = {call.name: method for call, method in self._methods.items() if not call.large_reply}
        self._streams = CallServer(SERVICE.full_name, multiplexed, admit)
        self._requests = Counter(
            "pyswarm_control_requests_total",
            "Calls of the Control service",
            (PublicLabel("method"), PublicLabel("code")),
            registry=collectors,
        )
        self._latency = Histogram(
            "pyswarm_control_request_seconds",
            "Time to answer a call",
            (PublicLabel("method"),),
            registry=collectors,
        )

    def add_to(self, server: grpc.aio.Server) -> None:
        """Registers all calls with a gRPC server, and the stream that multiplexes calls (``proto.multiplex``)."""
        handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {
            call.name: grpc.unary_unary_rpc_method_handler(method.run, method.parse, method.serialize)
            for call, method in self._methods.items()
        }
        handlers[STREAM_METHOD] = grpc.stream_stream_rpc_method_handler(
            self._session, calls_pb2.Calls.FromString, calls_pb2.Answers.SerializeToString
        )
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE.full_name, handlers),))

    def close_streams(self) -> None:
        """Prepares to stop: tells callers to send their next calls to another manager."""
        self._streams.close()

    async def close(self) -> None:
        """Stops the background work, and closes the audit trail and the connections to other managers."""
        await self._stack_check.close()
        await self._trail.close()
        await self._leader.close()

    async def _session(
        self, requests: AsyncIterator[calls_pb2.Calls], grpc_context: Any
    ) -> AsyncIterator[calls_pb2.Answers]:
        async for answers in self._streams.serve(requests, grpc_context):
            yield answers

    async def _serve(
        self, call: Call[Request, Reply], handler: Handler[Request, Reply], request: Request, grpc_context: Any
    ) -> Reply:
        """Answers one call, on this manager or through the leader, and records its metrics. Any exception becomes
        a gRPC error.
        """
        start_s = self._clock.monotonic()
        remaining_s = grpc_context.time_remaining()
        timeout_s = DEFAULT_TIMEOUT_S if remaining_s is None else float(remaining_s)
        forwarder = forwarded_by(grpc_context)
        context = HandlerContext(timeout_s, forwarder, forwarder or self._node_id, grpc_context)
        handle = partial(handler.method, self._owners[call], request, context)

        async def on_leader() -> Reply:
            if call.role is None:
                return await handle()
            return await self.auditor.run(
                call.name,
                request,
                grpc_context,
                handle,
                entered=forwarder,
                role=call.role,
                permission=call.permission,
            )

        try:
            ORIGIN.set(origin_in(grpc_context.invocation_metadata() or ()))
            if handler.local(request):
                await self._wait_for_replay(timeout_s)
                reply = await handle()
            else:
                reply = await self._leader.call(
                    call, request, on_leader, forwarded=bool(forwarder), timeout_s=timeout_s
                )
        except Exception as exc:  # noqa: BLE001 - the boundary: every failure becomes an answer
            self._count(call.name, exc.code if isinstance(exc, PyswarmError) else PyswarmError.code, start_s)
            await abort_with(grpc_context, exc)
        self._count(call.name, "ok", start_s)
        self._reword_warnings(reply)
        return reply

    def _reword_warnings(self, reply: Message) -> None:
        """Changes the reply's warnings so that they leave to an admin the commands that the caller may not run."""
        if warnings := getattr(reply, "warnings", None):
            # The call has succeeded, even if it has ended the caller's access.
            with suppress(PyswarmError):
                warnings[:] = advice_for_user(require_caller(self._store.view, ORIGIN.get()), tuple(warnings))

    async def _wait_for_replay(self, timeout_s: float) -> None:
        """Waits a limited time until a restarted manager has replayed its Raft log. Until then the manager has
        only the state in its last snapshot.

        If the wait ends first, this raises Unavailable for a user with a certificate, as the snapshot does not
        know which users were removed since. Other callers go on.
        """
        deadline_s = min(self._replay_deadline_s, self._clock.monotonic() + timeout_s * ELECTION_TIMEOUT_SHARE)
        while not self._has_replayed() and self._clock.monotonic() < deadline_s:
            await self._clock.sleep(POLL_S)
        if not self._has_replayed() and (origin := ORIGIN.get()) is not None and origin.certificate:
            raise Unavailable(
                "this manager restarted without a leader and cannot check users yet: "
                "ask one that was not restarted, or run the command on its host"
            )

    def _count(self, method: str, code: str, start_s: float) -> None:
        """Records a call's result and duration in the metrics. This is done before the caller gets the answer, so
        that the caller finds the call counted.
        """
        self._requests.labels(method, code).inc()
        self._latency.labels(method).observe(self._clock.monotonic() - start_s)
