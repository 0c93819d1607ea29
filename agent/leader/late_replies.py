"""Tells a leader that is behind, and worth waiting for, from one that is lost or deposed."""

from collections.abc import Awaitable, Sequence
from typing import Any, NoReturn, TypeVar

import grpc.aio

from pyswarm.common.errors import NotLeader, Unavailable
from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.tcp_probe import TcpProbeResult, tcp_probe
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.proto.errors import SessionInvalid, error_from_rpc
from pyswarm.proto.v1 import dispatcher_pb2 as pb
from pyswarm.proto.v1 import dispatcher_pb2_grpc

T = TypeVar("T")

#: From then on the leader's host is probed. A lost one is left 2 s after the call.
LATE_S = 0.5
PROBE_LIMIT_S = 1.5
PROBE_PAUSE_S = 1.0
#: The other managers are asked this much later, as no election is over before.
ASK_AFTER_S = 1.0
ASK_TIMEOUT_S = 1.5
ASK_PAUSE_S = 0.5


async def unless_replaced(
    call: Awaitable[T], addr: str, managers: Sequence[str], identity: TLSIdentity, clock: Clock
) -> T:
    """Awaits a call to the leader at ``addr``. Raises Unavailable once its host or its process is gone, and
    NotLeader once one of ``managers`` names another leader."""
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
    while await tcp_probe(addr, PROBE_LIMIT_S) is TcpProbeResult.CONNECTED:
        await clock.sleep(PROBE_PAUSE_S)
    raise Unavailable(f"the manager at {addr} does not answer")


async def _until_deposed(addr: str, other: str, identity: TLSIdentity, clock: Clock) -> NoReturn:
    await clock.sleep(ASK_AFTER_S)
    async with identity.channel(other) as channel:
        stub = dispatcher_pb2_grpc.DispatcherStub(channel)
        while (leader := await _leader_known_to(stub, other)) in ("", addr):
            await clock.sleep(ASK_PAUSE_S)
    raise NotLeader(leader)


async def _leader_known_to(stub: Any, addr: str) -> str:
    """Empty if the manager knows none or does not answer. Managers of every release refuse a heartbeat without a
    session: a follower names the leader, and the leader asks for a session."""
    try:
        await stub.Heartbeat(pb.HeartbeatRequest(), timeout=ASK_TIMEOUT_S)
    except grpc.aio.AioRpcError as exc:
        error = error_from_rpc(exc, addr)
        if not isinstance(error, SessionInvalid):
            return error.leader_addr if isinstance(error, NotLeader) else ""
    return addr
