"""Keeps track of outdated copies and of removed volumes. Pure.

An *outdated copy* is the data that a node still has under a volume's name after the volume has continued on
another node, as in a failover.
"""

from collections.abc import Callable, Iterable, Iterator

from msgspec.structs import replace

from pyswarm.common.types import Volume, VolumeSpec
from pyswarm.common.types.copies import SetAside
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.volume import OutdatedCopy, RemovedVolume
from pyswarm.common.volumes.epochs import successor_epoch
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.stranded import last_seen_at

#: How many outdated copies are remembered for each volume, and how many claims for a removed volume. Most lost
#: hosts never return.
MAX_REMEMBERED = 8


def with_own_copy(tx: Transaction, lost: Volume, failover: Operation | None = None) -> tuple[OutdatedCopy, ...]:
    """Returns the outdated copies that the volume ``lost`` has once it continues on another node: those known
    already, and the data on its present node. Only the newest few are kept.

    Give ``failover`` if that operation continues the volume from an older copy, so that the present node has
    unsent writes.
    """
    seen_at = last_seen_at(tx.view, lost) if is_gone(tx.view, lost.node_id) else tx.now
    own = OutdatedCopy(node_id=lost.node_id, epoch=lost.replication.epoch, seen_at=seen_at)
    if failover is not None:
        own = replace(own, is_unsent=is_path(lost.spec.name), set_aside=_unsent_mark(tx, lost, own, failover))
    if own.is_unsent:
        own = replace(own, mount_point=lost.mount_point, inner_disks=lost.inner_disks)
    return (*(copy for copy in lost.outdated if copy.node_id != lost.node_id), own)[-MAX_REMEMBERED:]


def _unsent_mark(tx: Transaction, lost: Volume, own: OutdatedCopy, failover: Operation) -> SetAside:
    mark = SetAside(at=tx.now, seen_at=own.seen_at, uid=lost.uid, name=lost.spec.name)
    # A user may need several commands for one loss of a host. The data that they leave there is of one moment.
    for _volume, other in outdated_copies(tx.view):
        if other.set_aside is not None and (other.node_id, other.seen_at) == (own.node_id, own.seen_at):
            return replace(mark, operation_id=other.set_aside.operation_id)
    return replace(mark, operation_id=failover.spec.parent or failover.id)


def mark_of(volume: Volume, copy: OutdatedCopy) -> SetAside:
    """Returns what an outdated copy of the volume is marked with when it is set aside."""
    return copy.set_aside or SetAside(uid=volume.uid, name=volume.spec.name)


def uid_of_outdated_path(volume: Volume, copy: OutdatedCopy) -> str:
    """Returns the identity under which the outdated copy of a path is backed up, as that copy has no record."""
    return volume_id(volume_id(copy.node_id, volume.spec.name), f"{volume.uid}/{copy.epoch}")


def with_passed_over_copies(tx: Transaction, lost: Volume, recovery: Operation) -> tuple[OutdatedCopy, ...]:
    """Returns the outdated copies that the volume ``lost`` has once a backup replaces it. These include the data
    on its present node, and a newer copy on another node that could not be reached.
    """
    copies = with_own_copy(tx, lost, recovery)
    newer = tx.view.nodes.get(lost.replication.newer_node_id)
    if newer is None:
        return copies
    later = OutdatedCopy(node_id=newer.id, epoch=successor_epoch(lost) - 1, seen_at=newer.created_at)
    return (*(copy for copy in copies if copy.node_id != newer.id), later)[-MAX_REMEMBERED:]


def outdated_copies(view: View) -> Iterator[tuple[Volume, OutdatedCopy]]:
    """Yields all outdated copies in the swarm, as pairs of volume and copy. The volume may have been removed."""
    removed = [as_volume(volume) for volume in removed_volumes(view) if volume.outdated]
    return ((volume, copy) for volume in (*view.volumes.values(), *removed) for copy in volume.outdated)


def removed_volumes(view: View) -> tuple[RemovedVolume, ...]:
    """Returns what the swarm remembers of removed volumes, the oldest first."""
    return view.cluster.removed_volumes if view.cluster is not None else ()


def as_volume(removed: RemovedVolume) -> Volume:
    """Returns a removed volume in the form of a ``Volume``, which has neither an ID nor a node."""
    spec = VolumeSpec(name=removed.name)
    return Volume(id="", uid=removed.uid, spec=spec, claims=removed.claims, outdated=removed.outdated)


def note_copy(tx: Transaction, object_id: str, copy: OutdatedCopy) -> None:
    """Notes in the volume record ``object_id`` that a node has reported an outdated copy: older data under the
    volume's name. Does nothing if the record lists a copy on that node already.
    """
    volume = tx.view.volumes.get(object_id)
    if volume is not None and all(known.node_id != copy.node_id for known in volume.outdated):
        tx.update(replace(volume, outdated=(*volume.outdated, copy)[-MAX_REMEMBERED:]))


