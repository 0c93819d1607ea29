"""Gives the volume of an image's ``VOLUME`` that has come back to the tasks that have started without it. Pure."""

from pyswarm.common.docker.image_volumes import added_volumes
from pyswarm.common.types import Volume
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.volume_records.image_mounts import with_image_volumes
from pyswarm.manager.tasks.orchestrator.replacement import replace_outdated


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
