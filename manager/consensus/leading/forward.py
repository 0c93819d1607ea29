"""Runs a call on the leader: locally if this manager leads, otherwise by forwarding the call.

- A call is forwarded over one hop at most. A manager that gets a forwarded call and does not lead refuses it.
- If the leader changes or the connection to it breaks, reads and idempotent changes are retried during the call's
  first few seconds.
- Any other change is retried only when it is certain that no manager acted on it. Otherwise the caller is told
  that the outcome is unknown.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import grpc
import grpc.aio

from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import (
    Leaderless,
    NotLeader,
    OutcomeUnknown,
    PyswarmError,
    causes_of,
)
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.security.origin import origin_metadata
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.manager.consensus.leading.leadership import LeaderRef, RaftLeadership, not_leader
from pyswarm.proto.control.calls import Call, Effect, Reply, Request
from pyswarm.proto.control.streams import control_calls
from pyswarm.proto.errors import answered, error_from_rpc, was_never_sent
from pyswarm.proto.multiplex.caller import ServiceCalls

#: The metadata key whose value is the ID of the manager that forwarded a call. Such a call is not forwarded again.
FORWARDED_KEY = "pyswarm-forwarded-by"
NO_LEADER = (
    "The swarm does not have a leader. It's possible that too few managers are online. "
    "Make sure more than half of the managers are online."
)
#: How long a call waits for a leader. It waits longer by as much as the election timeout is lengthened.
ELECTION_TIMEOUT_S = 5.0
#: A call with a short timeout waits for a leader only for this fraction of the timeout, so that the caller is
#: still there to receive the error.
ELECTION_TIMEOUT_SHARE = 0.8
POLL_S = 0.05
#: How often a forwarded call checks whether another manager has become the leader.
WATCH_LEADER_S = 0.1
MAX_CHANNELS = 8


class _NotSent(PyswarmError):
    """A forwarded call failed, and may be retried: no manager has acted on it, or it only reads."""


class LeaderCalls:
    """Runs calls of the managers' gRPC API (the service ``Control``) on the leader: locally if this manager leads,
    and otherwise by forwarding them.
    """

    def __init__(
        self, raft: RaftLeadership, identity: TLSIdentity, clock: Clock, no_leader: Callable[[], str]
    ) -> None:
        self.no_leader = no_leader
        self._raft = raft
        self._identity = identity
        self._node_id = identity.node_id
        self._clock = clock
        self._leaders: dict[tuple[str, str], ServiceCalls] = {}

    async def call(
        self,
        call: Call[Request, Reply],
        request: Request,
        local: Callable[[], Awaitable[Reply]],
        *,
        forwarded: bool,
        timeout_s: float,
    ) -> Reply:
        """Returns the reply of ``local`` if this manager leads, and otherwise the leader's reply to ``request``.

        Waits a few seconds for an election. ``forwarded`` says that another manager has sent the call here, in
        which case a manager that does not lead raises NotLeader. The call's own errors are passed on. Raises
        OutcomeUnknown if a change may or may not have been stored, and Leaderless if no leader takes the call in
        time.
        """
        start_s = self._clock.monotonic()
        unknown: OutcomeUnknown | None = None
        while True:
            leader = self._raft.leader
            left_s = start_s + timeout_s - self._clock.monotonic()
            leads = self._raft.is_leader
            if forwarded and not leads:
                raise not_leader(self._raft)
            try:
                if leads:
                    return await local()
                if leader is not None and leader.node_id != self._node_id and left_s > 0:
                    # The leader may be dead: its followers still name it while they are too few to elect another.
                    return await self._send(leader, call, request, left_s)
            except (NotLeader, _NotSent):
                pass
            except OutcomeUnknown as exc:
                if call.effect is not Effect.IDEMPOTENT or forwarded:
                    raise
                unknown = exc
            election_s = ELECTION_TIMEOUT_S + self._raft.timeout_extension_s
            if self._clock.monotonic() - start_s > min(election_s, timeout_s * ELECTION_TIMEOUT_SHARE):
                raise unknown or Leaderless(self.no_leader())
            await self._clock.sleep(POLL_S)

    async def _send(
        self, leader: LeaderRef, call: Call[Request, Reply], request: Request, timeout_s: float
    ) -> Reply:
        """Forwards one call to ``leader`` and returns the reply. Raises _NotSent if the call may be retried."""
        calls = await self._client_for(leader)
        reply: asyncio.Future[Reply] = asyncio.ensure_future(
            calls.call(
                call.name, request, timeout_s, metadata=((FORWARDED_KEY, self._node_id), *origin_metadata())
            )
        )
        try:
            await self._until_done(reply, leader)
            if not reply.done():
                raise _broken_connection_error(leader, call.effect)
            return await reply
        except grpc.aio.AioRpcError as exc:
            error = error_from_rpc(exc, leader.addr)
            if ErrorCause.UNKNOWN_CALLER in causes_of(error):
                # The leader was restarted, and will notice that it does not lead any more.
                raise _NotSent(str(error)) from exc
            if answered(exc) or exc.code() is grpc.StatusCode.UNIMPLEMENTED:
                # A leader of the previous release may not know the call.
                raise error from exc
            if was_never_sent(exc):
                raise _NotSent(str(error)) from exc
            if exc.code() is grpc.StatusCode.DEADLINE_EXCEEDED and call.effect is Effect.READ:
                raise error from exc
            raise _broken_connection_error(leader, call.effect) from exc
        finally:
            reply.cancel()

    async def _until_done(self, call: "asyncio.Future[Any]", leader: LeaderRef) -> None:
        """Waits until the call ends or another manager becomes the leader, because a host that has vanished never
        answers.
        """
        while not (await asyncio.wait({call}, timeout=WATCH_LEADER_S))[0]:
            present = self._raft.leader
            if present is not None and present.node_id != leader.node_id:
                return

    async def _client_for(self, leader: LeaderRef) -> ServiceCalls:
        """Returns a cached client for ``leader``. Beyond ``MAX_CHANNELS`` clients, the oldest is closed."""
        key = (leader.node_id, leader.addr)
        calls = self._leaders.get(key)
        if calls is None:
            channel = self._identity.channel(leader.addr, expect=leader.node_id)
            calls = self._leaders[key] = control_calls(channel)
            if len(self._leaders) > MAX_CHANNELS:
                await self._leaders.pop(next(iter(self._leaders))).close()
        return calls

    async def close(self) -> None:
        """Closes the connections to other managers."""
        leaders, self._leaders = list(self._leaders.values()), {}
        for calls in leaders:
            await calls.close()


def was_forwarded(context: Any) -> bool:
    """Returns whether another manager forwarded this gRPC call."""
    return bool(forwarded_by(context))


def forwarded_by(context: Any) -> str:
    """Returns the node ID of the manager that forwarded this gRPC call, or an empty string if the call came
    directly.
    """
    return next((value for key, value in context.invocation_metadata() or () if key == FORWARDED_KEY), "")


def leader_elsewhere(raft: RaftLeadership, node_id: str, *, forwarded: bool) -> LeaderRef:
    """Returns the leader to which the manager ``node_id``, which does not lead, should forward a streaming gRPC
    call.

    Raises NotLeader for a call that was forwarded already, and Leaderless when no other manager is known to lead.
    """
    leader = raft.leader
    if forwarded:
        raise not_leader(raft)
    if leader is None or leader.node_id == node_id:
        raise Leaderless(NO_LEADER)
    return leader


def _broken_connection_error(leader: LeaderRef, effect: Effect) -> PyswarmError:
    """Returns the error for a call whose connection broke: _NotSent for a read, and OutcomeUnknown for a
    change.
    """
    if effect is Effect.READ:
        return _NotSent(f"the connection to {leader.addr} broke")
    return OutcomeUnknown(
        f"the connection to the leader at {leader.addr} broke while the change was on its way: "
        "it may or may not have been stored; check before trying again"
    )
