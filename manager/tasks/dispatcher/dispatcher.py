"""The dispatcher: the part of the leader that answers the calls of the nodes' agents, and keeps their sessions
(connections that heartbeats keep alive).

It runs four loops. ``routing`` follows the store and wakes the streams to the agents, ``silence`` watches for
silent nodes, ``statuses`` writes task statuses, and ``withdrawals`` delays the stop of a task until it is out of
load balancing.

Sessions are not stored, only what the dispatcher learns about nodes and tasks. A new leader starts from the store,
and gives every node that has not been given up a grace period in which to open a new session.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Collection, Iterable, Iterator, Sequence

import msgspec
from msgspec.structs import replace
from prometheus_client import CollectorRegistry, Counter, Gauge

from pyswarm.common.compatibility import previous_release
from pyswarm.common.errors import NodeRemoved, PermissionDenied, PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES, Containment
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.metric_labels import PublicLabel
from pyswarm.common.runtime.tcp_probe import tcp_probe
from pyswarm.common.security.origin import Origin
from pyswarm.common.security.tls import PeerIdentity
from pyswarm.common.types import (
    SECOND_NS,
    ClusterSpec,
    NodeDescription,
    NodeRole,
    NodeState,
    Volume,
    timestamp,
)
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.access.audit import AuditedRequest
from pyswarm.manager.ca.rotation import roots_for
from pyswarm.manager.consensus.leading.leadership import RaftLeadership, not_leader
from pyswarm.manager.consensus.state import Store, Transaction, View
from pyswarm.manager.consensus.state.requester import acting_for
from pyswarm.manager.consensus.state.retries import ObjectRetries
from pyswarm.manager.nodes.nat import translated_addr, unencrypted_warning, with_public_addr
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.allocator.attachments import AttachmentRequest, attachment
from pyswarm.manager.resources.allocator.removed_containers import ADDRESS_TIMEOUT_S, outlasting_removed_containers
from pyswarm.manager.tasks.dispatcher.conflicts import Conflicts
from pyswarm.manager.tasks.dispatcher.liveness import (
    JITTER_S,
    LEFT_MESSAGE,
    RESTART_GRACE_S,
    Liveness,
    described,
    heartbeat_period_s,
)
from pyswarm.manager.tasks.dispatcher.routing import Router, is_claimed, may_lack_label
from pyswarm.manager.tasks.dispatcher.session import AgentSession, Feed
from pyswarm.manager.tasks.dispatcher.silence import HostProbe, SilenceWatch, probed_host
from pyswarm.manager.tasks.dispatcher.statuses import StatusReport, StatusWriter
from pyswarm.manager.tasks.dispatcher.underlay import (
    check_data_path_free,
    check_free,
    check_underlay_addr,
    in_same_address_space,
)
from pyswarm.manager.tasks.dispatcher.wire import decode_description, decode_report, in_parts
from pyswarm.manager.tasks.dispatcher.wireguard_keys import without_copied_key
from pyswarm.manager.tasks.dispatcher.withdrawals import Withdrawals
from pyswarm.manager.tasks.images.foreign import as_newcomer
from pyswarm.proto.errors import SessionInvalid
from pyswarm.proto.v1 import dispatcher_pb2 as pb

log = get_logger("dispatcher")

_ASSIGNMENTS = "leader.assignments"

#: A function that returns for a node ID: etcd's endpoints, the assignment for the node's own etcd member (empty if
#: it runs none), and why the node cannot run one.
EtcdInfo = Callable[[str], tuple[Sequence[str], bytes, str]]


class Dispatcher:
    """Serves the nodes' agents on the leader: it keeps their sessions, sends each agent its tasks with their
    networks, secrets and configs, and stores the task statuses that agents report.

    It serves only while ``run`` is running, which is while this manager leads. At other times every call of an
    agent raises NotLeader.
    """

    def __init__(
        self,
        store: Store,
        raft: RaftLeadership,
        *,
        clock: Clock,
        etcd_info: EtcdInfo,
        collectors: CollectorRegistry,
        withdrawals: Withdrawals,
        jitter_s: float = JITTER_S,
        restart_grace_s: float = RESTART_GRACE_S,
        initial_grace_s: Callable[[], float] = lambda: 0.0,
        probe: HostProbe = tcp_probe,
        lost_primaries: Callable[[], Collection[str]] = tuple,
        queries: QueryBroker | None = None,
    ) -> None:
        self._store = store
        self._raft = raft
        self._clock = clock
        self._etcd_info = etcd_info
        self._jitter_s = jitter_s
        self._restart_grace_s = restart_grace_s
        self._initial_grace_s = initial_grace_s
        self._probe = probe
        self._lost_primaries = lost_primaries
        self.conflicts = Conflicts(queries, clock)
        self._active = False
        self._check: Callable[[], None] = lambda: None
        self._sessions: dict[str, AgentSession] = {}
        self._liveness = Liveness(jitter_s, restart_grace_s)
        self._statuses = StatusWriter(store, clock)
        self._withdrawals = withdrawals
        self._router = Router(store, self._sessions, withdrawals, self._removed)
        self._sessions_gauge = Gauge("pyswarm_dispatcher_sessions", "Open agent sessions", registry=collectors)
        self._nodes_gauge = Gauge(
            "pyswarm_dispatcher_nodes", "Nodes by state", (PublicLabel("state"),), registry=collectors
        )
        self._heartbeats = Counter(
            "pyswarm_dispatcher_heartbeats_total", "Heartbeats answered", registry=collectors
        )
        self._status_updates = Counter(
            "pyswarm_dispatcher_status_updates_total", "Task statuses reported by agents", registry=collectors
        )
        self._assignments = Counter(
            "pyswarm_dispatcher_assignments_total",
            "Assignment changes sent",
            (PublicLabel("kind"),),
            registry=collectors,
        )

    async def run(self) -> None:
        """Serves the nodes' agents until it is cancelled, which happens when this manager stops leading. All
        sessions then end with NotLeader.
        """
        self._liveness = Liveness(self._jitter_s, self._restart_grace_s)
        self._statuses = StatusWriter(self._store, self._clock)
        liveness = self._liveness
        self._withdrawals.begin(lambda: liveness.live_node_ids(self._clock.monotonic()), self._router.task_changed)
        silence = SilenceWatch(
            self._store,
            self._clock,
            self._liveness,
            self._sessions,
            end=self._fell_silent,
            period_s=self._period_s,
            settled=self._update_gauges,
            probe=self._probe,
            lost_primaries=self._lost_primaries,
            cut_off_s=lambda: self._raft.cut_off_s,
        )
        silence.begin_leading(self._initial_grace_s())
        self._check = silence.check
        self._active = True
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._router.run(), name="dispatcher.follow")
                group.create_task(silence.run(), name="dispatcher.silence")
                group.create_task(self._statuses.run(), name="dispatcher.statuses")
                group.create_task(self._withdrawals.run(), name="dispatcher.withdrawals")
        finally:
            self._active = False
            error = not_leader(self._raft)
            for session in self._sessions.values():
                session.end(error)
            self._sessions.clear()
            self._statuses.close(error)
            self._update_gauges()

    # What agents call

    async def session(
        self, caller: PeerIdentity, request: pb.SessionRequest, peer_host: str
    ) -> AsyncGenerator[pb.SessionMessage, None]:
        """Opens a session for the calling node's agent, and yields a message with the session's ID, the node's
        stored object, the addresses of the managers and of etcd, and further settings such as the heartbeat
        period.

        Yields another message whenever the content changes, until the session ends. ``peer_host`` is the address
        from which the call comes.
        """
        session = await self._register(caller, request, peer_host)
        sent: pb.SessionMessage | None = None
        try:
            while not session.ended:
                session.message_ready.clear()
                message = self._session_message(session)
                if message is not None and message != sent:
                    sent = message
                    yield message
                if not session.ended:
                    await session.message_ready.wait()
        finally:
            if not session.ended:
                self._hung_up(session)
        if session.error is not None:
            raise session.error

    async def _register(self, caller: PeerIdentity, request: pb.SessionRequest, peer_host: str) -> AgentSession:
        """Checks and stores the node's addresses and description, and opens a session that replaces its earlier
        session. An agent that is older than the previous release is refused.
        """
        self._require_active()
        node_id, underlay_addr, data_path_addr = caller.node_id, request.underlay_addr, request.data_path_addr
        public = translated_addr(peer_host, request.local_addrs)
        given = with_public_addr(decode_description(request.description), public)
        if underlay_addr:
            check_underlay_addr(underlay_addr)
        if data_path_addr:
            check_underlay_addr(data_path_addr, "data-path")
        if self._store.view.nodes.get(node_id) is None:
            raise PermissionDenied(f"node {node_id} is not a member of this swarm")
        # This comes before the node counts as heard, so that a refused node is shown as down.
        previous_release.require_supported_node(given)
        self._heard(node_id)
        if node_id in self._sessions and not self._is_leader_at(node_id, underlay_addr):
            await self.conflicts.require_vacant(node_id, given)
            self._heard(node_id)
        storable = self._storable(given)

        def build(tx: Transaction) -> None:
            node = tx.view.nodes.get(node_id)
            if node is None:
                raise PermissionDenied(f"node {node_id} is not a member of this swarm")
            others = in_same_address_space(tx.view, public)
            if underlay_addr:
                check_free(others, node, underlay_addr, peer_host)
            if data_path_addr not in ("", node.data_path_addr):
                check_data_path_free(others, node_id, data_path_addr)
            addr = underlay_addr or node.status.addr or peer_host
            own = without_copied_key(tx.view.nodes.values(), node, storable)
            heard = described(node, own, tx.now, is_locked=caller.is_locked)
            if not node.description.platform.architecture:
                heard = as_newcomer(tx.view, heard, tx.now)
            changed = replace(
                heard,
                status=replace(heard.status, addr=addr),
                underlay_addr=underlay_addr or node.underlay_addr or addr,
                data_path_addr=data_path_addr,
            )
            if changed != node:
                tx.update(changed)

        await self._update_for(node_id, build, "node registers")
        self._require_active()
        old = self._sessions.get(node_id)
        if old is not None:
            old.end(None)
            self._note_daily_backup(old, False)
        session = self._sessions[node_id] = AgentSession(node_id, is_locked=caller.is_locked, public_addr=public)
        session.withheld = None if storable == given else given
        self._withdrawals.opened(node_id)
        self._liveness.opened(node_id, probed_host(peer_host, underlay_addr, request.local_addrs))
        self._check()
        self._update_gauges()
        return session

    def _is_leader_at(self, node_id: str, addr: str) -> bool:
        """Returns whether the node is the leader, and ``addr`` is the leader's own address.

        A daemon at that address is not a clone, whoever else has the node's session.
        """
        leader = self._raft.leader
        return leader is not None and leader.node_id == node_id and leader.addr.rpartition(":")[0] == addr

    def refused(self, node_id: str, addr: str, hostname: str) -> None:
        """Records that the host ``hostname`` at ``addr`` is still running. It was refused a session because it is
        a clone that uses the identity of the node ``node_id``.
        """
        self._require_active()
        self.conflicts.report(node_id, addr, hostname)

    async def heartbeat(
        self, node_id: str, session_id: str, description: bytes, *, has_daily_backup: bool = False
    ) -> float:
        """Notes that the node is alive and whether it has a daily backup, and stores its description if it sent
        one.

        Returns the seconds until the node's next heartbeat is expected.
        """
        session = self._require_session(node_id, session_id)
        self._heard(node_id)
        self._heartbeats.inc()
        self._note_daily_backup(session, has_daily_backup)
        if description:
            await self._store_description(
                session, with_public_addr(decode_description(description), session.public_addr)
            )
        elif session.withheld is not None and self._store.can_store(previous_release.NEW_FORMAT):
            await self._store_description(session, session.withheld)
        return self._period_s()

    def _note_daily_backup(self, session: AgentSession, has_daily_backup: bool) -> None:
        """Notes whether a session's host has a daily backup, and tells the nodes if that is news."""
        if session.has_daily_backup != has_daily_backup:
            session.has_daily_backup = has_daily_backup
            for other in self._sessions.values():
                other.message_ready.set()

    def _has_daily_backup_elsewhere(self, node_id: str) -> bool:
        """Returns whether a connected manager other than the node has a daily backup of the swarm."""
        others = (n for n in self._store.view.nodes.managers() if n.id != node_id)
        sessions = (self._sessions.get(n.id) for n in others if n.spec.role is NodeRole.MANAGER)
        return any(session is not None and session.has_daily_backup for session in sessions)

    def _storable(self, given: NodeDescription) -> NodeDescription:
        """Returns a node's description without what some manager cannot read yet."""
        return given if self._store.can_store(previous_release.NEW_FORMAT) else replace(given, listening_addrs={})

    async def _store_description(self, session: AgentSession, given: NodeDescription) -> None:
        storable = self._storable(given)

        def build(tx: Transaction) -> None:
            node = tx.view.nodes.get(session.node_id)
            if node is not None:
                own = without_copied_key(tx.view.nodes.values(), node, storable)
                tx.update(described(node, own, tx.now, is_locked=session.is_locked))

        await self._update_for(session.node_id, build, "node description")
        session.withheld = None if storable == given else given

    async def assignments(self, node_id: str, session_id: str) -> AsyncGenerator[pb.AssignmentsMessage, None]:
        """Yields numbered messages with the node's tasks and the objects that the node needs, such as networks,
        secrets and configs: first the complete set, then changes, until the session ends.
        """
        session = self._require_session(node_id, session_id)
        feed = session.open_feed(self._clock)
        retries = ObjectRetries(_ASSIGNMENTS, self._store, self._clock)
        try:
            while not feed.closed:
                for message in self._next_messages(feed, retries):
                    yield message
                    if feed.closed:
                        break
                if (delay_s := retries.next_in_s()) is None:
                    await feed.trigger.wait()
                else:
                    await until_first_ends(feed.trigger.wait(), self._clock.sleep(delay_s))
        except Exception as exc:
            # The agent keeps all that it has, and opens another session.
            FAILURES.report(_ASSIGNMENTS, exc, FailedObject("node", node_id))
            raise
        finally:
            session.close_feed(feed)
        if session.error is not None:
            raise session.error

    def _next_messages(self, feed: Feed, retries: ObjectRetries) -> Iterator[pb.AssignmentsMessage]:
        """Yields the messages with the changes of tasks and other objects that are due on ``feed``, the stream to
        one agent. There are several messages if the changes are too large for one.

        The first call yields the complete set, even if that is empty. A later call yields nothing if nothing has
        changed.
        """
        first = feed.sequence == 0
        with retries.round() as due:
            feed.sent.dirty_tasks.update(task.id for task in due)
            changes = feed.sent.next_changes(self._store.view, self._withdrawals.shown, retries.contain)
        if not changes and not first:
            return
        for change in changes:
            self._assignments.labels(change.kind).inc()
        for part, more in in_parts(changes):
            feed.sequence += 1
            yield pb.AssignmentsMessage(
                type=pb.AssignmentsMessage.COMPLETE if first else pb.AssignmentsMessage.INCREMENTAL,
                applies_to=feed.sequence - 1,
                results_in=feed.sequence,
                changes=part,
                more=more,
            )

    def applied(self, node_id: str, session_id: str, fence: tuple[int, int], draining: Iterable[str] = ()) -> None:
        """Records how far the node has applied the overlay map. A task's stop waits for these reports.

        ``fence`` is that of the last write which the node has applied. ``draining`` are the IDs of the tasks to
        which the node's HTTPS proxy still has requests in flight.
        """
        self._require_session(node_id, session_id)
        self._withdrawals.applied(node_id, fence, draining)

    async def update_task_status(
        self, node_id: str, session_id: str, updates: Sequence[pb.TaskStatusUpdate]
    ) -> None:
        """Stores the statuses that a node's agent reports of its own tasks. Reports of tasks that no longer exist
        are dropped.

        If a report is malformed or is about another node's task, the valid reports are stored, and then the first
        such error is raised.
        """
        self._require_session(node_id, session_id)
        heard, refusal = self._decode_own_reports(node_id, updates)
        self._status_updates.inc(len(heard))
        await self._statuses.report(heard)
        if refusal is not None:
            raise refusal

    def _decode_own_reports(
        self, node_id: str, updates: Sequence[pb.TaskStatusUpdate]
    ) -> tuple[dict[str, StatusReport], PyswarmError | None]:
        """Decodes a node's status updates, and returns the valid reports by task ID, and the first error or None.

        An update is refused if it is malformed or is about another node's task. An update about an unknown task is
        dropped.
        """
        tasks, now = self._store.view.tasks, timestamp(self._clock.now())
        heard: dict[str, StatusReport] = {}
        refusal: PyswarmError | None = None
        for update in updates:
            task_id, task = update.task_id, tasks.get(update.task_id)
            try:
                if task is not None and task.node_id != node_id:
                    raise PermissionDenied(f"task {task_id} does not run on node {node_id}")
                seen = decode_report(update, now)
            except PyswarmError as exc:
                refusal = refusal or exc
                continue
            if task is not None:
                heard[task_id] = seen
        return heard, refusal

    async def attach(self, node_id: str, session_id: str, request: AttachmentRequest) -> str:
        """Attaches a user's standalone container on the node to a network. Returns the ID of the task that
        represents it. Waits briefly if another standalone container still has the requested address.
        """
        self._require_session(node_id, session_id)
        task_id = new_id()

        def build(tx: Transaction) -> None:
            if tx.view.nodes.get(node_id) is None:
                raise PermissionDenied(f"node {node_id} is not a member of this swarm")
            tx.create(attachment(tx.view, node_id, task_id, request, tx.now))

        await outlasting_removed_containers(
            self._clock, lambda: self._store.update(build, reason="network attach"), ADDRESS_TIMEOUT_S
        )
        return task_id

    async def leave(self, node_id: str, updates: Sequence[pb.TaskStatusUpdate]) -> None:
        """Marks a node that has left the swarm as down, and stores ``updates``, the last report of its tasks."""
        self._require_active()
        if self._store.view.nodes.get(node_id) is None:
            raise PermissionDenied(f"node {node_id} is not a member of this swarm")
        heard, refusal = self._decode_own_reports(node_id, updates)
        if isinstance(refusal, PermissionDenied):
            raise refusal
        if refusal is not None:
            log.warning(
                "cannot store the final status report of a leaving node", node=node_id, reason=str(refusal)
            )
        # The session and the wait for heartbeats end first, or they would overwrite the node's new status.
        self._end(node_id, SessionInvalid(f"node {node_id} has left the swarm"))
        self._liveness.forget(node_id)
        stored = False

        def build(tx: Transaction) -> None:
            node = tx.view.nodes.get(node_id)
            if node is not None:
                status = node.status.turned(NodeState.DOWN, LEFT_MESSAGE, tx.now)
                tx.update(replace(node, status=status, description=replace(node.description, wireguard_key="")))

        itself = Origin(f"node {self._store.view.nodes.display_name(node_id)}")
        try:
            with acting_for(AuditedRequest("LeaveNode", None, itself)):
                await self._store.update(build, reason="node leaves")
            stored = True
        finally:
            if not stored and self._active:
                self._liveness.expect(node_id, self._clock.monotonic(), self._period_s())
        log.info("node left the swarm", node=node_id)
        # This comes after the node is down, so that nobody gives it new tasks in place of these.
        self._status_updates.inc(len(heard))
        await self._statuses.report(heard)

    # Sessions

    def _require_active(self) -> None:
        if not self._active:
            raise not_leader(self._raft)

    def _require_session(self, node_id: str, session_id: str) -> AgentSession:
        self._require_active()
        session = self._sessions.get(node_id)
        if session is None or session.id != session_id:
            raise SessionInvalid("the session is not valid; open a new one")
        return session

    def _end(self, node_id: str, error: PyswarmError) -> None:
        session = self._sessions.pop(node_id, None)
        if session is not None:
            session.end(error)
            self._note_daily_backup(session, False)
            self._update_gauges()

    def _fell_silent(self, node_id: str) -> None:
        self._end(node_id, SessionInvalid(f"node {node_id} missed its heartbeats"))

    def _removed(self, node_id: str) -> None:
        self._liveness.forget(node_id)
        self._end(node_id, NodeRemoved(f"node {node_id} was removed from the swarm"))

    def _hung_up(self, session: AgentSession) -> None:
        """Ends a session whose stream was closed, for example because the agent's process has ended."""
        if self._sessions.get(session.node_id) is not session:
            return
        del self._sessions[session.node_id]
        session.end(SessionInvalid("the session's stream was closed; open a new one"))
        self._note_daily_backup(session, False)
        self._liveness.hung_up(session.node_id, self._clock.monotonic())
        self._check()
        self._update_gauges()

    def _heard(self, node_id: str) -> None:
        """Notes a sign of life of the node, and has its state checked soon if it was suspected to be lost."""
        self._liveness.heard(node_id, self._clock.monotonic(), self._period_s())
        if (node := self._store.view.nodes.get(node_id)) is not None and node.status.is_suspect:
            self._check()

    async def _update_for(self, node_id: str, build: Callable[[Transaction], None], reason: str) -> None:
        """Commits the transaction that ``build`` makes on behalf of a call from the node, without counting the
        commit's duration as time in which the node has missed heartbeats.

        The node sends no heartbeats while it waits for the reply.
        """
        liveness = self._liveness
        liveness.called(node_id)
        try:
            await self._store.update(build, reason=reason)
        finally:
            liveness.replied(node_id, self._clock.monotonic())

    def _period_s(self) -> float:
        cluster = self._store.view.cluster
        spec = cluster.spec if cluster is not None else ClusterSpec()
        return heartbeat_period_s(spec.heartbeat_period_ns / SECOND_NS, len(self._store.view.nodes))

    def _session_message(self, session: AgentSession) -> pb.SessionMessage | None:
        view = self._store.view
        node, cluster = view.nodes.get(session.node_id), view.cluster
        if node is None or cluster is None:
            return None
        endpoints, assignment, refusal = self._etcd_info(node.id)
        managers = sorted(
            (n.id, n.manager_status.addr) for n in view.nodes.managers() if n.manager_status is not None
        )
        # A separate data path need not lead through the router.
        is_cut_off = session.public_addr and not node.data_path_addr and not cluster.spec.encrypted
        return pb.SessionMessage(
            session_id=session.id,
            node=msgspec.msgpack.encode(node),
            managers=[pb.Peer(node_id=node_id, addr=addr) for node_id, addr in managers],
            heartbeat_period_ms=round(self._period_s() * 1000),
            etcd_endpoints=endpoints,
            etcd_assignment=assignment,
            etcd_refusal=refusal,
            root_ca=roots_for(cluster, node),
            nat_warning=unencrypted_warning(node.underlay_addr, session.public_addr) if is_cut_off else "",
            daily_backup_elsewhere=self._has_daily_backup_elsewhere(node.id),
            saved_logs_s=cluster.spec.pyswarm.saved_logs_s,
            volumes=pb.VolumeOrders(
                trash_s=cluster.spec.pyswarm.volume_trash_s,
                recorded=sorted(v.spec.name for v in view.volumes.by_node(node.id) if may_lack_label(v)),
                claimed=sorted(v.spec.name for v in view.volumes.by_node(node.id) if _may_be_claimed(view, v)),
            ),
        )

    def _update_gauges(self) -> None:
        """Updates the metrics of open sessions and of nodes by state."""
        self._sessions_gauge.set(len(self._sessions))
        counts = dict.fromkeys(NodeState, 0)
        if self._active:
            for node in self._store.view.nodes.values():
                counts[node.status.state] += 1
        for state, number in counts.items():
            self._nodes_gauge.labels(state.value).set(number)


def _may_be_claimed(view: View, volume: Volume) -> bool:
    """Returns what ``is_claimed`` says. If that raises, the node keeps its session, and protects the volume."""
    with Containment("leader.sessions", FailedObject("volume", volume.id)):
        return is_claimed(view, volume)
    return True
