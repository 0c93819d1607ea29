"""What a manager that leaves asks the others, and what it tells the user about them."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc.aio
import pytest
from msgspec.structs import replace
from support.managers import TestCluster, running_cluster
from support.pki import Pki

from pyswarm.common.errors import PermissionDenied, Unavailable
from pyswarm.common.security.tls import SERVER_OPTIONS, peer_identity
from pyswarm.common.types import NodeState, NodeStatus
from pyswarm.daemon.membership.leaving import (
    ReachedManagers,
    leave_raft,
    leave_refusal,
    leave_warning,
    managers_reached,
)
from pyswarm.daemon.state import Membership
from pyswarm.manager.control import replies
from pyswarm.proto.errors import abort_with
from pyswarm.proto.v1 import raft_pb2, raft_pb2_grpc

PARTICIPATES = "You are attempting to leave the swarm on a node that is participating as a manager. "
LOST = "Without a Raft quorum your swarm will be inaccessible. "
ONLY_WAY = (
    "The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`."
)
SUPPRESS = " Use `--force` to suppress this message."
UNTOLD = (
    "The other managers could not be notified, and still count this one: "
    "run 'pyswarm node rm --force n1' on one of them once it shows as down."
)


@pytest.mark.parametrize(
    ("reach", "text"),
    [
        (
            ReachedManagers(0, 1),
            "Removing the last manager erases all current state of the swarm. "
            "Use `--force` to ignore this message.",
        ),
        (ReachedManagers(1, 2), ONLY_WAY + SUPPRESS),
        (ReachedManagers(0, 2), f"Removing this node leaves 0 managers out of 2. {LOST}{ONLY_WAY}{SUPPRESS}"),
        (ReachedManagers(2, 3), ONLY_WAY + SUPPRESS),
        (ReachedManagers(1, 3), f"Removing this node leaves 1 managers out of 3. {LOST}{ONLY_WAY}{SUPPRESS}"),
        (ReachedManagers(2, 4), ONLY_WAY + SUPPRESS),
        (ReachedManagers(2, 5), f"Removing this node leaves 2 managers out of 5. {LOST}{ONLY_WAY}{SUPPRESS}"),
        (None, ONLY_WAY + SUPPRESS),
    ],
)
def test_without_force_a_manager_may_not_leave_and_the_error_says_what_would_happen(
    reach: ReachedManagers | None, text: str
) -> None:
    assert leave_refusal(reach) == PARTICIPATES + text


@pytest.mark.parametrize(
    ("reach", "counted_out", "text"),
    [
        (ReachedManagers(2, 3), True, ""),
        (ReachedManagers(1, 2), True, ""),
        (ReachedManagers(1, 3), True, f"Removing this node leaves 1 managers out of 3. {LOST}{ONLY_WAY}"),
        (ReachedManagers(2, 3), False, UNTOLD),
        # The other manager decides alone only if this one does not count.
        (ReachedManagers(1, 2), False, f"Removing this node leaves 1 managers out of 2. {LOST}{ONLY_WAY}"),
        (ReachedManagers(2, 4), True, ""),
        (ReachedManagers(2, 4), False, f"Removing this node leaves 2 managers out of 4. {LOST}{ONLY_WAY}"),
        (None, True, ""),
        (None, False, f"{UNTOLD} Whether they are a quorum without it could not be found out."),
    ],
)
def test_a_manager_that_leaves_with_force_warns_about_the_remaining_quorum(
    reach: ReachedManagers | None, counted_out: bool, text: str
) -> None:
    assert leave_warning("n1", reach, counted_out=counted_out) == text


def membership(cluster: TestCluster, own: int = 0) -> Membership:
    """Returns the membership of a node whose manager is ``own``."""
    manager = cluster.managers[own]
    host, _, port = manager.addr.rpartition(":")
    return Membership(
        node_id=manager.seat.node_id,
        cluster_id=cluster.pki.cluster_id,
        role="manager",
        advertise_addr=host,
        listen_addr=f"0.0.0.0:{port}",
        managers=tuple(m.addr for m in cluster.managers),
    )


async def give_up(cluster: TestCluster, number: int) -> None:
    """Makes the swarm count that node as lost."""
    node = cluster.store.view.nodes.find(cluster.managers[number].seat.node_id)
    lost = replace(node, status=NodeStatus(state=NodeState.DOWN))
    await cluster.store.update(lambda tx: tx.update(lost))


async def test_reachable_managers_are_counted_by_the_nodes_own_manager_or_by_another() -> None:
    async with running_cluster(3) as cluster:
        node, identity = membership(cluster, own=2), cluster.managers[2].identity
        assert await managers_reached(identity, node) == ReachedManagers(2, 3)
        await give_up(cluster, 1)
        assert await managers_reached(identity, node) == ReachedManagers(1, 3)
        await cluster.managers[2].server.stop(grace=None)
        assert await managers_reached(identity, node) == ReachedManagers(1, 3)


async def test_managers_on_later_pages_of_the_list_are_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replies, "PAGE_BYTES", 1)
    async with running_cluster(3) as cluster:
        assert await managers_reached(cluster.managers[0].identity, membership(cluster)) == ReachedManagers(2, 3)


async def test_reachable_managers_are_counted_even_without_a_leader() -> None:
    async with running_cluster(3) as cluster:
        node, identity = membership(cluster), cluster.managers[0].identity
        await give_up(cluster, 1)
        cluster.raft.leader = None
        assert await managers_reached(identity, node) == ReachedManagers(1, 3)
        for manager in cluster.managers:
            await manager.server.stop(grace=None)
        assert await managers_reached(identity, node) is None


class OtherManager(raft_pb2_grpc.RaftServicer):
    """A manager that removes others from the quorum, or answers with ``error``."""

    def __init__(self, error: Exception | None) -> None:
        self.error = error
        self.left: list[str] = []

    async def Leave(self, request: raft_pb2.RaftLeaveRequest, context: Any) -> raft_pb2.RaftLeaveReply:
        if self.error is not None:
            await abort_with(context, self.error)
        self.left.append(peer_identity(context).node_id)
        return raft_pb2.RaftLeaveReply()


@asynccontextmanager
async def other_managers(
    pki: Pki, *errors: Exception | None
) -> AsyncIterator[tuple[list[OtherManager], list[str]]]:
    """Yields managers of the cluster, and their addresses."""
    listening, servers, addrs = [], [], []
    try:
        for error in errors:
            server, manager = grpc.aio.server(options=SERVER_OPTIONS), OtherManager(error)
            raft_pb2_grpc.add_RaftServicer_to_server(manager, server)
            port = server.add_secure_port("127.0.0.1:0", pki.identity("manager").server_credentials())
            await server.start()
            listening.append(manager)
            servers.append(server)
            addrs.append(f"127.0.0.1:{port}")
        yield listening, addrs
    finally:
        for server in servers:
            await server.stop(grace=None)


@pytest.mark.parametrize(
    ("errors", "told"),
    [
        # In all cases the node's own manager is dead.
        ((None,), True),
        ((Unavailable("the swarm has no leader at the moment"), None), True),
        ((Unavailable("the swarm has no leader at the moment"),), False),
        ((PermissionDenied("node n1 was removed from the swarm"),), True),
        ((), False),
    ],
)
async def test_a_node_whose_manager_is_dead_leaves_the_quorum_through_another_manager(
    errors: tuple[Exception | None, ...], told: bool
) -> None:
    pki = Pki()
    identity = pki.identity("manager", "n1")
    async with other_managers(pki, *errors) as (listening, addrs):
        node = Membership(
            node_id="n1",
            cluster_id=pki.cluster_id,
            role="manager",
            advertise_addr="127.0.0.1",
            listen_addr="127.0.0.1:1",
            managers=("127.0.0.1:1", *addrs),
        )
        assert await leave_raft(identity, node) is told
        assert [manager.left for manager in listening if manager.error is None] == [["n1"]] * errors.count(None)
