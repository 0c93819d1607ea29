"""Brings the volume of an image's ``VOLUME`` back to a replica that has started without it. Pure.

The replica's new volume has no record until it is written to, so nothing else shows where the data is needed.
"""

from pyswarm.common.docker.image_volumes import added_volumes
from pyswarm.common.types import Volume
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.groups import Slot, groups_in, next_task
from pyswarm.manager.resources.volume_records.image_mounts import with_image_volumes
from pyswarm.manager.tasks.orchestrator.fitness import Fitness
from pyswarm.manager.tasks.orchestrator.replacement import replace_outdated


def node_to_return_to(view: View, volume: Volume) -> str:
    """Returns the ID of the node on which a volume that is about to come back is of use to its replica.

    That is the volume's own node, unless the volume was made for an image's ``VOLUME`` and the replica cannot go
    there: it has other data elsewhere, or it runs elsewhere and the volume's node would not take it.
    """
    mount = volume.spec.image_mount
    if mount is None or not mount.slot:
        return volume.node_id
    service = view.services.by_name(mount.service_name)
    node_ids: set[str] = set()
    if service is None:
        for other in view.volumes.values():
            if any((claim.service_name, claim.slot) == (mount.service_name, mount.slot) for claim in other.claims):
                node_ids.add(other.node_id)
    elif added_volumes(with_image_volumes([volume], next_task(service, mount.slot)).spec):
        group = groups_in(view).of_slot(Slot(service.id, mount.slot))
        node_ids = {other.node_id for other in group.volumes}
        if not node_ids and not Fitness(service, {}).is_open(view.nodes.get(volume.node_id)):
            tasks = view.tasks.by_slot(service.id, mount.slot)
            node_ids = {task.node_id for task in tasks if task.is_wanted and task.is_placed}
    if volume.node_id in node_ids:
        return volume.node_id
    return min((node_id for node_id in node_ids if not is_gone(view, node_id)), default=volume.node_id)


def give_to_tasks(tx: Transaction, volume: Volume) -> None:
    """Makes the tasks of the volume's replica mount it, and replaces those that are placed already. Does nothing
    for a volume that was not made for an image's ``VOLUME``.
    """
    mount = volume.spec.image_mount
    service = tx.view.services.by_name(mount.service_name) if mount is not None else None
    if mount is None or service is None:
        return
    placed = []
    for task in list(tx.view.tasks.by_slot(service.id, mount.slot or volume.node_id)):
        if not task.is_wanted or task.status.state.ended or volume.spec.name in added_volumes(task.spec).values():
            continue
        changed = with_image_volumes(tx.view.volumes.values(), task)
        if volume.spec.name not in added_volumes(changed.spec).values():
            continue
        if task.is_placed:
            placed.append(task)
        else:
            tx.update(changed)
    if placed:
        replace_outdated(tx, placed)
