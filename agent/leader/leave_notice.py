"""Tells the managers that this node has left the swarm, so that they need not wait for its heartbeats to time
out.
"""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

from pyswarm.agent.leader.session import connected
from pyswarm.agent.tasks.reports import TaskReport, first_batch, status_updates
from pyswarm.common.errors import PermissionDenied, PyswarmError, Unavailable
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import TaskStatus
from pyswarm.proto.askleader import ask_leader
from pyswarm.proto.v1 import dispatcher_pb2 as pb
from pyswarm.proto.v1 import dispatcher_pb2_grpc

#: The timeout for the whole notice. Leaving must not take long when no manager can be reached, and the managers
#: will miss the node's heartbeats anyway.
TIMEOUT_S = 3.0
_CONNECT_TIMEOUT_S = 1.0
_RETRY_S = 0.2
_MAX_UPDATES = 1_000


async def send_leave_notice(
    identity: TLSIdentity, managers: Sequence[str], statuses: Mapping[str, TaskStatus]
) -> str:
    """Tells the leader that this node has left, with as many of its tasks' last ``statuses`` as fit into one
    message. Returns why that failed, or an empty string.
    """
    last = first_batch(((task_id, TaskReport(status)) for task_id, status in statuses.items()), _MAX_UPDATES)
    request = pb.LeaveClusterRequest(updates=status_updates(last))

    async def leave(addr: str) -> None:
        async with identity.channel(addr) as channel:
            try:
                async with asyncio.timeout(_CONNECT_TIMEOUT_S):
                    await connected(channel)
            except TimeoutError as exc:
                raise Unavailable(f"the manager at {addr} does not answer") from exc
            stub: Any = dispatcher_pb2_grpc.DispatcherStub(channel)
            await stub.Leave(request, timeout=TIMEOUT_S)

    reason = "no manager answered"
    try:
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                try:
                    await ask_leader(managers, leave, final=PermissionDenied)
                    return ""
                except PermissionDenied as exc:
                    return str(exc)  # for example, the node was removed already
                except PyswarmError as exc:
                    reason = str(exc)
                await asyncio.sleep(_RETRY_S)
    except TimeoutError:
        return reason
