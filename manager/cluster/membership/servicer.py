"""The gRPC service ``Raft``: carries messages between managers, and lets managers join and leave.

- Only a node with the role manager in the store may join, and only if its release of pyswarm can read the Raft
  log.
- A member whose data directory is empty may not join again, because it has lost its votes and entries.
- A new member is added only if the leader can connect to it. If the managers run the swarm's etcd, no firewall may
  drop connections to the member's etcd ports either.
- A manager that leaves is demoted in the store first. The last manager cannot leave.
"""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc.aio
import msgspec

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.compatibility import previous_release
from pyswarm.common.errors import FailedPrecondition, ManagerUnreachable, PermissionDenied, Unavailable
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.tcp_probe import TcpProbeResult, tcp_probe
from pyswarm.common.security.tls import TLSIdentity, peer_identity
from pyswarm.common.text import is_number
from pyswarm.common.types import Cluster, ManagerStatus, NodeRole
from pyswarm.manager.cluster.membership.formats import Formats
from pyswarm.manager.cluster.membership.peers import PeerReceiver
from pyswarm.manager.consensus.leading.leadership import not_leader
from pyswarm.manager.consensus.raft import Member, RaftNode
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.resources.allocator.ports import require_unpublished
from pyswarm.overlay.etcd.server import CLIENT_PORT, PEER_PORT
from pyswarm.proto.errors import error_from_rpc, errors_to_caller
from pyswarm.proto.v1 import raft_pb2, raft_pb2_grpc

log = get_logger("membership")

CHANGE_TIMEOUT_S = 20.0
#: The timeout for probing a joining manager's ports. It leaves TCP the time to resend two lost packets.
PROBE_TIMEOUT_S = 4.0
#: The metadata key of a forwarded Leave call, whose value is the ID of the manager that leaves.
_FORWARDED_FOR = "pyswarm-forwarded-for"


