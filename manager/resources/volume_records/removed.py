"""Remembers removed volumes, so that their identity outlasts their removal. Pure.

1. The list is part of the cluster's object, so an entry has only what an undeletion or a later volume needs.
2. A full list forgets the oldest entry that has the least to lose. Volumes whose data a host's trash or a backup
   may still have stay longer, and those with outdated copies longest.
"""

from collections.abc import Mapping
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.docker.labels import IMAGE_VOLUME_LABEL, STACK_LABEL
from pyswarm.common.types import Volume, VolumeClaim
from pyswarm.common.types.copies import TrashEntry
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.volume import RemovedVolume
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.locations import is_per_node
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.outdated import MAX_REMEMBERED, removed_volumes, with_own_copy

#: The number of removed volumes that are remembered.
MAX_REMOVED = 200
#: The labels that a record may have although its volume lacks them. The trash keeps the volume's own labels.
_RECORDED_LABELS = (STACK_LABEL, IMAGE_VOLUME_LABEL)


def remember_removed(
    tx: Transaction, removed: Volume, *, is_given_up: bool = False, is_moved_out: bool = False
) -> None:
    """Adds a volume whose record is deleted to the swarm's list of removed volumes, if it had data, if nodes have
    outdated copies of it, or if its services would create a new volume of its name. That new volume must not start
    with one of the outdated copies.

    ``is_given_up`` says that the volume's node has not answered, and may still have the data. For a host path,
    that data is then noted as an outdated copy.
    """
    cluster = tx.view.cluster
    if is_given_up and is_path(removed.spec.name):
        removed, is_given_up = replace(removed, outdated=with_own_copy(tx, removed)), False
    keeps_record = has_lasting_identity(removed)
    if cluster is None or not (keeps_record or removed.outdated or may_have_successor(tx.view, removed)):
        return
    kept = RemovedVolume(
        uid=removed.uid,
        name=removed.spec.name,
        outdated=removed.outdated,
        epoch=removed.replication.epoch,
        claims=tuple(
            VolumeClaim(service_name=c.service_name, slot=c.slot) for c in removed.claims[:MAX_REMEMBERED]
        ),
        given_up_on=removed.node_id if is_given_up else "",
    )
    if keeps_record:
        kept = replace(kept, record=_trimmed(tx.view, removed), removed_at=tx.now, is_moved_out=is_moved_out)
    volumes = list(cluster.removed_volumes)
    if len(volumes) >= MAX_REMOVED:
        volumes.remove(_first_to_forget(tx.view, tx.now))
    tx.update(replace(cluster, removed_volumes=(*volumes, kept)))


def has_lasting_identity(volume: Volume) -> bool:
    """Returns whether the volume's record is remembered after its removal."""
    return Dataset(volume).was_made and bool(volume.uid)


def _trimmed(view: View, volume: Volume) -> Volume:
    labels = {key: text for key, text in volume.spec.labels.items() if key in _RECORDED_LABELS}
    return Volume(
        id=volume.id,
        spec=replace(volume.spec, labels=labels),
        node_id=volume.node_id,
        created_at=volume.created_at,
        uid=volume.uid,
        settings=volume.settings,
        replacement=volume.replacement,
        is_shadowed=volume.is_shadowed,
        last_used_on=volume.last_used_on,
        set_aside=volume.set_aside,
        provenance=Dataset(volume).owners.provenance(view),
        predecessors=volume.predecessors,
    )


def _first_to_forget(view: View, now: datetime) -> RemovedVolume:
    backed_up = backed_up_uids(view)

    def worth(removed: RemovedVolume) -> tuple[bool, bool]:
        return bool(removed.outdated), removed.uid in backed_up or may_be_in_trash(view, removed, now)

    return min(removed_volumes(view), key=worth)


def backed_up_uids(view: View) -> set[str]:
    """Returns the identities of the present and removed volumes that have a backup which may be intact."""
    return {backup.repository.volume_id for backup in view.backups.values() if backup.may_be_intact}


def may_be_in_trash(view: View, removed: RemovedVolume, now: datetime) -> bool:
    """Returns whether the volume was deleted so recently that its host's trash may still have it."""
    if view.cluster is None or removed.removed_at is None or removed.is_moved_out or removed.given_up_on:
        return False
    is_recent = now - removed.removed_at < timedelta(seconds=view.cluster.spec.pyswarm.volume_trash_s)
    return is_recent and not is_path(removed.name)


def removed_with(view: View, uid: str) -> RemovedVolume | None:
    """Returns the latest removal of the volume with this identity, or None if its record is not remembered."""
    remembered = (removed for removed in reversed(removed_volumes(view)) if removed.record is not None)
    return next((removed for removed in remembered if removed.uid == uid), None)


def last_record(removed: RemovedVolume) -> Volume | None:
    """Returns the remembered record with its claims, which an anonymous volume's ``display_name`` needs."""
    return None if removed.record is None else replace(removed.record, claims=removed.claims)


def is_entry_of(entry: TrashEntry, record: Volume) -> bool:
    """Returns whether an entry in the trash of the record's node has the data of that record. An entry without an
    identity, as after a deletion on a worker, cannot be older than its record.
    """
    if entry.name != record.spec.name:
        return False
    if entry.uid:
        return entry.uid == record.uid
    return entry.id == record.trash_entry_id or entry.deleted_at >= record.created_at


def with_identity(view: View, entry: TrashEntry) -> TrashEntry:
    """Returns the entry with the identity of the removed volume that its node had under its name at the time of
    the deletion, if the entry has no identity.
    """
    for removed in () if entry.uid else removed_volumes(view):
        record, removed_at = removed.record, removed.removed_at
        if record is None or removed_at is None or record.node_id != entry.node_id:
            continue
        if is_entry_of(entry, record) and entry.deleted_at <= removed_at:
            return replace(entry, uid=removed.uid)
    return entry


def undelete_record(tx: Transaction, uid: str, node_id: str, labels: Mapping[str, str]) -> Volume | None:
    """Stores the record of a removed volume again, on the node whose trash has given its data back, and returns
    that record. ``labels`` are the volume's labels on the node.

    Returns None, and changes nothing, if the record is not remembered, or if another volume has the identity by
    now, as after a restore. Raises AlreadyExists if the node has a record of that name.
    """
    cluster, removed = tx.view.cluster, removed_with(tx.view, uid)
    if cluster is None or removed is None or removed.record is None:
        return None
    if any(volume.uid == uid for volume in tx.view.volumes.values()):
        return None
    volume = replace(
        removed.record,
        id=volume_id(node_id, removed.name),
        spec=replace(removed.record.spec, labels={**labels, **removed.record.spec.labels}),
        node_id=node_id,
        claims=removed.claims,
        has_data=True,
        replication=Replication(epoch=removed.epoch),
        outdated=removed.outdated,
    )
    tx.create(volume)
    remaining = tuple(other for other in cluster.removed_volumes if other != removed)
    tx.update(replace(cluster, removed_volumes=remaining))
    return tx.view.volumes.find(volume.id)


def may_have_successor(view: View, removed: Volume) -> bool:
    """Returns whether the service replicas that have used a removed volume would get a new volume of the same name
    in its place.
    """
    is_followed = bool(removed.claims) and not is_per_node(removed, view.services.get)
    is_named = bool(removed.uid) and removed.spec.image_mount is None
    return is_followed and is_named
