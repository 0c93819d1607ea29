"""The agent's side of its session with the leader: finds the leader, and the next one when it dies.

While there is no leader, tasks go on as they are, and what happens to them is reported afterwards.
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
from pyswarm.agent.tasks.reports import REFUSED_AGAIN_S, StatusReports, TaskReport, updates
from pyswarm.agent.tasks.worker import Assignment, RemovedObject
from pyswarm.common.decoding import UNREADABLE_DATA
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

#: A host that is gone does not even refuse a connection, and the next manager must be tried soon.
CONNECT_TIMEOUT_S = 1.5
#: A new session would cost a leader that is behind much more than a late reply does.
REPLY_TIMEOUT_S = 10.0
ATTACH_TIMEOUT_S = 15.0
#: How long a user's container waits for the next session, which follows soon after a new certificate or leader.
NEXT_SESSION_S = 3.0
BACKOFF_FIRST_S = 0.1
BACKOFF_MAX_S = 2.0
#: A session that lasted this long shortens the next wait again; one that keeps breaking at once does not.
STEADY_S = 2.0
_MAX_REDIRECTS = 3

#: After one of these errors, the same request would fail again.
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
    """Carries out the leader's assignments; ``worker.Worker`` is the real one."""

    async def complete(self, assignments: Sequence[Assignment]) -> None:
        """Takes the full set of assignments."""
        ...

    async def incremental(self, assignments: Sequence[Assignment]) -> None:
        """Takes changes to the set."""
        ...

    def acknowledged(self, batch: Sequence[tuple[str, TaskReport]]) -> None:
        """Notes that the leader has these reports."""
        ...