def outdated_on(view: View, node_id: str, name: str) -> list[tuple[Volume, OutdatedCopy]]:
    """Returns the outdated copies that a node has under this name, as pairs of volume and copy."""
    return [(v, copy) for v, copy in outdated_copies(view) if (copy.node_id, v.spec.name) == (node_id, name)]


def outdated_paths(view: View) -> set[tuple[str, str]]:
    """Returns the host paths that are outdated copies and have no record on their own node. The result has pairs
    of path and node id. No task may start on them.
    """
    found = ((v.spec.name, copy.node_id) for v, copy in outdated_copies(view) if is_path(v.spec.name))
    return {(path, node_id) for path, node_id in found if volume_id(node_id, path) not in view.volumes}


def can_set_aside(view: View, volume: Volume, copy: OutdatedCopy) -> bool:
    """Returns whether an outdated copy can be renamed on its node now, which frees that name.

    The node must be up, and the swarm must have no other use for that name there. For a host path
    the answer is False, because a path stays as it is until its place is needed.
    """
    node = None if is_path(volume.spec.name) else view.nodes.get(copy.node_id)
    if node is None or node.status.is_away:
        return False
    return volume_id(node.id, volume.spec.name) not in view.volumes and volume.replication.newer_node_id != node.id


def is_overwritten(view: View, volume: Volume, copy: OutdatedCopy) -> bool:
    """Returns whether ``copy``, the note that a node has outdated data under the volume's name, is obsolete. That
    is so if the name on that node now stands for current data: a volume of the swarm, as after ``volume adopt``,
    or a copy that is newer than the volume.
    """
    if volume.replication.newer_node_id == copy.node_id:
        return True
    present = view.volumes.get(volume_id(copy.node_id, volume.spec.name))
    return present is not None and Dataset(present).was_made


def given_up_on(view: View, node_id: str, name: str) -> RemovedVolume | None:
    """Returns the volume of this name that a user has removed from the swarm while the node did not answer, and
    that the node may still have. None if there is none.

    Its data stays as it is until a recovery needs its name, because a user may want it back with ``volume adopt``.
    """
    for removed in reversed(removed_volumes(view)):
        if (removed.given_up_on, removed.name) == (node_id, name):
            return removed
    return None


def forget_given_up(tx: Transaction, removed: RemovedVolume) -> None:
    """Records that a node no longer has data under the name of a volume which was removed from the swarm while
    that node did not answer.
    """
    _change_given_up(tx, lambda other: "" if other == removed else other.given_up_on)


def _change_given_up(tx: Transaction, node_of: Callable[[RemovedVolume], str]) -> None:
    """Sets ``given_up_on`` of each removed volume to the node id that ``node_of`` returns for it. That field names
    the node which may still have the volume, because it did not answer at the removal.
    """
    if (cluster := tx.view.cluster) is not None:
        removed = tuple(replace(volume, given_up_on=node_of(volume)) for volume in cluster.removed_volumes)
        if removed != cluster.removed_volumes:
            tx.update(replace(cluster, removed_volumes=removed))


def forget_copy(tx: Transaction, uid: str, copy: OutdatedCopy) -> None:
    """Deletes ``copy``, the note that a node still has outdated data under a volume's name, from the volume with
    this ``uid``, which may have been removed. Call it once the node no longer has the data under that name.
    """
    _change_copies(tx, lambda volume: (known for known in volume.outdated if (volume.uid, known) != (uid, copy)))


def move_copies(tx: Transaction, former_id: str, node_id: str) -> None:
    """Reassigns the notes about leftover data on the node ``former_id`` to ``node_id``, the node as which its host
    has joined again. That is the data of volumes which have continued on another node, or were removed while the
    node did not answer.
    """
    _change_copies(
        tx, lambda v: (replace(c, node_id=node_id) if c.node_id == former_id else c for c in v.outdated)
    )
    _change_given_up(tx, lambda removed: node_id if removed.given_up_on == former_id else removed.given_up_on)


def _change_copies(tx: Transaction, copies: Callable[[Volume | RemovedVolume], Iterable[OutdatedCopy]]) -> None:
    """Sets ``outdated`` of each volume, and of each removed volume, to what ``copies`` returns for it. That field
    lists the nodes which still have older data under the volume's name.
    """
    for volume in list(tx.view.volumes.values()):
        if (new := tuple(copies(volume))) != volume.outdated:
            tx.update(replace(volume, outdated=new))
    if (cluster := tx.view.cluster) is not None:
        removed = tuple(replace(volume, outdated=tuple(copies(volume))) for volume in cluster.removed_volumes)
        if removed != cluster.removed_volumes:
            tx.update(replace(cluster, removed_volumes=removed))
