"""The agent's side of its session with the leader. A session carries heartbeats and the statuses of tasks to the
leader, and assignments to this node: its tasks, with their networks, secrets and configs.

The rules:

- Without a session, the agent tries the known managers in turn, with a randomised backoff. It follows a manager's
  redirect to the leader at once, but at most three times in a row.
- A session ends when its heartbeats, its assignments or its reports to the leader fail. It is also reopened when
  the node's certificate or address changes.
- The agent waits up to 12 s for a late reply to a heartbeat, unless the leader is found to be down or deposed
  (``late_replies.py``).
- A full set of assignments is applied only once all its messages have arrived. After a gap in the sequence of
  changes, the agent asks for the full set again.
- A status report that the leader refuses does not hold up the other reports. It is set aside and retried later.
- While there is no session, tasks go on as they are, and what happens to them is reported afterwards.
- The agent gives up only when this node was removed from the swarm, or another host has its identity.
"""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from typing import Any, NoReturn, Protocol, TypeVar

import grpc
import grpc.aio
import msgspec

from pyswarm.agent.images.transfer import manager_order
from pyswarm.agent.leader.applied import AppliedFence
from pyswarm.agent.leader.late_replies import unless_replaced
from pyswarm.agent.metrics import AgentMetrics
from pyswarm.agent.tasks.assignments import Assignment, RemovedObject, UnreadableObject
from pyswarm.agent.tasks.reports import REFUSED_AGAIN_S, StatusReports, TaskReport, status_updates
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.election_times import LONGEST_ELECTION_S
from pyswarm.common.errors import (
    FailedPrecondition,
    InvalidArgument,
    NodeConflict,
    NodeRemoved,
    NotFound,
    NotLeader,
    PermissionDenied,
    PyswarmError,
    Unavailable,
)
from pyswarm.common.nodes.control import AttachOptions
from pyswarm.common.runtime.asyncio_tasks import until_first_ends, wait_at_most
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import Config, Network, NodeDescription, Secret, Task
from pyswarm.common.types.proxy import CERTIFICATE_KIND, SETTINGS_KIND, ProxyCertificate, ProxySettings
from pyswarm.overlay.api import OverlayError, own_addrs
from pyswarm.proto.errors import SessionInvalid, error_from_rpc
from pyswarm.proto.v1 import dispatcher_pb2 as pb
from pyswarm.proto.v1 import dispatcher_pb2_grpc

log = get_logger("agent")
T = TypeVar("T")

#: The timeout for connecting to a manager. A host that is gone does not even refuse a connection, and the next
#: manager must be tried soon.
CONNECT_TIMEOUT_S = 1.5
#: The timeout for the leader's replies. It is long, because a new session would cost an overloaded leader much
#: more than a late reply does. A leader that stalls for longer has been replaced.
REPLY_TIMEOUT_S = LONGEST_ELECTION_S
ATTACH_TIMEOUT_S = 15.0
#: How long a standalone container's request for an address waits for the next session, which follows soon after a
#: new certificate or leader.
NEXT_SESSION_S = 3.0
BACKOFF_FIRST_S = 0.1
BACKOFF_MAX_S = 2.0
#: How long a session must last to reset the backoff. Sessions that keep breaking at once do not reset it.
STEADY_S = 2.0
_MAX_REDIRECTS = 3

#: After one of these errors, repeating the same request at once would be of no use.
_REFUSALS = (InvalidArgument, NotFound, PermissionDenied, FailedPrecondition)
_ASSIGNED_TYPES: dict[str, type[Assignment]] = {
    "task": Task,
    "network": Network,
    "secret": Secret,
    "config": Config,
    SETTINGS_KIND: ProxySettings,
    CERTIFICATE_KIND: ProxyCertificate,
}


class Assignee(Protocol):
    """The receiver of the leader's assignments: the tasks, networks, secrets, configs and proxy settings that this
    node is to have. ``worker.Worker`` implements this protocol.
    """

    async def complete(self, assignments: Sequence[Assignment]) -> None:
        """Applies the full list of the tasks, networks and other objects that the leader assigns to this node, in
        place of everything that it assigned before.
        """
        ...

    async def incremental(self, assignments: Sequence[Assignment]) -> None:
        """Applies additions, updates and removals to the tasks, networks and other objects that the leader has
        assigned to this node.
        """
        ...


