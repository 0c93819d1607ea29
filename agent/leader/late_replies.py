"""Decides whether a leader that replies late is only slow, and worth waiting for, or is down or no longer the
leader.
"""

from collections.abc import Awaitable, Sequence
from typing import Any, NoReturn, TypeVar

import grpc.aio

from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import NotLeader, Unavailable
from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.tcp_probe import TcpProbeResult, tcp_probe
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.proto.errors import SessionInvalid, error_from_rpc
from pyswarm.proto.v1 import dispatcher_pb2 as pb
from pyswarm.proto.v1 import dispatcher_pb2_grpc

T = TypeVar("T")

#: How late a reply must be before the leader's host is probed. With the probe's timeout, a lost host is given up 2
#: s after the call.
LATE_S = 0.5
PROBE_TIMEOUT_S = 1.5
PROBE_PAUSE_S = 1.0
#: How much later than the first probe the other managers are asked for the leader. The delay gives them time for
#: an election.
ASK_AFTER_S = 1.0
ASK_TIMEOUT_S = 1.5
ASK_PAUSE_S = 0.5


async def unless_replaced(
    call: Awaitable[T], addr: str, managers: Sequence[str], identity: TLSIdentity, clock: Clock
) -> T:
    """Awaits a call to the leader at ``addr``, and returns its reply.

    While the reply is late, it raises Unavailable as soon as the leader accepts no TCP connection, and NotLeader
    as soon as one of ``managers`` names another leader.
    """
    replies: list[T] = []

    async def wait() -> None:
        replies.append(await call)

    async def watch() -> None:
        await clock.sleep(LATE_S)
        others = (_until_deposed(addr, other, identity, clock) for other in managers if other != addr)
        await until_first_ends(_until_lost(addr, clock), *others)

    await until_first_ends(wait(), watch())
    return replies[0]


async def _until_lost(addr: str, clock: Clock) -> NoReturn:
    """Probes the manager at ``addr`` at intervals, and raises Unavailable when it accepts no TCP connection."""
    while await tcp_probe(addr, PROBE_TIMEOUT_S) is TcpProbeResult.CONNECTED:
        await clock.sleep(PROBE_PAUSE_S)
    raise Unavailable(f"the manager at {addr} does not answer", ErrorCause.NO_ANSWER)


async def _until_deposed(addr: str, other: str, identity: TLSIdentity, clock: Clock) -> NoReturn:
    """Polls the manager ``other``, and raises NotLeader when it names a leader other than ``addr``."""
    await clock.sleep(ASK_AFTER_S)
    async with identity.channel(other) as channel:
        stub = dispatcher_pb2_grpc.DispatcherStub(channel)
        while (leader := await _leader_known_to(stub, other)) in ("", addr):
            await clock.sleep(ASK_PAUSE_S)
    raise NotLeader(leader)


async def _leader_known_to(stub: Any, addr: str) -> str:
    """Asks the manager at ``addr`` who leads, and returns the leader's address; empty if the manager knows no
    leader or does not answer.

    The question is a heartbeat without a session ID, which managers of every pyswarm release refuse: a follower's
    error names the leader, and the leader's error says that the session is invalid.
    """
    try:
        await stub.Heartbeat(pb.HeartbeatRequest(), timeout=ASK_TIMEOUT_S)
    except grpc.aio.AioRpcError as exc:
        error = error_from_rpc(exc, addr)
        if not isinstance(error, SessionInvalid):
            return error.leader_addr if isinstance(error, NotLeader) else ""
    return addr
