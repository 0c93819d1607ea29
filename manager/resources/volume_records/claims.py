"""Maintains the stored records of volumes and their claims. A claim is an entry in a volume's record which says
that a slot (a numbered replica of a service) keeps data there. A claim keeps the slot's tasks on the volume's
node, unless the service is global or has ``--volume-placement free``.

- This module makes a claim when a task is placed on a node.
- A record normally outlives its tasks and its services, and its node too if a task may want the data back.
- When a service is removed, its claims stay, without the service's id. Only those of a service that ``compose
  run`` has created may be dropped. ``locations.py`` says what such claims mean to a later service.
- When a stack's job leaves a volume that it has used in place of the stack's, a claim without a slot or a
  service's id stays. As with a removed global service, no task waits for such a volume.
"""

from msgspec.structs import replace

from pyswarm.common.docker.labels import ONE_OFF_LABEL
from pyswarm.common.types import Service, Task, Volume, VolumeClaim
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.volume import (
    RemovedNode,
    RemovedStandby,
    Replacement,
    RestoreState,
    TaskVolume,
)
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.consensus.state.taskhistory import given_up
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.resources.volume_records.image_mounts import goes_with_service, with_shadowing
from pyswarm.manager.resources.volume_records.locations import (
    Namesakes,
    is_binding,
    is_per_node,
    needs_data,
    stack_of_job,
)
from pyswarm.manager.resources.volume_records.managed import (
    for_task,
    managed_volumes,
    with_mount_settings,
    without_former_cache,
)
from pyswarm.manager.resources.volume_records.mounts import claim_of, named_volumes, volume_id
from pyswarm.manager.resources.volume_records.moved_paths import recorded_before_restore
from pyswarm.manager.resources.volume_records.ownership import as_used_by
from pyswarm.manager.resources.volume_records.predecessors import in_place_of, with_predecessors
from pyswarm.manager.resources.volume_records.removed import (
    has_lasting_identity,
    may_have_successor,
    remember_removed,
    removed_with,
)
from pyswarm.manager.resources.volume_records.successors import as_successor, predecessor_for


def claims_for(view: View, task: Task, node_id: str) -> list[Volume]:
    """Returns the new and changed volume records that placing ``task`` on ``node_id`` requires. Stores nothing.
    Each of the task's volumes there gets a claim of the task's slot.

    A slot has its data in one place, so its claims on volumes of the same names on other nodes are removed. A
    global service keeps its claims on other nodes, as it has separate data on each.
    """
    if not task.service_id:
        return []
    claim = claim_of(task)
    changed: list[Volume] = []
    for spec in named_volumes(task):
        object_id = volume_id(node_id, spec.name)
        if claim.slot:
            changed += _released_on_other_nodes(view, spec.name, claim, object_id)
        volume = view.volumes.get(object_id) or Volume(id=object_id, spec=spec, node_id=node_id)
        own_claim = next((c for c in volume.claims if replace(c, first_task="") == claim), None)
        other_claims = tuple(c for c in volume.claims if not is_same_slot(c, claim))
        if own_claim is None or len(other_claims) + 1 != len(volume.claims):
            # The data of an earlier service of this name stays known even if the task is rejected.
            first_task = task.id if len(other_claims) == len(volume.claims) else ""
            changed.append(
                replace(volume, claims=(*other_claims, own_claim or replace(claim, first_task=first_task)))
            )
    return changed


def _released_on_other_nodes(view: View, name: str, claim: VolumeClaim, own_id: str) -> list[Volume]:
    """Returns the records of the volumes called ``name`` that the slot of ``claim`` has claimed, each without that
    claim. The record with the id ``own_id`` is left out.
    """
    service, released = view.services.get(claim.service_id), []
    for volume in view.volumes.claimed_by(claim, name):
        if volume.id != own_id:
            claims = tuple(c for c in volume.claims if not is_same_slot(c, claim))
            if not claims and service is not None and _is_fallback(view, volume, service):
                claims = (VolumeClaim(service_name=service.spec.name),)
            released.append(replace(volume, claims=claims))
    return released


def _is_fallback(view: View, volume: Volume, job: Service) -> bool:
    """Returns whether a stack's job alone has claimed the volume, while another service has its data in another
    volume of that name.
    """
    spec = job.spec
    if not stack_of_job(job) or is_path(volume.spec.name) or Dataset(volume).is_from_restore:
        return False
    claims = (claim for other in volumes_named(view, volume.spec.name) for claim in other.claims)
    is_alone = all(claim.service_name == spec.name for claim in volume.claims)
    return is_alone and any(claim.slot and claim.service_name != spec.name for claim in claims)