class LeaderSession:
    """Keeps one session with whoever leads, for as long as ``run`` runs.

    ``alongside`` is called with the leader's address, runs as long as the session, and does not return by itself.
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
    ) -> None:
        self._identity = identity
        self._managers = tuple(managers)
        self._underlay_addr = underlay_addr
        self._data_path_addr = data_path_addr
        self._manager_port = manager_port
        self._etcd_version = etcd_version
        self._describe = describe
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
        self._error = self._removal = self._leader = ""
        #: Why other nodes cannot reach this node's containers, according to the leader.
        self.nat_warning = ""
        self._new_description = asyncio.Event()
        #: Set to reopen the session, as something that it began with is out of date.
        self._outdated = asyncio.Event()

    @property
    def connected(self) -> bool:
        """Whether there is a session with the leader."""
        return self._connected.is_set()

    @property
    def managers(self) -> Sequence[str]:
        """The managers that are asked while there is no session."""
        return self._managers

    def leader_first(self) -> list[str]:
        """All managers, beginning with the one that has led last."""
        return sorted(self._managers, key=lambda addr: addr != self._leader)

    def managers_for(self, image: str) -> list[str]:
        """The managers to ask for an image, in this order."""
        return manager_order(self._managers, self._leader, image)

    @property
    def error(self) -> str:
        """Why there is no session, or empty."""
        return self._error

    def set_identity(self, identity: TLSIdentity) -> None:
        """Uses a renewed certificate: the session is reopened with it."""
        self._identity = identity
        self._outdated.set()

    def add_managers(self, managers: Sequence[str]) -> None:
        """Asks these managers as well while there is no session. The known ones are kept: they may have moved, but
        may also just be unreachable."""
        self._managers = tuple(dict.fromkeys((*managers, *self._managers)))

    def move(self, underlay_addr: str, data_path_addr: str) -> None:
        """Uses another address of the host: the session is reopened from there, as the old one is dead."""
        self._underlay_addr = underlay_addr
        self._data_path_addr = data_path_addr
        self._outdated.set()

    def removed(self, reason: str) -> None:
        """Ends for good, as this node was removed. A node whose certificate no manager accepts hears it
        elsewhere."""
        self._removal = reason
        self._outdated.set()

    def description_changed(self) -> None:
        """Tells the leader at once that this node's description changed."""
        self._new_description.set()

    async def attach(self, options: AttachOptions) -> str:
        """Asks the leader for a place for a user's container; returns the id of the task that stands for it.
        Raises Unavailable when there is no session soon."""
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
        """Holds sessions until cancelled, or until the leader says that this node was removed; returns its
        message. Raises NodeConflict when another host is this node."""
        backoff, redirects, leader = Backoff(BACKOFF_FIRST_S, BACKOFF_MAX_S), 0, ""
        while not self._removal:
            addr, leader = leader or self._next_manager(), ""
            began_s = self._clock.monotonic()
            try:
                await self._serve(addr)
            except NotLeader as exc:
                reason = str(exc)
                if exc.leader_addr and exc.leader_addr != addr and redirects < _MAX_REDIRECTS:
                    leader, redirects = exc.leader_addr, redirects + 1
            except NodeRemoved as exc:
                self._lost(str(exc))
                return str(exc)
            except NodeConflict as exc:
                self._lost(str(exc))
                raise
            except _SessionOutdated:
                leader, reason = addr, ""
            except SessionInvalid as exc:
                leader, reason = addr, str(exc)
            except PyswarmError as exc:
                reason = str(exc)
            except Exception as exc:
                log.exception("session failed")
                reason = f"internal error of the agent: {exc!r}"
            if self.connected:
                redirects = 0
                if self._clock.monotonic() - began_s > STEADY_S:
                    backoff.reset()
            self._lost(reason)
            if leader and redirects:
                continue
            redirects = 0
            await self._clock.sleep(backoff.next_s() * self._random.uniform(0.5, 1.0))
        return self._removal

    @property
    def _own_manager(self) -> str:
        return f"{self._underlay_addr}:{self._manager_port}"

    def _next_manager(self) -> str:
        known = self._managers
        if self._identity.role == "manager" and self._own_manager not in known:
            # After a change of address, the others may still know the manager on this host by the old one.
            known = (*known, self._own_manager)
        if not known:
            return ""
        self._turn += 1
        return known[self._turn % len(known)]

    def _lost(self, reason: str) -> None:
        if self.connected:
            log.warning("session lost", reason=reason)
        elif reason and not self._error:
            # Logged once: while no manager is available, every attempt may fail with another message.
            log.info("no session yet", reason=reason)
        self._connected.clear()
        self._open = None
        self._error = reason
        self._metrics.session_connected.set(0)

    async def _serve(self, addr: str) -> NoReturn:
        """Holds one session with the manager at ``addr``; raises what ended it."""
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
                    self._messages(messages),
                    self._heartbeats(stub, addr, first, description),
                    self._assignments(stub, first.session_id),
                    self._send_reports(stub, first.session_id),
                    self._report_again(),
                    self._tell_applied(stub, first.session_id),
                    self._until_outdated(),
                    self._alongside(self._identity, addr),
                )
        except TimeoutError as exc:
            raise Unavailable(f"the manager at {addr} does not answer") from exc
        except grpc.aio.AioRpcError as exc:
            raise error_from_rpc(exc, addr) from exc
        raise Unavailable(f"the manager at {addr} ended the session")

    async def _reply(self, call: Awaitable[T], addr: str) -> T:
        async with asyncio.timeout(REPLY_TIMEOUT_S):
            return await unless_replaced(call, addr, self._managers, self._identity, self._clock)

    def _opened(self, first: pb.SessionMessage, addr: str) -> None:
        log.info("session opened", manager=addr)
        self._connected.set()
        self._leader, self._error = addr, ""
        self._metrics.session_connected.set(1)
        self._take(first)

    def _take(self, message: pb.SessionMessage) -> None:
        addrs = tuple(peer.addr for peer in message.managers)
        if addrs:
            self._managers = addrs
        if message.nat_warning not in ("", self.nat_warning):
            log.warning("other nodes cannot reach this one", reason=message.nat_warning)
        self.nat_warning = message.nat_warning
        self._on_session(message)

    # --- the parts of a session; none of them returns ---

    async def _messages(self, messages: AsyncIterator[pb.SessionMessage]) -> None:
        async for message in messages:
            self._take(message)
        raise Unavailable("the manager ended the session")

    async def _until_outdated(self) -> None:
        await self._outdated.wait()
        raise _SessionOutdated("the certificate was renewed, or the host has another address")

    async def _heartbeats(self, stub: Any, addr: str, first: pb.SessionMessage, told: NodeDescription) -> None:
        period_s = first.heartbeat_period_ms / 1000 or 1.0
        while True:
            # A little early each time, so that one that is delayed still arrives in time.
            await wait_at_most(self._new_description, self._clock, period_s * self._random.uniform(0.85, 0.95))
            self._new_description.clear()
            description = self._describe()
            request = pb.HeartbeatRequest(
                session_id=first.session_id,
                description=msgspec.msgpack.encode(description) if description != told else b"",
            )
            reply = await self._reply(stub.Heartbeat(request), addr)
            told = description
            period_s = reply.period_ms / 1000 or period_s

    async def _assignments(self, stub: Any, session_id: str) -> None:
        while True:
            call = stub.Assignments(pb.AssignmentsRequest(session_id=session_id))
            if not await self._follow(call):
                raise Unavailable("the manager ended the stream of assignments")
            call.cancel()
            log.warning("assignments are not in sequence; asking for the full set")
            await self._clock.sleep(BACKOFF_FIRST_S)

    async def _follow(self, call: Any) -> bool:
        """Applies a stream of assignments. Returns True if it has a gap, False at its end."""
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

    async def _tell_applied(self, stub: Any, session_id: str) -> None:
        self._applied.again()
        while True:
            term, index = await self._applied.next()
            request = pb.AppliedRequest(
                session_id=session_id, term=term, index=index, draining=self._applied.draining
            )
            await stub.Applied(request, timeout=REPLY_TIMEOUT_S)

    async def _report_again(self) -> None:
        while True:
            self._reports.again()
            await self._clock.sleep(REFUSED_AGAIN_S)

    async def _report(self, stub: Any, session_id: str, batch: list[tuple[str, TaskReport]]) -> None:
        request = pb.UpdateTaskStatusRequest(session_id=session_id, updates=updates(batch))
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
            self._worker.acknowledged(batch)
            self._reports.acknowledged(batch)


