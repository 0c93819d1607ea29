"""Decides whose place a Compose project's new volume takes. Pure.

1. A predecessor is a removed volume that was made for the same project, and never declared external. It had the
   same name, or was mounted at the same ``VOLUME`` of the same replica.
2. Where a name means a separate volume on each host, the same replica must have used the predecessor.
3. A volume lists a limited number of predecessors: the latest, and then first those that still have backups.
4. The new volume is new data. A predecessor's backups are not its backups, so no failover finds them.
"""

from msgspec.structs import replace

from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL
from pyswarm.common.services.colocation import follows_by_name
from pyswarm.common.types import Task, Volume, VolumeSpec
from pyswarm.common.types.copies import Predecessor
from pyswarm.common.types.volume import RemovedVolume
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.outdated import removed_volumes
from pyswarm.manager.resources.volume_records.removed import backed_up_uids

MAX_PREDECESSORS = 8


def with_predecessors(tx: Transaction, volume: Volume, task: Task) -> Volume:
    """Returns the record of a volume that the task is the first to use, with its predecessors."""
    if not Dataset(volume).owners.is_own_volume_of(task.service_labels.get(STACK_LABEL, "")):
        return volume
    is_shared = follows_by_name(tx.view.services.get(task.service_id))
    found = [r for r in removed_volumes(tx.view) if is_predecessor(r, volume.spec, task, is_shared=is_shared)]
    return in_place_of(tx.view, volume, found)


def is_predecessor(removed: RemovedVolume, spec: VolumeSpec, task: Task, *, is_shared: bool) -> bool:
    """Returns whether the task's new volume with this spec would take the place of the removed volume.
    ``is_shared`` says that all tasks of the project use one volume of that name.
    """
    # The stack's label is the one that limits users.
    record, stack = removed.record, task.service_labels.get(STACK_LABEL, "")
    if PROJECT_LABEL not in task.service_labels or not stack or record is None:
        return False
    if not Dataset(record).owners.is_own_volume_of(stack):
        return False
    if record.spec.image_mount != spec.image_mount or (spec.image_mount is None and removed.name != spec.name):
        return False
    is_of_slot = any((c.service_name, c.slot) == (task.service_name, task.slot) for c in removed.claims)
    return is_shared or (is_of_slot and (bool(task.slot) or record.node_id == task.node_id))


def in_place_of(view: View, volume: Volume, removed: list[RemovedVolume]) -> Volume:
    """Returns the record with the ``removed`` volumes and their predecessors as its own predecessors."""
    known = list(volume.predecessors)
    for former in removed:
        if former.record is not None and former.removed_at is not None:
            known.append(Predecessor(uid=former.uid, name=former.name, removed_at=former.removed_at))
            known += former.record.predecessors
    if not known:
        return volume
    # A volume that was restored from its backup may have been removed more than once.
    by_uid: dict[str, Predecessor] = {}
    for predecessor in sorted(known, key=lambda predecessor: predecessor.removed_at, reverse=True):
        if predecessor.uid != volume.uid:
            by_uid.setdefault(predecessor.uid, predecessor)
    latest_first, backed_up = list(by_uid.values()), backed_up_uids(view)
    earlier = sorted(latest_first[1:], key=lambda predecessor: predecessor.uid not in backed_up)
    kept = [*latest_first[:1], *earlier][:MAX_PREDECESSORS]
    return replace(volume, predecessors=tuple(predecessor for predecessor in latest_first if predecessor in kept))


def successor_of(view: View, uid: str) -> Volume | None:
    """Returns the present volume that has taken the place of the removed volume with this identity, or None."""
    successors = (volume for volume in view.volumes.values() if any(p.uid == uid for p in volume.predecessors))
    return next(successors, None)