def is_same_slot(other: VolumeClaim, claim: VolumeClaim) -> bool:
    """Returns whether two claims are of the same slot. If ``other`` is of a removed service, the services are
    compared by name.
    """
    if other.slot != claim.slot:
        return False
    return other.service_id == claim.service_id or (
        not other.service_id and other.service_name == claim.service_name
    )


def keep(tx: Transaction, task: Task, node_id: str) -> None:
    """Records that a task's slot keeps its data in the volumes on ``node_id``. The slot's later tasks then go to
    that node too, unless the service has ``--volume-placement free``. Call it in the transaction that places the
    task there.

    It creates or updates the volumes' records, including the settings in the mounts' options, and writes into the
    task what the node's agent has to know about those volumes.
    """
    if not task.service_id or not task.spec.container_spec.mounts:
        return
    specs = named_volumes(task)
    known = [volume for spec in specs if (volume := tx.view.volumes.get(volume_id(node_id, spec.name)))]
    # The task may create these volumes again, empty, if the node has lost them.
    replaceable = {v.spec.name for v in known if Dataset(v).was_made and may_be_made(tx.view, task, v)}
    used_names = {volume.spec.name for volume in known if volume.claims}
    for volume in claims_for(tx.view, task, node_id):
        put_volume(tx, volume)
    service = tx.view.services.get(task.service_id)
    managed = {spec.name: spec for spec in managed_volumes(task, service.managed_volumes if service else ())}
    for_agent = []
    for spec in specs:
        stored = tx.view.volumes.find(volume_id(node_id, spec.name))
        volume = stored if is_path(spec.name) else without_former_cache(stored, spec)
        if spec.name in managed:
            volume = with_mount_settings(volume, managed[spec.name])
        volume = _with_uid(tx.view, task, spec.name, volume)
        volume = as_used_by(tx.view, volume, task, is_first_use=spec.name not in used_names)
        if spec.name not in used_names:
            volume = with_predecessors(tx, volume, replace(task, node_id=node_id))
        if spec.name in replaceable and Dataset(volume).is_missing_on_host:
            volume = replace(volume, has_data=False, is_missing=False)
        volume = replace(volume, last_used_on="", is_discarded=False)
        if volume != stored:
            tx.update(volume)
        task_volume = _for_task(tx.view, volume)
        if Dataset(volume).was_made:
            agent_must_know = spec.name not in replaceable
        else:
            # Agents hide the option size from the engine for each volume that they are told of.
            agent_must_know = bool(task_volume.epoch) and "size" not in spec.options
            # A restored swarm may not know that the path has got data, which has moved away since.
            agent_must_know |= task_volume.recorded_at is not None
        if spec.name in managed or volume.settings.size_bytes or agent_must_know:
            for_agent.append(task_volume)
    if for_agent:
        tx.update(replace(task, volumes=tuple(for_agent)))


def _with_uid(view: View, task: Task, name: str, volume: Volume) -> Volume:
    """Returns a volume's record with a ``uid``, the identity that a volume keeps when it changes nodes, if it had
    none. If the volume takes the place of a removed volume of the same name, its ``uid`` is derived from that
    volume's, and otherwise it is new.
    """
    if volume.uid:
        return volume
    if (removed := predecessor_for(view, task, name)) is not None:
        return as_successor(volume, removed.uid)
    return replace(volume, uid=volume_id(task.id, name))


def may_be_made(view: View, task: Task, volume: Volume) -> bool:
    """Returns whether the task may start with a new, empty volume if its node has lost this volume."""
    if needs_data(task, volume, view.services.get):
        return False
    return "device" in volume.spec.options or not Dataset(volume).copies(view)


def _for_task(view: View, volume: Volume) -> TaskVolume:
    """Returns what a task's agent is told about the volume, such as its size and whether it should have data
    already. If the volume is yet to be created in place of a removed volume, that includes its ``uid`` and its
    epoch.
    """
    was_made = Dataset(volume).was_made
    task_volume = for_task(volume.spec.name, volume.settings, has_data=was_made)
    if was_made or not volume.replication.epoch:
        return replace(
            task_volume,
            is_labelled=volume.is_labelled,
            mount_point=volume.mount_point,
            inner_disks=volume.inner_disks,
            recorded_at=recorded_before_restore(view, volume),
        )
    return replace(task_volume, uid=volume.uid, epoch=volume.replication.epoch)


def note_created(tx: Transaction, task: Task) -> None:
    """Marks the records of a task's volumes as having data. Call it once the task's container exists, because the
    engine has then created the volumes. A record is skipped if it has no ``uid`` yet, or if its restore is still
    running or has failed.
    """
    for spec in named_volumes(task):
        volume = tx.view.volumes.get(volume_id(task.node_id, spec.name))
        if volume is not None and volume.uid and not Dataset(volume).was_made and not Dataset(volume).is_partial:
            tx.update(replace(volume, has_data=True))


