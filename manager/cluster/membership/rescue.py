"""Changes the replicated store after ``--force-new-cluster``, when this node is the only manager.

Before that, ``manager.consensus.raft.storage`` has made this node the only member of the Raft log. Services,
tasks, networks, secrets, tokens and the CA stay as they are. The other managers become workers in the store, so
that their certificates are no longer accepted as those of managers. etcd is bootstrapped again, as its quorum was
that of the managers.
"""

from pathlib import Path

import msgspec
from msgspec.structs import replace

from pyswarm.common.compatibility import features
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.durable import read_struct, remove_durably
from pyswarm.common.types import ManagerStatus, Node, NodeRole, NodeState
from pyswarm.common.types.node import RECOVERED_MESSAGE, RESTORED_MESSAGE
from pyswarm.manager.consensus.raft import RaftStorageError
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.meta import load_meta
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.resources.allocator.meshindex import free_mesh_index
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.operations.steps import aborted, unfinished
from pyswarm.manager.volume_data.synchronous.records import mark_restored
from pyswarm.overlay.etcd.controller import decode_plan, encode_plan

log = get_logger("rescue")


#: How long a restored swarm leaves its workers their tasks before it has heard them. They may not find the new
#: manager until an operator tells them where it is, and their containers run on meanwhile.
RESTORED_GRACE_S = 600.0


class RescueOrder(msgspec.Struct, frozen=True):
    """The order to make this node the only manager. The ``id`` shows after a crash that the same rescue goes on.
    ``addr`` is this node's address. ``newcomer`` is set if the swarm does not know this node, because a backup was
    restored on it. ``restored``: the swarm comes from a backup, and its former managers are lost.
    ``hosts_lost``: so are its workers."""

    id: str
    addr: str
    newcomer: Node | None = None
    restored: bool = False
    hosts_lost: bool = False


def load_order(path: Path) -> RescueOrder | None:
    """The order, None if there is none. Raises FailedPrecondition when it is damaged."""
    return read_struct(path, RescueOrder, "remove it and run the command again")


def grace_left_s(restored: Path, now_s: float) -> float:
    """Returns how much longer a swarm waits for its workers if it was restored when the file ``restored`` was
    made."""
    try:
        # If the clock was set back since, the file is from the future.
        return RESTORED_GRACE_S - max(now_s - restored.stat().st_mtime, 0.0)
    except FileNotFoundError:
        return 0.0


def has_begun(raft_folder: Path, order: RescueOrder) -> bool:
    """Whether the log has the new generation already, so that the rescue cannot be called off."""
    try:
        meta = load_meta(raft_folder, Disk())
    except RaftStorageError:
        return False
    return meta is not None and meta.generation.id == order.id


async def carry_out(store: Store, path: Path, node_id: str, manager_addr: str) -> None:
    """On the leader, changes the store if a rescue is ordered, and then removes the order."""
    order = load_order(path)
    if order is None:
        return

    def build(tx: Transaction) -> None:
        if order.newcomer is not None and tx.view.nodes.get(node_id) is None:
            tx.create(replace(order.newcomer, mesh_index=free_mesh_index(tx.view)))
        for node in tuple(tx.view.nodes.values()):
            if node.id == node_id:
                changed = replace(
                    node,
                    spec=replace(node.spec, role=NodeRole.MANAGER),
                    status=replace(node.status, addr=order.addr),
                    underlay_addr=order.addr,
                    manager_status=ManagerStatus(addr=manager_addr),
                )
            else:
                changed = replace(node, spec=replace(node.spec, role=NodeRole.WORKER), manager_status=None)
                if order.restored and node.manager_status is not None:
                    gone = node.status.turned(NodeState.DOWN, RESTORED_MESSAGE, tx.now)
                    changed = replace(changed, status=gone)
                elif order.hosts_lost and not node.status.is_away:
                    changed = replace(
                        changed, status=node.status.turned(NodeState.DOWN, RECOVERED_MESSAGE, tx.now)
                    )
                elif order.newcomer is not None and node.underlay_addr == order.addr:
                    # The node that had this address is gone. It is marked at once, so that the new one does not
                    # have to wait until that is noticed.
                    gone = node.status.turned(NodeState.DOWN, "another node has its address now", tx.now)
                    changed = replace(changed, status=gone)
            if changed != node:
                tx.update(changed)
        if order.restored:
            _end_operations(tx)
            # A rehearsal would point the names of the original swarm at its own hosts.
            for zone in list(tx.view.zones.values()):
                tx.update(replace(zone, is_paused=True, error="paused, as the swarm was restored from a backup"))
            if tx.view.cluster is not None and tx.can_store(features.OUTDATED_COPIES):
                tx.update(replace(tx.view.cluster, restored_at=tx.now))
        mark_restored(tx)
        cluster = tx.view.cluster
        if cluster is not None:
            plan = decode_plan(cluster.etcd_plan)
            if plan.members:
                tx.update(replace(cluster, etcd_plan=encode_plan(replace(plan, members=(), rescue_id=order.id))))

    await store.update(build, reason="force new cluster")
    remove_durably(path)
    log.warning("this is the swarm's only manager now; promote nodes to have more", node=node_id)


def _end_operations(tx: Transaction) -> None:
    """Ends the operations that ran when the swarm's backup was made."""
    # Such a backup was complete but for its record, which is written if its data is still there.
    for operation_ids in records.awaiting_records(tx.view).values():
        records.finish(operation_ids, "", tx)
    for op in unfinished(tx.view):
        # Its next step might delete data that was written after the backup.
        tx.update(aborted(op, "the swarm was restored from a backup"))
