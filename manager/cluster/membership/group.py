"""The managers as a group: which of them can be reached, which may be removed, and why there is no leader.

- ``require_removable`` refuses to remove the last manager, and any manager without which no majority of the
  remaining managers would be reachable. A manager that leaves by the gRPC call ``Leave`` does not pass through
  this check.
- A demotion is stored first, and Raft's membership follows. A new address is stored in Raft first, and the store
  follows. ``RoleReconciler`` finishes both kinds of change.
"""

import asyncio
from collections.abc import Callable, Mapping

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import ManagerStatus, Node, NodeRole
from pyswarm.manager.consensus.leading.forward import NO_LEADER
from pyswarm.manager.consensus.raft import RaftNode
from pyswarm.manager.consensus.state import Store, Transaction, View

log = get_logger("managers")

CHANGE_TIMEOUT_S = 20.0
SETTLE_S = 1.0
LAST_MANAGER = "rpc error: code = FailedPrecondition desc = attempting to demote the last manager of the swarm"
QUORUM_LOSS = (
    "rpc error: code = FailedPrecondition desc = can't remove member from the raft: "
    "this would result in a loss of quorum"
)


class ManagerGroup:
    """Lists Raft's members, tells which of them are reachable, and removes members."""

    def __init__(
        self,
        store: Store,
        raft: RaftNode,
        is_connected: Callable[[str], bool],
        refusal_of: Callable[[str], str] = lambda _node_id: "",
    ) -> None:
        self._store = store
        self._raft = raft
        self._is_connected = is_connected
        self._refusal_of = refusal_of

    @property
    def members(self) -> frozenset[str]:
        """The node IDs of the managers that vote."""
        return frozenset(m.node_id for m in self._raft.members)

    @property
    def addrs(self) -> dict[str, str]:
        """The address at which each Raft member listens for other managers, by node ID."""
        return {m.node_id: m.addr for m in self._raft.members}

    def is_reachable(self, node_id: str) -> bool:
        """Returns whether this manager has an open stream for Raft's messages to the manager ``node_id``. For this
        manager's own ID, the result is always True.
        """
        return node_id == self._raft.node_id or self._is_connected(node_id)

    def require_removable(self, node_id: str) -> None:
        """Raises FailedPrecondition, with Docker's message, if the manager is the last one or its removal would
        leave no reachable majority.
        """
        members = self.members
        if node_id not in members:
            return
        others = members - {node_id}
        if not others:
            raise FailedPrecondition(LAST_MANAGER)
        if sum(self.is_reachable(other) for other in others) * 2 <= len(others):
            raise FailedPrecondition(QUORUM_LOSS)

    async def remove(self, node_id: str) -> None:
        """Removes a manager from Raft's members, if it is one. A leader that is to remove itself transfers the
        leadership and raises NotLeader.
        """
        if node_id in self.members:
            await self._raft.remove_member(node_id, CHANGE_TIMEOUT_S)
            log.info("manager removed", node=node_id)

    def no_leader(self) -> str:
        """Returns the error message that explains why there is no leader."""
        reason = self.why_no_leader()
        return reason if self._raft.trouble else f"no leader: {reason}. {NO_LEADER}"

    def why_no_leader(self) -> str:
        """Returns why there is no leader.

        If this manager's disk is full or hangs, the text says that. Otherwise it names the unreachable
        managers, with the error of each manager that has refused this manager's connection.
        """
        if self._raft.trouble:
            return f"{self._raft.trouble} (another manager may be the leader by now: try there)"
        members = self._raft.members
        missing = [m for m in members if not self.is_reachable(m.node_id)]
        text = f"{len(members) - len(missing)} of {len(members)} managers reachable"
        if missing:
            names = sorted(f"{self.hostname(m.node_id)} at {m.addr}" for m in missing)
            text += f" (missing: {', '.join(names)})"
        for member in missing:
            if refusal := self._refusal_of(member.node_id):
                text += f". {self.hostname(member.node_id)} refused this manager: {refusal}"
        cluster = self._store.view.cluster
        if missing and cluster is not None and cluster.spec.auto_lock_managers:
            text += ". A manager that was restarted is locked until 'pyswarm swarm unlock' is run on it"
        return text

    def hostname(self, node_id: str) -> str:
        """Returns a manager's hostname, or its node ID if the hostname is not known."""
        return self._store.view.nodes.display_name(node_id)


class RoleReconciler:
    """A loop of the leader that makes the replicated store and Raft's membership agree about which nodes are
    managers, and at which addresses.

    A demotion is stored first, and then the manager is removed from Raft's members. A new address is stored in
    Raft first. This loop finishes such changes that were interrupted in between.
    """

    def __init__(self, store: Store, group: ManagerGroup, clock: Clock) -> None:
        self._store = store
        self._group = group
        self._clock = clock

    async def run(self) -> None:
        """Removes demoted managers from Raft, and copies managers' new addresses to the store, every second until
        cancelled.
        """
        while True:
            for node_id in sorted(self._group.members):
                node = self._store.view.nodes.get(node_id)
                if node is None or node.spec.role is not NodeRole.MANAGER:
                    await self._remove_demoted(node_id)
            await self._store_new_addrs()
            await self._clock.sleep(SETTLE_S)

    async def _store_new_addrs(self) -> None:
        addrs = self._group.addrs

        def build(tx: Transaction) -> None:
            for node in _moved(tx.view, addrs):
                tx.update(replace(node, manager_status=ManagerStatus(addr=addrs[node.id])))

        if _moved(self._store.view, addrs):
            try:
                await self._store.update(build, reason="manager moved")
            except PyswarmError as exc:
                log.warning("the new address of a manager cannot be stored yet", reason=str(exc))

    async def _remove_demoted(self, node_id: str) -> None:
        """Removes a demoted or deleted manager from Raft if the quorum allows it. A failure is only logged."""
        try:
            async with asyncio.timeout(CHANGE_TIMEOUT_S):
                self._group.require_removable(node_id)
                await self._group.remove(node_id)
        except (PyswarmError, TimeoutError) as exc:
            log.warning("a demoted manager cannot be removed from the quorum yet", node=node_id, reason=str(exc))


def _moved(view: View, addrs: Mapping[str, str]) -> list[Node]:
    """Returns the managers whose address in the store differs from their address in ``addrs``, which comes from
    Raft.
    """
    nodes = (view.nodes.get(node_id) for node_id in addrs)
    return [n for n in nodes if n and n.manager_status and n.manager_status.addr != addrs[n.id]]