def put_volume(tx: Transaction, volume: Volume) -> Volume:
    """Stores a volume's record: creates it, or overwrites the record with the same id. Returns the record as it is
    stored.
    """
    if (present := tx.view.volumes.get(volume.id)) is None:
        tx.create(volume)
    else:
        tx.update(replace(volume, version=present.version))
    return tx.view.volumes.find(volume.id)


def volumes_named(view: View, name: str) -> list[Volume]:
    """Returns the volumes of exactly this name on all nodes. Unlike the names of other objects, a volume's name is
    case-sensitive.
    """
    return [volume for volume in view.volumes.named(name) if volume.spec.name == name]


def namesakes_in(view: View, name: str) -> Namesakes:
    """Returns the volumes of this name on all nodes, with their lookup tables."""
    return Namesakes(volumes_named(view, name), view.services.get, view.services.by_name)


def release_service(tx: Transaction, service: Service) -> None:
    """Updates the volume records for a service that is being removed. Its claims lose the service's id, so that
    they no longer keep a task on a node. The volumes that were made for ``VOLUME`` paths of its image note whether
    the service still used them, and whether they are to go into the trash.
    """
    for stored in list(tx.view.volumes.values()):
        volume = with_shadowing(stored, service)
        if goes_with_service(volume, service):
            volume = replace(volume, is_discarded=True)
        if any(claim.service_id == service.id for claim in volume.claims):
            if _is_fallback(tx.view, volume, service):
                volume = replace(volume, claims=(VolumeClaim(service_name=service.spec.name),))
            else:
                volume = replace(volume, claims=_claims_after_removal(volume.claims, service))
        if volume != stored:
            tx.update(volume)


def _claims_after_removal(claims: tuple[VolumeClaim, ...], service: Service) -> tuple[VolumeClaim, ...]:
    """Returns a volume's claims as they are once the service is removed. The service's own claims keep its name,
    but lose its id.

    The claims of a service that ``compose run`` has created are dropped. If the volume has no others, they stay
    instead, under the name without ``-run-...``.
    """
    name = service.spec.name
    if ONE_OFF_LABEL in service.spec.labels:
        # No service will get that name again. A volume's last claim stays, because a volume without claims gets no
        # default backups.
        if others := tuple(c for c in claims if c.service_id != service.id):
            return others
        name = name.rpartition("-run-")[0] or name
    released = (
        replace(c, service_id="", service_name=name, first_task="") if c.service_id == service.id else c
        for c in claims
    )
    return tuple(dict.fromkeys(released))


def binds(view: View, claim: VolumeClaim) -> bool:
    """Returns whether a claim keeps its slot's tasks on the volume's node. It does not if the service was removed,
    is global, or has ``--volume-placement free``.
    """
    return is_binding(claim, view.services.get)


def forget_node(tx: Transaction, node_id: str, removed: RemovedNode | None = None) -> None:
    """Updates the volume records of a node that is being removed.

    The record of a volume whose data a task may want back is kept, and gets ``removed``, the node's host name and
    the time at which it was last seen. The node's other records are deleted. ``removed`` is None if the managers
    cannot store that field yet, and all records of the node are then deleted.
    """
    for volume in [volume for volume in tx.view.volumes.values() if volume.node_id == node_id]:
        if removed is not None and outlives_node(tx.view, volume):
            tx.update(replace(volume, removed_node=removed))
        else:
            remember_removed(tx, volume)
            tx.delete(volume)


def outlives_node(view: View, volume: Volume) -> bool:
    """Returns whether a volume's record is kept after its node is removed. It is kept if the volume has a usable
    backup or standby copy. It is also kept if the volume has data or services have used it, unless each of these
    services is global, or still exists and has ``--volume-placement free``.
    """
    data = Dataset(volume)
    is_used = bool(volume.claims) or data.was_made
    return (is_used and not is_per_node(volume, view.services.get)) or bool(data.copies(view))


def release_volume(
    tx: Transaction, node_id: str, name: str, *, is_given_up: bool = False, is_moved_out: bool = False
) -> None:
    """Deletes the record of a volume that was removed from its node.

    If a slot with a claim on the volume still has a task on that node, the task gets a new volume of that name.
    The record then stays for that slot, and is reset to describe an empty volume. ``is_given_up`` says that the
    node has not answered, and may still have the data.
    """
    volume = tx.view.volumes.get(volume_id(node_id, name))
    if volume is None:
        return
    _remove_standby(tx, volume)
    kept = tuple(c for c in volume.claims if _is_used(tx.view, c, node_id))
    if kept:
        # The new volume must not get the backups of the old one, whose retention would then delete them.
        uid = volume_id(volume.uid, name) if volume.uid else ""
        emptied = replace(volume, uid=uid, has_data=False, is_missing=False, replication=Replication())
        if may_have_successor(tx.view, volume):
            emptied = as_successor(emptied, volume.uid)
        if has_lasting_identity(volume):
            # The record that stays keeps the outdated copies.
            remember_removed(tx, replace(volume, outdated=()), is_moved_out=is_moved_out)
            emptied = _after_removal(tx, emptied, volume.uid)
        tx.update(replace(emptied, claims=kept, restore=RestoreState.NONE, replacement=None, is_labelled=False))
    else:
        remember_removed(tx, volume, is_given_up=is_given_up, is_moved_out=is_moved_out)
        tx.delete(volume)


