"""The agent's client for its calls to the leader about synchronously replicated volumes, whose every write DRBD
copies to a standby on a second node.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

import grpc
import msgspec

from pyswarm.common.causes import ErrorCause
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import NodeRemoved, Unavailable
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types.synchronous import FenceAnswer, FenceRequest, SyncReport
from pyswarm.proto.askleader import ask_leader
from pyswarm.proto.v1 import synchronous_pb2 as pb
from pyswarm.proto.v1 import synchronous_pb2_grpc

#: The timeout for connecting to one manager. It is short because a host that is gone does not even refuse a
#: connection, and a volume's writes wait while the next manager is tried.
CONNECT_TIMEOUT_S = 2.0
CALL_TIMEOUT_S = 5.0
_CONNECTING = (grpc.ChannelConnectivity.IDLE, grpc.ChannelConnectivity.CONNECTING)


class SynchronousClient:
    """Sends an agent's calls about volumes that DRBD replicates to a standby node to the leader: reports of their
    state, and requests to go on writing without the standby.

    ``managers`` returns the managers' addresses, the likely leader first. Each call tries the managers in turn,
    and raises PyswarmError if none returns the leader's answer.
    """

    def __init__(self, identity: Callable[[], TLSIdentity], managers: Callable[[], Sequence[str]]) -> None:
        self._identity = identity
        self._managers = managers

    async def report(self, reports: Sequence[SyncReport]) -> None:
        """Reports the state of this node's copies of synchronously replicated volumes to the leader."""
        await self._call("Report", pb.ReportRequest(reports=msgspec.msgpack.encode(reports)))

    async def fence(self, request: FenceRequest) -> FenceAnswer:
        """Asks the leader to record that the standby copy of a volume, which DRBD keeps on another node, may lack
        writes. Returns the answer, which says whether this node may go on with its own copy of the volume.
        """
        reply = await self._call("Fence", pb.FenceCall(request=msgspec.msgpack.encode(request)))
        try:
            return msgspec.msgpack.decode(reply.answer, type=FenceAnswer)
        except UNREADABLE_DATA as exc:
            raise Unavailable(f"the leader's response cannot be decoded: {exc}") from exc

    async def _call(self, method: str, request: object) -> Any:
        async def ask(addr: str) -> Any:
            async with self._identity().channel(addr) as channel:
                try:
                    async with asyncio.timeout(CONNECT_TIMEOUT_S):
                        while (state := channel.get_state(try_to_connect=True)) in _CONNECTING:
                            await channel.wait_for_state_change(state)
                except TimeoutError as exc:
                    raise Unavailable(f"the manager at {addr} does not answer", ErrorCause.NO_ANSWER) from exc
                stub: Any = synchronous_pb2_grpc.SynchronousVolumesStub(channel)
                return await getattr(stub, method)(request, timeout=CALL_TIMEOUT_S)

        return await ask_leader(self._managers(), ask, final=NodeRemoved)