class LeaderSession:
    """Keeps a session with the current leader for as long as ``run`` runs, and finds the next leader when it
    changes.

    ``alongside`` is started with each session, with this node's identity and the leader's address. It is cancelled
    when the session ends, and must not return by itself.
    """

    def __init__(
        self,
        *,
        identity: TLSIdentity,
        managers: Sequence[str],
        underlay_addr: str,
        data_path_addr: str = "",
        manager_port: int,
        etcd_version: Callable[[], Awaitable[str]],
        describe: Callable[[], NodeDescription],
        worker: Assignee,
        reports: StatusReports,
        applied: AppliedFence,
        clock: Clock,
        metrics: AgentMetrics,
        on_session: Callable[[pb.SessionMessage], None],
        alongside: Callable[[TLSIdentity, str], Coroutine[Any, Any, None]],
        has_daily_backup: Callable[[], bool] = lambda: False,
    ) -> None:
        self._identity = identity
        self._managers = tuple(managers)
        self._manager_by_node: dict[str, str] = {}
        self._underlay_addr = underlay_addr
        self._data_path_addr = data_path_addr
        self._manager_port = manager_port
        self._etcd_version = etcd_version
        self._describe = describe
        self._has_daily_backup = has_daily_backup
        self._worker = worker
        self._reports = reports
        self._applied = applied
        self._clock = clock
        self._metrics = metrics
        self._on_session = on_session
        self._alongside = alongside
        self._random = random.SystemRandom()
        self._turn = 0
        self._connected = asyncio.Event()
        #: The leader's stub and the session's id, while there is a session.
        self._open: tuple[Any, str] | None = None
        self._error = self._removal_reason = self._leader = ""
        #: Why other nodes cannot reach this node's containers, according to the leader.
        self.nat_warning = ""
        self._new_description = asyncio.Event()
        #: Setting this event ends the session, because the certificate or the address has changed, or the node was
        #: removed.
        self._outdated = asyncio.Event()

    @property
    def connected(self) -> bool:
        """Whether there is a session with the leader."""
        return self._connected.is_set()

    @property
    def managers(self) -> Sequence[str]:
        """The addresses of the known managers, which are tried while there is no session."""
        return self._managers

    def leader_first(self) -> list[str]:
        """Returns the addresses of all known managers, with the last known leader first."""
        return sorted(self._managers, key=lambda addr: addr != self._leader)

    def managers_for(self, image: str) -> list[str]:
        """Returns the managers' addresses in the order in which to ask them for an image."""
        return manager_order(self._managers, self._leader, image)

    def manager_on(self, node_id: str) -> str:
        """Returns the address of a node's manager, or an empty string if the node is not known to be a manager."""
        return self._manager_by_node.get(node_id, "")

    @property
    def error(self) -> str:
        """The reason why there is no session with the leader, or an empty string."""
        return self._error

    def set_identity(self, identity: TLSIdentity) -> None:
        """Switches to a renewed certificate, and reopens the session with it."""
        self._identity = identity
        self._outdated.set()

    def add_managers(self, managers: Sequence[str]) -> None:
        """Adds manager addresses to try while there is no session. The known addresses are kept, because their
        managers may only be unreachable for now.
        """
        self._managers = tuple(dict.fromkeys((*managers, *self._managers)))

    def move(self, underlay_addr: str, data_path_addr: str) -> None:
        """Switches to new addresses of this host, and reopens the session, because the connection from the old
        address is dead.
        """
        self._underlay_addr = underlay_addr
        self._data_path_addr = data_path_addr
        self._outdated.set()

    def removed(self, reason: str) -> None:
        """Ends the session for good and makes ``run`` return ``reason``, because this node was removed from the
        swarm.

        A node whose certificate no manager accepts cannot learn of its removal through a session.
        """
        self._removal_reason = reason
        self._outdated.set()

    def description_changed(self) -> None:
        """Has the next heartbeat sent at once, so that the leader gets this node's changed description."""
        self._new_description.set()

    async def attach(self, options: AttachOptions) -> str:
        """Asks the leader for an address on an overlay network for a standalone container. Returns the ID of the
        task, which runs nothing, by which the managers keep the address reserved.

        Raises the error with which the leader refuses the request. Raises Unavailable if no answer comes, for
        example because there is no session within a few seconds, or the session ends first.
        """
        await wait_at_most(self._connected, self._clock, NEXT_SESSION_S)
        if self._open is None:
            reason = self._error or "no session yet"
            raise Unavailable(f"cannot ask the swarm's managers for an address: {reason}")
        stub, session_id = self._open
        request = pb.AttachRequest(
            session_id=session_id,
            network=options.network,
            addr=options.addr,
            names=options.names,
            nameservers=options.nameservers,
            hostname=options.hostname,
        )
        try:
            reply = await stub.Attach(request, timeout=ATTACH_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise error_from_rpc(exc) from exc
        except (asyncio.CancelledError, grpc.aio.UsageError) as exc:
            # That is how gRPC ends and refuses calls on a channel that was closed.
            if (caller := asyncio.current_task()) is not None and caller.cancelling():
                raise
            raise Unavailable("the session with the leader ended before it gave an address; try again") from exc
        return str(reply.task_id)

    async def run(self) -> str:
        """Opens one session with the leader after another, until it is cancelled or this node is removed from the
        swarm. Returns the message about the removal. Raises NodeConflict when another host has this node's
        identity.
        """
        backoff, redirects, leader = Backoff(BACKOFF_FIRST_S, BACKOFF_MAX_S), 0, ""
        while not self._removal_reason:
            addr, leader = leader or self._next_manager(), ""
            began_s = self._clock.monotonic()
            try:
                await self._serve(addr)
            except NotLeader as exc:
                reason = str(exc)
                if exc.leader_addr and exc.leader_addr != addr and redirects < _MAX_REDIRECTS:
                    leader, redirects = exc.leader_addr, redirects + 1
            except NodeRemoved as exc:
                self._mark_disconnected(str(exc))
                self._removal_reason = str(exc)
                break
            except NodeConflict as exc:
                self._mark_disconnected(str(exc))
                raise
            except _SessionOutdated:
                leader, reason = addr, ""
            except SessionInvalid as exc:
                leader, reason = addr, str(exc)
            except PyswarmError as exc:
                reason = str(exc)
            except Exception as exc:
                self._mark_disconnected(f"internal error of the agent: {exc!r}")
                raise
            if self.connected:
                redirects = 0
                if self._clock.monotonic() - began_s > STEADY_S:
                    backoff.reset()
            self._mark_disconnected(reason)
            if leader and redirects:
                continue
            redirects = 0
            await self._clock.sleep(backoff.next_s() * self._random.uniform(0.5, 1.0))
        return self._removal_reason

    @property
    def _own_manager(self) -> str:
        return f"{self._underlay_addr}:{self._manager_port}"

    def _next_manager(self) -> str:
        """Returns the address of the next manager to try, in round-robin order; empty if no manager is known."""
        known = self._managers
        if self._identity.role == "manager" and self._own_manager not in known:
            # After a change of address, the list from the leader may still have this host's manager under the old
            # address.
            known = (*known, self._own_manager)
        if self._leader and self._leader not in known:
            # Until ``swarm advertise`` is run, a leader whose address has changed lists itself under the old one.
            known = (*known, self._leader)
        if not known:
            return ""
        self._turn += 1
        return known[self._turn % len(known)]

    def _mark_disconnected(self, reason: str) -> None:
        """Records that there is no session, with ``reason`` as the error."""
        if self.connected:
            log.warning("session lost", reason=reason)
        elif reason and not self._error:
            # This is logged only once: while no manager is available, every attempt may fail with another message.
            log.info("no session yet", reason=reason)
        self._connected.clear()
        self._open = None
        self._error = reason
        self._metrics.session_connected.set(0)

    async def _serve(self, addr: str) -> NoReturn:
        """Opens a session with the manager at ``addr``, and runs all its streams until one of them fails. Always
        ends by raising the cause.
        """
        if not addr:
            raise Unavailable("no manager of the swarm is known")
        self._outdated.clear()
        self._new_description.clear()
        description, etcd_version = self._describe(), await self._etcd_version()
        try:
            async with self._identity.channel(addr) as channel:
                await connected(channel)
                stub: Any = dispatcher_pb2_grpc.DispatcherStub(channel)
                call = stub.Session(
                    pb.SessionRequest(
                        description=msgspec.msgpack.encode(description),
                        underlay_addr=self._underlay_addr,
                        data_path_addr=self._data_path_addr,
                        etcd_version=etcd_version,
                        local_addrs=_local_addrs(),
                    )
                )
                messages = aiter(call)
                first = await self._reply(anext(messages, None), addr)
                if first is None:
                    raise Unavailable(f"the manager at {addr} ended the session at once")
                self._opened(first, addr)
                self._open = (stub, first.session_id)
                await until_first_ends(
                    self._receive_messages(messages),
                    self._send_heartbeats(stub, addr, first, description),
                    self._receive_assignments(stub, first.session_id),
                    self._send_reports(stub, first.session_id),
                    self._retry_refused_reports(),
                    self._send_applied(stub, first.session_id),
                    self._until_outdated(),
                    self._alongside(self._identity, addr),
                )
        except TimeoutError as exc:
            raise Unavailable(f"the manager at {addr} does not answer") from exc
        except grpc.aio.AioRpcError as exc:
            raise error_from_rpc(exc, addr) from exc
        raise Unavailable(f"the manager at {addr} ended the session")

    async def _reply(self, call: Awaitable[T], addr: str) -> T:
        """Awaits the leader's reply to a call. It gives up after ``REPLY_TIMEOUT_S``, or earlier if the leader is
        down or deposed.
        """
        async with asyncio.timeout(REPLY_TIMEOUT_S):
            return await unless_replaced(call, addr, self._managers, self._identity, self._clock)

    def _opened(self, first: pb.SessionMessage, addr: str) -> None:
        log.info("session opened", manager=addr)
        self._connected.set()
        self._leader, self._error = addr, ""
        self._metrics.session_connected.set(1)
        self._apply_message(first)

    def _apply_message(self, message: pb.SessionMessage) -> None:
        """Applies a message that the leader sends on the session's stream: updates the managers' addresses and
        ``nat_warning``, the leader's warning that NAT hides this node's containers from other nodes. It then
        passes the message to the callback ``on_session``.
        """
        addrs = tuple(peer.addr for peer in message.managers)
        if addrs:
            self._managers = addrs
            self._manager_by_node = {peer.node_id: peer.addr for peer in message.managers}
        if message.nat_warning not in ("", self.nat_warning):
            log.warning("other nodes cannot reach this one", reason=message.nat_warning)
        self.nat_warning = message.nat_warning
        self._on_session(message)

    # --- the parts of a session; none of them returns ---

    async def _receive_messages(self, messages: AsyncIterator[pb.SessionMessage]) -> None:
        async for message in messages:
            self._apply_message(message)
        raise Unavailable("the manager ended the session")

    async def _until_outdated(self) -> None:
        await self._outdated.wait()
        raise _SessionOutdated("the certificate was renewed, or the host has another address")

    async def _send_heartbeats(
        self, stub: Any, addr: str, first: pb.SessionMessage, sent_description: NodeDescription
    ) -> None:
        """Sends heartbeats at the period that the leader sets, and at once when the node's description (the facts
        about its host and engine) has changed. A heartbeat carries the description if it differs from the last one
        that was sent.
        """
        period_s = first.heartbeat_period_ms / 1000 or 1.0
        while True:
            # Each heartbeat is sent a little early, so that a delayed heartbeat still arrives in time.
            await wait_at_most(self._new_description, self._clock, period_s * self._random.uniform(0.85, 0.95))
            self._new_description.clear()
            description = self._describe()
            request = pb.HeartbeatRequest(
                session_id=first.session_id,
                description=msgspec.msgpack.encode(description) if description != sent_description else b"",
                has_daily_backup=self._has_daily_backup(),
            )
            reply = await self._reply(stub.Heartbeat(request), addr)
            sent_description = description
            period_s = reply.period_ms / 1000 or period_s

    async def _receive_assignments(self, stub: Any, session_id: str) -> None:
        """Receives and applies the leader's assignments: this node's tasks, networks and other objects, and then
        the changes to them. After a gap in the messages' sequence numbers it asks for the full list again.
        """
        while True:
            call = stub.Assignments(pb.AssignmentsRequest(session_id=session_id))
            if not await self._follow(call):
                raise Unavailable("the manager ended the stream of assignments")
            call.cancel()
            log.warning("assignments are not in sequence; asking for the full set")
            await self._clock.sleep(BACKOFF_FIRST_S)

    async def _follow(self, call: Any) -> bool:
        """Reads the leader's stream of assignments and their changes, and passes them to the worker, which carries
        them out. Returns True at a gap in the messages' sequence numbers, and False when the stream ends.
        """
        sequence: int | None = None
        gathered: list[Assignment] = []
        within_set = False
        async for message in call:
            complete = message.type == pb.AssignmentsMessage.COMPLETE
            if message.applies_to != sequence and (within_set or not complete):
                return True
            sequence, within_set = message.results_in, message.more
            gathered += [item for change in message.changes if (item := decoded(change)) is not None]
            if within_set:
                continue
            assignments, gathered = gathered, []
            if complete:
                await self._worker.complete(assignments)
            else:
                await self._worker.incremental(assignments)
        return False

    async def _send_reports(self, stub: Any, session_id: str) -> None:
        while True:
            await self._reports.due(self._clock)
            await self._report(stub, session_id, self._reports.batch())

    async def _send_applied(self, stub: Any, session_id: str) -> None:
        """Tells the leader which version of the overlay map this host has applied, and which tasks outside load
        balancing still serve requests from this host's proxy or have requests waiting for their replacements. The
        first report of a session is sent as soon as any version has been applied. Further reports follow whenever
        the leader asks for one or those tasks change.
        """
        self._applied.again()
        while True:
            term, index = await self._applied.next()
            request = pb.AppliedRequest(
                session_id=session_id, term=term, index=index, draining=self._applied.draining
            )
            await stub.Applied(request, timeout=REPLY_TIMEOUT_S)

    async def _retry_refused_reports(self) -> None:
        """Queues the reports of task statuses that the leader has refused for sending again, at once and then at
        intervals.
        """
        while True:
            self._reports.again()
            await self._clock.sleep(REFUSED_AGAIN_S)

    async def _report(self, stub: Any, session_id: str, batch: list[tuple[str, TaskReport]]) -> None:
        """Sends a batch of status reports. A batch that the leader refuses is split in halves until the refused
        reports are found and set aside.
        """
        request = pb.UpdateTaskStatusRequest(session_id=session_id, updates=status_updates(batch))
        try:
            await stub.UpdateTaskStatus(request, timeout=REPLY_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            error = error_from_rpc(exc)
            if not isinstance(error, _REFUSALS) or isinstance(error, NodeRemoved):
                raise error from exc
            middle = len(batch) // 2
            if middle:
                await self._report(stub, session_id, batch[:middle])
                await self._report(stub, session_id, batch[middle:])
                return
            log.warning("a status report was refused", task=batch[0][0], reason=str(error))
            self._reports.refused(*batch[0])
        else:
            self._reports.acknowledged(batch)


class _SessionOutdated(PyswarmError):
    """Ends the session with the leader because the node has a new certificate or address, with which the session
    is reopened, or because the node was removed from the swarm.
    """


async def connected(channel: grpc.aio.Channel) -> None:
    """Waits until the gRPC channel has connected or failed. After a failure, the next call on the channel raises
    the reason. Raises TimeoutError after ``CONNECT_TIMEOUT_S``.
    """
    async with asyncio.timeout(CONNECT_TIMEOUT_S):
        state = channel.get_state(try_to_connect=True)
        while state in (grpc.ChannelConnectivity.IDLE, grpc.ChannelConnectivity.CONNECTING):
            await channel.wait_for_state_change(state)
            state = channel.get_state()


def decoded(change: pb.AssignmentChange) -> Assignment | None:
    """Decodes one entry of the leader's assignments into the object that this node is to have, such as a task or a
    network, or into a RemovedObject or an UnreadableObject. If the entry's kind is unknown, it logs that and
    returns None.
    """
    if change.action == pb.AssignmentChange.REMOVE:
        return RemovedObject(change.kind, change.id)
    if change.kind not in _ASSIGNED_TYPES:
        log.warning("unknown kind of assignment", kind=change.kind, id=change.id)
        return None
    try:
        return msgspec.msgpack.decode(change.object, type=_ASSIGNED_TYPES[change.kind])
    except UNREADABLE_DATA as exc:
        return UnreadableObject(change.kind, change.id, str(exc))


def _local_addrs() -> list[str]:
    """Returns this host's IP addresses, by which the leader detects NAT. The list is empty if they cannot be read;
    the session then works all the same, and the leader assumes that there is no NAT.
    """
    try:
        return sorted(own_addrs())
    except OverlayError as exc:
        log.warning("cannot list this host's addresses", reason=str(exc))
        return []