def _after_removal(tx: Transaction, emptied: Volume, removed_uid: str) -> Volume:
    """Returns a record that stays for a new volume, with the removed volume as a predecessor if that was a
    project's own.
    """
    removed, provenance = removed_with(tx.view, removed_uid), Dataset(emptied).owners.provenance(tx.view)
    if removed is None or not provenance.made_for or provenance.is_external:
        return emptied
    return in_place_of(tx.view, emptied, [removed])


def _remove_standby(tx: Transaction, volume: Volume) -> None:
    """Notes in the cluster's object that the volume's synchronous standby, if any, is to be deleted. The note is
    stored because the standby's node may be down.
    """
    state, cluster = volume.replication.synchronous, tx.view.cluster
    if state is not None and state.roles.standby_id and cluster is not None:
        copy = RemovedStandby(uid=volume.uid, name=volume.spec.name, node_id=state.roles.standby_id, state=state)
        tx.update(replace(cluster, removed_standbys=(*cluster.removed_standbys, copy)))


def with_history(tx: Transaction, restored: Volume, backup: Backup | None) -> Volume:
    """Returns a restored volume's record with the ``uid`` of the removed volume that the backup was taken from, so
    that the earlier backups count for it.

    The record is unchanged if there is no ``backup``, if the backup is restored under another name, or if a
    volume with that ``uid`` still exists. The ``uid`` of another swarm's volume is never taken, as both swarms
    would then use one repository if they shared a bucket.
    """
    if backup is not None and backup.is_foreign:
        return replace(restored, replacement=Replacement(at=tx.now, backup_id=backup.original_id))
    if backup is None or backup.spec.name != restored.spec.name:
        return restored
    uid = backup.repository.volume_id
    if any(volume.uid == uid for volume in tx.view.volumes.values()):
        return restored
    if (removed := removed_with(tx.view, uid)) is not None and removed.record is not None:
        restored = replace(
            restored, provenance=removed.record.provenance, predecessors=removed.record.predecessors
        )
    return replace(restored, uid=uid, replacement=Replacement(at=tx.now, backup_id=backup.original_id))


def give_up_volume(tx: Transaction, node_id: str, name: str) -> None:
    """Forgets the data of a volume whose node does not answer, so that no task waits for that data any more. The
    volume's record is deleted, or reset to describe an empty volume if a task there still needs one.

    The tasks that may still use the volume there are marked as orphaned, if they were told to stop, or if the node
    is gone.
    """
    volume = tx.view.volumes.get(volume_id(node_id, name))
    if volume is not None:
        for claim in volume.claims:
            for task in users_of(tx.view, claim, node_id):
                if not task.is_wanted or is_gone(tx.view, node_id):
                    tx.update(given_up(task, tx.now, f"the data of volume {name} was given up"))
    release_volume(tx, node_id, name, is_given_up=True)


def release_rejected(tx: Transaction, task: Task) -> None:
    """Undoes the claims that were made for a task which its node has rejected, and deletes the volume records that
    have no claim left.

    The task's container never ran, so these volumes may not even exist. A record that is known to have data is
    left alone, and so is a claim that another task of the slot uses.
    """
    for spec in named_volumes(task):
        volume = tx.view.volumes.get(volume_id(task.node_id, spec.name))
        if (
            volume is None
            or Dataset(volume).was_made
            or all(claim.first_task != task.id for claim in volume.claims)
        ):
            continue
        kept = tuple(c for c in volume.claims if c.first_task != task.id or _is_used(tx.view, c, task.node_id))
        if kept:
            tx.update(replace(volume, claims=kept))
        else:
            _remove_standby(tx, volume)
            tx.delete(volume)


def _is_used(view: View, claim: VolumeClaim, node_id: str) -> bool:
    """Returns whether the slot that ``claim`` names has a task that may still run on the node."""
    return bool(users_of(view, claim, node_id))


def users_of(view: View, claim: VolumeClaim, node_id: str) -> list[Task]:
    """Returns the tasks of the slot that ``claim`` names which are placed on the node and have not ended."""
    tasks = view.tasks.by_slot(claim.service_id, claim.slot or node_id)
    return [t for t in tasks if t.node_id == node_id and t.is_placed and not t.status.state.ended]
