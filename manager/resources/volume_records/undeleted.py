"""Decides whether a deleted volume's place is free, and keeps the records of its undeletion. Pure.

1. The place is taken by the volume that the deleted volume's tasks use now, on any host and under any name, or
   else by any other volume of its name on its host.
2. The record is stored first, as missing. So no task starts empty meanwhile, and an interrupted undeletion can be
   repeated.
3. A volume of which the swarm had no record gets none.
"""

from msgspec.structs import replace

from pyswarm.common.docker.image_volumes import named_mount
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.ids import new_id
from pyswarm.common.services.colocation import follows_by_name
from pyswarm.common.types import Volume, VolumeClaim, VolumeSpec
from pyswarm.common.types.copies import SetAside, TrashEntry
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.settings import BTRFS
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.claims import release_volume, volumes_named
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.predecessors import in_place_of, successor_of
from pyswarm.manager.resources.volume_records.removed import is_entry_of, removed_with, undelete_record
from pyswarm.manager.resources.volume_records.successors import succeeds


def occupant_of(view: View, entry: TrashEntry, *, is_listed: bool) -> Volume | None:
    """Returns the record of the volume that is in the place of a deleted volume, or None. ``is_listed`` says that
    the entry's node has a volume of its name.

    The deleted volume's own record is no occupant. It is left if the managers took no part in the deletion.
    """
    here = view.volumes.get(volume_id(entry.node_id, entry.name))
    if here is not None and is_entry_of(entry, here) and not Dataset(here).is_partial:
        return here if is_listed else None
    deleted = former_record(view, entry)
    named = volumes_named(view, entry.name)
    candidates = (
        [successor_of(view, entry.uid)],
        [volume for volume in view.volumes.values() if _is_at_same_image_volume(volume, deleted)],
        [volume for volume in named if _continues(volume, deleted)],
        [here],
        [volume for volume in named if _is_only_one_of_project(view, volume, deleted)],
    )
    return next((volume for found in candidates for volume in found if volume is not None), None)


def former_record(view: View, entry: TrashEntry) -> Volume:
    """Returns the record that the deleted volume had, or else as much of it as the entry shows."""
    removed = removed_with(view, entry.uid)
    if removed is not None and removed.record is not None:
        return replace(removed.record, node_id=entry.node_id, claims=removed.claims)
    mount = named_mount(entry.name, entry.labels)
    return Volume(
        id=volume_id(entry.node_id, entry.name),
        spec=VolumeSpec(name=entry.name, labels=entry.labels, image_mount=mount),
        node_id=entry.node_id,
        uid=entry.uid,
        claims=(VolumeClaim(service_name=mount.service_name, slot=mount.slot),) if mount is not None else (),
        settings=_size_of(entry),
    )


def _size_of(entry: TrashEntry) -> VolumeSettings:
    return VolumeSettings(size_bytes=entry.size_bytes, file_system=entry.file_system or BTRFS)


def _is_at_same_image_volume(volume: Volume, deleted: Volume) -> bool:
    mount = deleted.spec.image_mount
    if mount is None or volume.spec.image_mount != mount:
        return False
    return bool(mount.slot) or volume.node_id == deleted.node_id


def _continues(volume: Volume, deleted: Volume) -> bool:
    """Returns whether a volume of the same name has the deleted volume's identity or one of its replicas, or
    whether one of the two was made in place of the other.
    """
    slots = {(claim.service_name, claim.slot) for claim in deleted.claims if claim.slot}
    if any((claim.service_name, claim.slot) in slots for claim in volume.claims):
        return True
    uid, deleted_uid = volume.uid, deleted.uid
    return bool(deleted_uid) and (uid == deleted_uid or succeeds(uid, deleted_uid) or succeeds(deleted_uid, uid))


def _is_only_one_of_project(view: View, volume: Volume, deleted: Volume) -> bool:
    """Returns whether a project that may have had the deleted volume now means ``volume`` by its name."""
    for claim in volume.claims:
        service = view.services.get(claim.service_id)
        if service is None or not follows_by_name(service):
            continue
        if deleted.spec.labels.get(STACK_LABEL) in (None, service.spec.labels.get(STACK_LABEL)):
            return True
    return False


def empty_successor(view: View, deleted: Volume, node_id: str) -> Volume:
    """Returns a record, which is not stored, for a volume that takes a deleted volume's place on another node."""
    successor = Volume(
        id=volume_id(node_id, deleted.spec.name),
        spec=deleted.spec,
        node_id=node_id,
        uid=new_id(),
        claims=tuple(_of_present_service(view, claim) for claim in deleted.claims),
        settings=deleted.settings,
        provenance=Dataset(deleted).owners.provenance(view),
    )
    removed = removed_with(view, deleted.uid)
    return successor if removed is None else in_place_of(view, successor, [removed])


def record_as_missing(tx: Transaction, entry: TrashEntry) -> bool:
    """Stores the record of a deleted volume whose place is free, as missing until its node has undeleted it.
    Returns whether the record is new.
    """
    present = tx.view.volumes.get(volume_id(entry.node_id, entry.name))
    if present is None and not entry.uid:
        return False
    volume = present or undelete_record(tx, entry.uid, entry.node_id, entry.labels)
    if volume is None:
        former = former_record(tx.view, entry)
        tx.create(replace(former, set_aside=entry.set_aside))
        volume = tx.view.volumes.find(former.id)
    claims = tuple(_of_present_service(tx.view, claim) for claim in volume.claims)
    tx.update(replace(volume, claims=claims, has_data=True, is_missing=True, trash_entry_id=entry.id))
    return present is None


def _of_present_service(view: View, claim: VolumeClaim) -> VolumeClaim:
    """Returns the claim with the ID of its service, which may only have been stopped for the removal."""
    service = view.services.by_name(claim.service_name)
    return claim if service is None else replace(claim, service_id=service.id)


def record_copy_as_missing(tx: Transaction, entry: TrashEntry, name: str, mark: SetAside) -> Volume:
    """Stores and returns the record of the set-aside copy ``name`` as which a deleted volume comes back to be
    swapped in. The copy is missing until its node has undeleted it.
    """
    labels = {key: text for key, text in entry.labels.items() if key == STACK_LABEL}
    copy = Volume(
        id=volume_id(entry.node_id, name),
        spec=VolumeSpec(name=name, labels=labels),
        node_id=entry.node_id,
        # The swap gives the copy other data, for which the deleted volume's backups must not count.
        uid=new_id(),
        settings=_size_of(entry),
        has_data=True,
        is_missing=True,
        set_aside=mark,
        trash_entry_id=entry.id,
    )
    tx.create(copy)
    return tx.view.volumes.find(copy.id)


def note_undeleted(tx: Transaction, node_id: str, name: str) -> Volume | None:
    """Records that the node has undeleted the volume, and returns the volume's record if it has one."""
    volume = tx.view.volumes.get(volume_id(node_id, name))
    if volume is not None:
        tx.update(replace(volume, is_missing=False, found_on=(), found_in_trash=""))
    return tx.view.volumes.get(volume_id(node_id, name))


def note_refused(tx: Transaction, node_id: str, name: str) -> None:
    """Removes the record that was stored for an undeletion which the node has refused."""
    volume = tx.view.volumes.get(volume_id(node_id, name))
    if volume is not None and Dataset(volume).is_missing_on_host:
        release_volume(tx, node_id, name)
