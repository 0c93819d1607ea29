"""Changes the replicated store after a rescue (``--force-new-cluster`` or ``swarm restore``), when this node is
the only manager.

Before that, ``manager.consensus.raft.storage`` has made this node the only member of the Raft group. These rules
hold:

- Services, tasks, networks, secrets, tokens and the CA stay as they are.
- The other managers become workers, so that their certificates are no longer accepted as those of managers.
- If the managers run the swarm's etcd, it is bootstrapped again, because its quorum was that of the managers.
- The hosts of volumes that DRBD replicates have to confirm what the store says about those volumes, because
  committed changes may have been lost.
- After a restore from a backup, the former managers are marked as down, unfinished operations on volumes are
  ended, and the swarm stops updating its DNS zones.
- The file that requests the rescue is removed last, so that the rescue is repeated after a crash.
"""

from datetime import datetime
from pathlib import Path

import msgspec
from msgspec.structs import replace

from pyswarm.common.causes import Caused, NodeCause
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.durable import read_struct, remove_durably
from pyswarm.common.types import ManagerStatus, Node, NodeRole, NodeState, TaskState
from pyswarm.common.types.timeline import TimelineEntry, TimelineKind
from pyswarm.common.types.volume import TaskVolume
from pyswarm.manager.consensus.raft import RaftStorageError
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.meta import load_meta
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.resources.allocator.meshindex import free_mesh_index
from pyswarm.manager.resources.volume_records.mounts import named_volumes, volume_id
from pyswarm.manager.resources.volume_records.moved_paths import recorded_before_restore
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.operations.steps import aborted, unfinished
from pyswarm.manager.volume_data.synchronous.records import mark_restored
from pyswarm.overlay.etcd.controller import decode_plan, encode_plan

log = get_logger("rescue")


#: How long a restored swarm leaves the tasks on workers that it has not heard from. The workers may not find the
#: new manager until an operator tells them where it is, and their containers run on meanwhile.
RESTORED_GRACE_S = 600.0


class RescueOrder(msgspec.Struct, frozen=True):
    """The request, kept in a file, to make this node the swarm's only manager after ``--force-new-cluster`` or
    ``swarm restore``. ``id`` lets a start after a crash continue the same request.

    ``addr`` is this node's address. ``newcomer`` is this node's object if the swarm does not know the node,
    because a backup was restored on a new host. ``restored`` means that the swarm comes from a backup and its
    former managers are lost. ``hosts_lost`` means that its workers are lost too.
    """

    id: str
    addr: str
    newcomer: Node | None = None
    restored: bool = False
    hosts_lost: bool = False


def load_order(path: Path) -> RescueOrder | None:
    """Returns the request to make this node the swarm's only manager that is stored at ``path``, or None if there
    is no file. Raises FailedPrecondition if the file is damaged.
    """
    return read_struct(path, RescueOrder, "remove it and run the command again")


def grace_left_s(restored: Path, now_s: float) -> float:
    """Returns for how many more seconds a swarm that was restored from a backup waits for its workers to
    reconnect, before it replaces their tasks. The result is 0 or less if the swarm does not wait.

    ``restored`` is the marker file of a restore, whose modification time starts the grace period.
    """
    try:
        # If the clock was set back since, the file is from the future.
        return RESTORED_GRACE_S - max(now_s - restored.stat().st_mtime, 0.0)
    except FileNotFoundError:
        return 0.0


def has_begun(raft_folder: Path, order: RescueOrder) -> bool:
    """Returns whether ``order``, a request to make this node the only manager, has already been applied to the
    Raft data folder, so that it cannot be cancelled any more.

    Returns False if the folder's meta file is missing or damaged.
    """
    try:
        meta = load_meta(raft_folder, Disk())
    except RaftStorageError:
        return False
    return meta is not None and meta.generation.id == order.id