class RaftServicer(raft_pb2_grpc.RaftServicer):
    """Serves other managers' Raft streams, and their requests to join and leave. Only managers may call it
    (``proto.roles``).
    """

    def __init__(
        self,
        raft: RaftNode,
        store: Store,
        identity: TLSIdentity,
        formats: Formats,
    ) -> None:
        self._formats = formats
        self._raft = raft
        self._store = store
        self._identity = identity
        self._receiver = PeerReceiver(raft.deliver)

    async def Stream(self, request_iterator: AsyncIterator[raft_pb2.RaftMessage], context: Any) -> Any:
        """Receives one peer's Raft messages and delivers them in order, until the stream ends."""
        return await self._receiver.stream(request_iterator, context)

    async def Join(self, request: raft_pb2.RaftJoinRequest, context: Any) -> Any:
        """Returns the Raft group's members, its generation, and the autolock unlock key. If the request has
        ``confirm`` set, it first adds the calling manager as a member or updates its address.

        A joining manager calls it without ``confirm`` to learn the members, and again with it once it listens.
        """
        async with errors_to_caller(context):
            return await self._join(peer_identity(context).node_id, request)

    async def _join(self, node_id: str, request: raft_pb2.RaftJoinRequest) -> raft_pb2.RaftJoinReply:
        if not self._raft.is_leader:
            raise not_leader(self._raft)
        node = self._store.view.nodes.get(node_id)
        if node is None or node.spec.role is not NodeRole.MANAGER:
            raise PermissionDenied("only a node that joined as a manager can become one")
        previous_release.require_supported(node.display_name, request.reads)
        members = self._raft.members
        if not request.confirm and is_number(port := request.addr.rpartition(":")[2]):
            require_unpublished(self._store.view, int(port))
        if not request.confirm and not request.has_data and any(m.node_id == node_id for m in members):
            # It could vote twice in a term, and would count for entries that it no longer has.
            ref = self._store.view.nodes.ref_of(node_id)
            raise FailedPrecondition(
                "this node counts as a manager, but its data directory is empty: it has lost its Raft log and "
                f"votes. On another manager run {quoted_command('pyswarm node demote', ref)} and then "
                f"{quoted_command('pyswarm node promote', ref)}"
            )
        if request.confirm and all(m.node_id != node_id for m in members):
            await _require_open_ports(request, self._store.view.cluster)
        with self._formats.joining(node_id, request.reads):
            if request.confirm:
                members = await self._raft.add_member(Member(node_id, request.addr), CHANGE_TIMEOUT_S)
        if request.confirm:
            log.info("manager joined", node=node_id, addr=request.addr, managers=len(members))
            await self._store.update(
                lambda tx: _set_manager_status(tx, node_id, request.addr), reason="manager joins"
            )
        cluster = self._store.view.cluster
        return raft_pb2.RaftJoinReply(
            members=[raft_pb2.RaftMember(node_id=m.node_id, addr=m.addr) for m in members],
            generation=self._raft.generation.encoded,
            unlock_key=cluster.unlock_key if cluster is not None else b"",
            unlock_key_as_of=cluster.version.index if cluster is not None else 0,
        )

    async def Leave(self, request: raft_pb2.RaftLeaveRequest, context: Any) -> Any:
        """Demotes the calling manager and removes it from Raft's members. A manager that does not lead forwards
        the call to the leader.
        """
        async with errors_to_caller(context):
            caller = peer_identity(context).node_id
            metadata = dict(context.invocation_metadata() or ())
            leaving = str(metadata.get(_FORWARDED_FOR, caller))
            return await self._leave(leaving)

    async def _leave(self, node_id: str) -> raft_pb2.RaftLeaveReply:
        members = self._raft.members
        if len(members) == 1:
            raise FailedPrecondition("this is the last manager")
        if not self._raft.is_leader:
            return await self._forward_leave(node_id)

        def demote(tx: Transaction) -> None:
            node = tx.view.nodes.get(node_id)
            if node is not None and node.manager_status is not None:
                spec = msgspec.structs.replace(node.spec, role=NodeRole.WORKER)
                tx.update(msgspec.structs.replace(node, spec=spec, manager_status=None))

        await self._store.update(demote, reason="manager leaves")
        if node_id == self._identity.node_id:
            # The leader hands over first, so that the others do not have to wait for an election.
            await self._raft.transfer_leadership(CHANGE_TIMEOUT_S)
            if not self._raft.is_leader:
                return await self._forward_leave(node_id)
        await self._raft.remove_member(node_id, CHANGE_TIMEOUT_S)
        log.info("manager left", node=node_id)
        return raft_pb2.RaftLeaveReply()

    async def _forward_leave(self, node_id: str) -> raft_pb2.RaftLeaveReply:
        leader = self._raft.leader
        if leader is None or leader.node_id == self._identity.node_id:
            raise Unavailable("the swarm has no leader at the moment")
        async with self._identity.channel(leader.addr, expect=leader.node_id) as channel:
            try:
                reply: raft_pb2.RaftLeaveReply = await raft_pb2_grpc.RaftStub(channel).Leave(
                    raft_pb2.RaftLeaveRequest(),
                    metadata=((_FORWARDED_FOR, node_id),),
                    timeout=CHANGE_TIMEOUT_S,
                )
            except grpc.aio.AioRpcError as exc:
                raise error_from_rpc(exc, leader.addr) from exc
            return reply


async def _require_open_ports(request: raft_pb2.RaftJoinRequest, cluster: Cluster | None) -> None:
    """Raises an error if a firewall keeps the leader from a joining manager's port, or from the ports of the
    swarm's own etcd there.

    The manager listens by now, so anything but a successful connection to its port is an error. Its etcd starts
    later, so for etcd's ports a refused connection is fine, and only an unreachable address is an error.
    """
    host = request.addr.rpartition(":")[0]
    etcd_ports = () if cluster is not None and cluster.etcd_endpoints else (CLIENT_PORT, PEER_PORT)
    etcd_addrs = [f"{host}:{port}" for port in etcd_ports]
    manager, *etcd = await asyncio.gather(*(tcp_probe(a, PROBE_TIMEOUT_S) for a in (request.addr, *etcd_addrs)))
    closed = [] if manager is TcpProbeResult.CONNECTED else [request.addr]
    closed += [addr for addr, result in zip(etcd_addrs, etcd, strict=True) if result is TcpProbeResult.UNREACHABLE]
    if closed:
        raise ManagerUnreachable(f"the leader cannot connect to {', '.join(closed)}: allow that in the firewall")


def _set_manager_status(tx: Transaction, node_id: str, addr: str) -> None:
    """Sets a node's ``manager_status`` to the address ``addr``, so that the node is shown as a manager. Does
    nothing unless the node exists and has the role manager.
    """
    node, status = tx.view.nodes.get(node_id), ManagerStatus(addr=addr)
    if node is not None and node.spec.role is NodeRole.MANAGER and node.manager_status != status:
        tx.update(msgspec.structs.replace(node, manager_status=status))
