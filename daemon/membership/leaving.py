"""Works out what this manager's leaving does to the Raft quorum, and asks the managers to remove it from the Raft
group.

- Without ``--force``, a manager that still belongs to the swarm is refused. If the managers can be counted, the
  refusal says whether this manager is the last, or whether the swarm would lose its quorum.
- With ``--force``, the manager leaves even if no other manager can be notified.
- A manager that could not be removed from the Raft group still counts towards the majority that the remaining
  managers need.
- The user is warned if the remaining managers are known to have no quorum, or still count this manager.
"""

import asyncio
from typing import NamedTuple

import grpc
import grpc.aio
import msgspec

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import Node
from pyswarm.daemon.state import Membership
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2, raft_pb2, raft_pb2_grpc

log = get_logger("node")

LIST_TIMEOUT_S = 2.0
#: The timeouts for each manager that is asked to remove this manager, and for all attempts together.
REMOVAL_TIMEOUT_S, REMOVAL_TOTAL_TIMEOUT_S = 10.0, 20.0

_PARTICIPATES = "You are attempting to leave the swarm on a node that is participating as a manager. "
_LAST = "Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message."
_RECOVERY_HINT = (
    "The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`."
)


class ReachedManagers(NamedTuple):
    """The number of other managers that are reachable, and the total number of managers including this node."""

    others: int
    managers: int

    @property
    def loss(self) -> str:
        """Docker's message that the remaining managers will have no quorum."""
        return (
            f"Removing this node leaves {self.others} managers out of {self.managers}. "
            "Without a Raft quorum your swarm will be inaccessible. "
        )


def leave_refusal(reach: ReachedManagers | None) -> str:
    """Returns in Docker's words why a manager does not leave without ``--force``."""
    if reach is not None and reach.managers == 1:
        return _PARTICIPATES + _LAST
    lost = reach is not None and reach.others * 2 <= reach.managers - 1
    loss = reach.loss if reach is not None and lost else ""
    return f"{_PARTICIPATES}{loss}{_RECOVERY_HINT} Use `--force` to suppress this message."


def leave_warning(node_id: str, reach: ReachedManagers | None, *, counted_out: bool) -> str:
    """Returns the warning for a manager that left with ``--force``: the remaining managers have no quorum, or
    still count this manager. The result is empty if neither is known to apply.

    ``counted_out`` says whether this manager was removed from the Raft group. ``reach`` is None if the managers
    could not be counted.
    """
    if reach is not None:
        # A manager that could not be removed still counts in the majority that the others need.
        voters = reach.managers - 1 if counted_out else reach.managers
        if reach.others * 2 <= voters:
            return reach.loss + _RECOVERY_HINT
    if counted_out:
        return ""
    text = (
        "The other managers could not be notified, and still count this one: run "
        f"{quoted_command('pyswarm node rm --force', node_id)} on one of them once it shows as down."
    )
    return text if reach is not None else f"{text} Whether they are a quorum without it could not be found out."


async def managers_reached(identity: TLSIdentity, membership: Membership) -> ReachedManagers | None:
    """Returns how many managers the swarm has and how many of the other managers are reachable, according to the
    leader. Returns None when no manager answers.

    All managers are asked to forward the query, as this node's own manager may be failing. Without a leader, the
    managers are asked for their own state, and the first of them in the list that answers counts.
    """
    for stale in (False, True):
        asked = (
            _count_managers(identity, membership.node_id, *endpoint, stale) for endpoint in _endpoints(membership)
        )
        answers = await asyncio.gather(*asked)
        if (reach := next((answer for answer in answers if answer is not None), None)) is not None:
            return reach
    return None


def _endpoints(membership: Membership) -> list[tuple[str, str]]:
    """Returns each manager's address with the node ID or role that its certificate must have. This node's own
    manager comes first.
    """
    others = [addr for addr in membership.managers if addr != membership.manager_addr]
    return [(membership.manager_addr, membership.node_id), *((addr, "manager") for addr in others)]


async def _count_managers(
    identity: TLSIdentity, node_id: str, addr: str, expect: str, stale: bool
) -> ReachedManagers | None:
    """Asks the manager at ``addr`` for the list of nodes. Returns how many managers other than ``node_id`` are
    reachable, and how many managers there are with ``node_id``. Returns None if the call fails.

    ``expect`` is the node ID or role that the manager's certificate must have. With ``stale``, the manager answers
    without asking the leader.
    """
    request = control_pb2.ListRequest(kind="node", stale=stale)
    nodes: list[Node] = []
    try:
        async with identity.channel(addr, expect=expect) as channel:
            while True:
                reply = await calls.LIST.stub(channel)(request, timeout=LIST_TIMEOUT_S)
                nodes += [msgspec.msgpack.decode(data, type=Node) for data in reply.objects]
                if not reply.next:
                    break
                request.after = reply.next
    except grpc.aio.AioRpcError:
        return None
    others = [node.manager_status for node in nodes if node.manager_status is not None and node.id != node_id]
    return ReachedManagers(sum(status.reachability == "reachable" for status in others), len(others) + 1)


async def leave_raft(identity: TLSIdentity, membership: Membership) -> bool:
    """Asks the managers in turn, this node's own manager first, to remove this node from the Raft group.

    Returns True if the node was removed, or if a manager denied the permission, which is taken to mean that the
    node is no longer a manager anyway.
    """
    reason: str | None = "there is no other manager"
    try:
        async with asyncio.timeout(REMOVAL_TOTAL_TIMEOUT_S):
            for addr, expect in _endpoints(membership):
                try:
                    async with identity.channel(addr, expect=expect) as channel:
                        stub = raft_pb2_grpc.RaftStub(channel)
                        await stub.Leave(raft_pb2.RaftLeaveRequest(), timeout=REMOVAL_TIMEOUT_S)
                    return True
                except grpc.aio.AioRpcError as exc:
                    if exc.code() is grpc.StatusCode.PERMISSION_DENIED:
                        # This node is no manager any more in that swarm, so it does not count there.
                        return True
                    reason = exc.details()
    except TimeoutError:
        reason = "no answer in time"
    log.warning("left the swarm without notifying the other managers", reason=reason)
    return False