async def carry_out(store: Store, path: Path, node_id: str, manager_addr: str) -> None:
    """Makes this node the only manager in the replicated store, if the file ``path`` holds such a request from
    ``--force-new-cluster`` or ``swarm restore``, and then removes the file. Must run on the leader.

    The other managers become workers, the swarm's own etcd is set up again, and the hosts of volumes that DRBD
    replicates have to confirm those volumes' state. After a restore from a backup, the former managers are also
    marked as down, unfinished operations on volumes are ended, and updates of DNS zones are paused.
    """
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
                changed = _demoted(node, order, tx.now)
            if changed != node:
                tx.update(changed)
        if order.restored:
            _end_operations(tx)
            # Zones are paused, because a test of the restore would point the original swarm's DNS names at its own
            # hosts.
            for zone in list(tx.view.zones.values()):
                tx.update(replace(zone, is_paused=True, error="paused, as the swarm was restored from a backup"))
            if tx.view.cluster is not None:
                tx.update(replace(tx.view.cluster, restored_at=tx.now))
            _date_paths_of_unstarted_tasks(tx)
        mark_restored(tx)
        tx.add_to_timeline(_timeline_entry(order, tx.view.nodes.display_name(node_id), tx.now))
        cluster = tx.view.cluster
        if cluster is not None:
            plan = decode_plan(cluster.etcd_plan)
            if plan.members:
                tx.update(replace(cluster, etcd_plan=encode_plan(replace(plan, members=(), rescue_id=order.id))))

    await store.update(build, reason="force new cluster")
    remove_durably(path)
    log.warning("this is the swarm's only manager now; promote nodes to have more", node=node_id)


def _timeline_entry(order: RescueOrder, manager_name: str, now: datetime) -> TimelineEntry:
    what = "Restored from a backup" if order.restored else "Recovered with --force-new-cluster"
    return TimelineEntry(
        id=f"rescue/{order.id}",
        kind=TimelineKind.RECOVERY,
        type="swarm",
        text=f"{what}, with {manager_name} as its only manager",
        at=now,
        nodes=(manager_name,),
    )


def _demoted(node: Node, order: RescueOrder, now: datetime) -> Node:
    """Returns another node's object as it should be once this node is the swarm's only manager: with the role
    worker, and marked as down if its host is known to be lost.

    That is known of the former managers of a swarm that was restored from a backup, of all nodes if
    ``order.hosts_lost`` is set, and of a node whose address a newly added node takes over.
    """
    worker = replace(node, spec=replace(node.spec, role=NodeRole.WORKER), manager_status=None)
    if order.restored and node.manager_status is not None:
        message = Caused("it was a manager before the swarm was restored", NodeCause.NOT_RESTORED)
    elif order.hosts_lost and not node.status.is_away:
        message = Caused("it has not been seen since the swarm was restored", NodeCause.NOT_RESTORED)
    elif order.newcomer is not None and node.underlay_addr == order.addr:
        # The node that had this address is gone. It is marked at once, so that the new node does not have to wait
        # until that is noticed.
        message = Caused("another node has its address now")
    else:
        return worker
    return replace(worker, status=node.status.turned(NodeState.DOWN, message, now))


def _date_paths_of_unstarted_tasks(tx: Transaction) -> None:
    """Writes into each task that was placed but not started in the swarm's backup when its host paths were
    recorded, so that its host rejects the task if a path has moved away since.
    """
    for task in [task for task in tx.view.tasks.values() if task.status.state.rank < TaskState.RUNNING.rank]:
        volumes = {volume.name: volume for volume in task.volumes}
        for spec in named_volumes(task):
            record = tx.view.volumes.get(volume_id(task.node_id, spec.name))
            if record is None or (recorded_at := recorded_before_restore(tx.view, record)) is None:
                continue
            # A task does not list a path that its own container was going to create.
            volume = volumes.get(spec.name, TaskVolume(name=spec.name))
            volumes[spec.name] = replace(volume, recorded_at=recorded_at)
        if tuple(volumes.values()) != task.volumes:
            tx.update(replace(task, volumes=tuple(volumes.values())))


def _end_operations(tx: Transaction) -> None:
    """Ends the operations on volumes, such as backups and moves, that were running when the swarm's backup was
    made.

    A volume backup whose data is complete, and which only waits for its description to be written to the backup
    store, is marked as finished. All other operations are aborted.
    """
    # Such a volume backup was complete except for its record, which is written if its data is still there.
    for operation_ids in records.awaiting_records(tx.view).values():
        records.finish(operation_ids, "", tx)
    for op in unfinished(tx.view):
        # The operation's next step might delete data that was written after the swarm's backup.
        tx.update(aborted(op, "the swarm was restored from a backup"))