class _SessionOutdated(PyswarmError):
    """Ends a session so that it is reopened with another certificate or from another address."""


async def connected(channel: grpc.aio.Channel) -> None:
    """Waits until the channel is connected or has failed, which the next call then explains."""
    async with asyncio.timeout(CONNECT_TIMEOUT_S):
        state = channel.get_state(try_to_connect=True)
        while state in (grpc.ChannelConnectivity.IDLE, grpc.ChannelConnectivity.CONNECTING):
            await channel.wait_for_state_change(state)
            state = channel.get_state()


def decoded(change: pb.AssignmentChange) -> Assignment | None:
    """Decodes one change; None, with a line in the log, if it cannot be read."""
    if change.action == pb.AssignmentChange.REMOVE:
        return RemovedObject(change.kind, change.id)
    if change.kind not in _ASSIGNED_TYPES:
        log.warning("unknown kind of assignment", kind=change.kind, id=change.id)
        return None
    try:
        return msgspec.msgpack.decode(change.object, type=_ASSIGNED_TYPES[change.kind])
    except UNREADABLE_DATA as exc:
        log.error("cannot read an assignment", kind=change.kind, id=change.id, reason=str(exc))
        return None


def _local_addrs() -> list[str]:
    """Without them the session works all the same, and the leader assumes that there is no NAT."""
    try:
        return sorted(own_addrs())
    except OverlayError as exc:
        log.warning("cannot list this host's addresses", reason=str(exc))
        return []
