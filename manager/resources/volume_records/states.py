"""Derives the state of what a host has under a volume's name or at a path. Pure.

1. A record decides. Its copy is incoming while its restore is incomplete, set aside while it has a mark and no
   claim, and otherwise current. A current copy may be missing, or on a lost host.
2. Without a record, the host's own mark decides, and then what other volumes' records say about that name there.
3. A stored mark is never cleared because a host reports none.
"""

from msgspec.structs import replace

from pyswarm.common.types import Volume, VolumeInfo
from pyswarm.common.types.copies import CopyState, SetAside
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.outdated import removed_volumes


def set_aside_of(volume: Volume) -> SetAside | None:
    """Returns the mark of a record whose copy is set aside, or None if the copy is in another state."""
    if volume.claims or Dataset(volume).is_partial:
        return None
    return volume.set_aside


def state_of_record(volume: Volume) -> CopyState:
    """Returns the state of a recorded copy: current, incoming or set aside."""
    if Dataset(volume).is_partial:
        return CopyState.INCOMING
    return CopyState.CURRENT if set_aside_of(volume) is None else CopyState.SET_ASIDE


def state_of(view: View, node_id: str, name: str, listed: VolumeInfo | None = None) -> CopyState:
    """Returns the state of what the node has under a name or at a path. ``listed`` is the node's own report of
    that volume, without which a copy that is set aside is recognized only if it has a record.
    """
    if listed is not None and _listed_mark(view, node_id, listed) is not None:
        return CopyState.SET_ASIDE
    object_id = volume_id(node_id, name)
    if (record := view.volumes.get(object_id)) is not None:
        return state_of_record(record)
    named = [volume for volume in view.volumes.named(name) if volume.spec.name == name]
    removed = [volume for volume in removed_volumes(view) if volume.name == name]
    outdated = [copy for volume in named for copy in volume.outdated]
    outdated += [copy for volume in removed for copy in volume.outdated]
    if any(copy.node_id == node_id for copy in outdated):
        return CopyState.OUTDATED
    for volume in named:
        # Nodes do not list an asynchronous standby, so a listed volume of its name is another volume.
        if volume.replication.any_standby_id == node_id and (listed is None or volume.is_on_drbd):
            return CopyState.STANDBY
    if any(object_id in op.spec.volumes for op in view.operations.values() if not op.state.ended):
        return CopyState.INCOMING
    for former in (volume.record for volume in removed if volume.is_moved_out):
        if former is not None and node_id in (former.node_id, former.last_used_on):
            return CopyState.MOVED_OUT
    return CopyState.UNMANAGED


def with_state(view: View, node_id: str, listed: VolumeInfo) -> VolumeInfo:
    """Returns a volume that the node has listed, with ``state``, and with ``set_aside`` exactly if the copy is set
    aside.
    """
    state = state_of(view, node_id, listed.name, listed)
    return replace(listed, state=state, set_aside=_listed_mark(view, node_id, listed))


def is_copy_of(mark: SetAside, volume: Volume) -> bool:
    """Returns whether the copy with this mark has former data of the volume. A mark of an earlier release has no
    identity, and fits every volume of its name.
    """
    if mark.uid:
        return mark.uid == volume.uid
    return mark.name == volume.spec.name or (bool(volume.real_path) and mark.name == volume.real_path)


def _listed_mark(view: View, node_id: str, listed: VolumeInfo) -> SetAside | None:
    mark = listed.set_aside
    record = view.volumes.get(volume_id(node_id, listed.name))
    if record is None:
        return mark
    return set_aside_of(replace(record, set_aside=record.set_aside or mark))
