"""Moves a volume's stored record to another node: for a move, a failover, ``volume adopt``, or a host that has
joined again as a new node. Pure.
"""

from msgspec.structs import replace

from pyswarm.common.types import Volume, VolumeClaim
from pyswarm.common.types.volume import Replacement, VolumeSettings
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.taskhistory import given_up
from pyswarm.manager.resources.volume_records.claims import is_same_slot, put_volume, users_of
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.moved_paths import recorded_before_restore


def relocated(volume: Volume, node_id: str) -> Volume:
    """Returns the record that the volume has once its data is on another node. Everything is kept, except for the
    fields that describe the former node and its tasks, and the entries that name global services as its users.
    """
    return replace(
        volume,
        id=volume_id(node_id, volume.spec.name),
        node_id=node_id,
        # The task of a global service stays on its node.
        claims=tuple(replace(claim, first_task="") for claim in volume.claims if claim.slot),
        removed_node=None,
        is_missing=False,
        found_on=(),
        found_in_trash="",
        mount_point="",
        inner_disks=(),
        left_out="",
        absent_inner_disk="",
        real_path=volume.spec.name if volume.real_path else "",
        moved_away=None,
        first_recorded_at=None,
    )


def move_record(tx: Transaction, volume: Volume, moved: Volume) -> Volume:
    """Deletes the volume record ``volume`` and stores ``moved``, its counterpart on another node, which overwrites
    any record of that name there. Returns the stored record.
    """
    tx.delete(volume)
    return put_volume(tx, replace(moved, last_used_on=volume.last_used_on or volume.node_id))


def move_claims(tx: Transaction, volume: Volume, node_id: str, *, is_same_data: bool) -> None:
    """Makes the service replicas that keep data in ``volume`` use the volume of the same name that the node
    ``node_id`` has already. Global services stay with the former volume.

    ``is_same_data`` says that it is the same data, as on a host that has joined again. If the former node was
    removed or its agent does not report, the replicas' tasks there are marked as orphaned, so that their
    replacements need not wait for them.
    """
    # A host that joins again has the same links. Those of adopted data are recorded when its node reports them.
    moved = replace(relocated(volume, node_id), real_path=volume.real_path if is_same_data else "")
    if is_same_data:
        moved = replace(moved, first_recorded_at=recorded_before_restore(tx.view, volume))
    if is_gone(tx.view, volume.node_id):
        _give_up_tasks(tx, volume, moved.claims)
    found = tx.view.volumes.get(moved.id) or Volume(id=moved.id, spec=volume.spec, node_id=node_id)
    others = (other for other in found.claims if not any(is_same_slot(other, claim) for claim in moved.claims))
    found = replace(found, claims=(*others, *moved.claims))
    if staying := tuple(claim for claim in volume.claims if not claim.slot):
        tx.update(replace(volume, claims=staying))
        put_volume(tx, found)
    elif not volume.uid or (found.uid and Dataset(found).copies(tx.view)):
        move_record(tx, volume, found)  # a volume keeps its identity if it has copies, to keep them
    else:
        move_record(tx, volume, _merged(moved if is_same_data else _with_files_of(tx, moved, found), found))


def with_other_data(tx: Transaction, volume: Volume) -> Volume:
    """Returns the volume's record with the note that its data was replaced now. Its earlier backups stay, but no
    recovery chooses them any more.
    """
    return replace(volume, replacement=Replacement(at=tx.now))


def _with_files_of(tx: Transaction, moved: Volume, found: Volume) -> Volume:
    """Returns ``moved``, the record of a volume that goes to another node, for the case that it takes over
    different files there: those of the record ``found``. The result notes that its data was replaced now, and
    takes the facts about its files from ``found``, such as the state of their restore.
    """
    return replace(
        with_other_data(tx, moved),
        restore=found.restore,
        is_labelled=found.is_labelled,
        is_shadowed=found.is_shadowed,
        exceeded_pause=found.exceeded_pause,
        unprotected=found.unprotected,
        pending_large=found.pending_large,
    )


def _merged(moved: Volume, found: Volume) -> Volume:
    """Returns one record for the volume ``moved``, which moves to a node that has the record ``found`` under the
    same name.

    The result keeps the identity of ``moved``. From ``found`` it takes the spec, the services that use it, and any
    settings. It also takes the replication state of ``found`` if that has the higher epoch.
    """
    settings = found.settings
    if settings == VolumeSettings():
        settings = moved.settings
    elif moved.settings.is_synchronous and settings.size_bytes:
        settings = replace(settings, standby=1, is_synchronous=True)
    return replace(
        moved,
        spec=found.spec,
        claims=found.claims,
        settings=settings,
        has_data=moved.has_data or found.has_data,
        replication=max(moved.replication, found.replication, key=lambda state: state.epoch),
    )


def _give_up_tasks(tx: Transaction, volume: Volume, claims: tuple[VolumeClaim, ...]) -> None:
    for task in [task for claim in claims for task in users_of(tx.view, claim, volume.node_id)]:
        tx.update(given_up(task, tx.now, f"the data of volume {volume.spec.name} is on another node now"))
