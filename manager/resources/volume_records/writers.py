"""Finds the volumes that the same task writes to. Their backups may fit together only if they show the same
moment. Pure.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator

from msgspec.structs import replace

from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Task, Volume
from pyswarm.manager.resources.volume_records.groups import GroupView, next_task
from pyswarm.manager.resources.volume_records.image_mounts import with_image_volumes
from pyswarm.manager.resources.volume_records.mounts import named_volumes


def writers_of(view: GroupView, volume: Volume) -> Iterator[Hashable]:
    """Yields a hashable key for each service replica that writes to the volume, so that volumes with a common
    writer can be found. A removed service counts as a writer, because it may be deployed again. While
    canaries wait, a replica counts if either version writes.
    """
    for claim in volume.claims:
        service = view.services.get(claim.service_id)
        if service is None or any(
            _writes(next_task(service, claim.slot, volume.node_id, version), volume)
            for version in versions_of(service).running
        ):
            yield claim.service_id, claim.service_name, claim.slot or volume.node_id


def _writes(task: Task, volume: Volume) -> bool:
    """Returns whether a replica's next task would mount the volume writable."""
    task = with_image_volumes([volume], task)
    container = task.spec.container_spec
    writable = replace(container, mounts=tuple(mount for mount in container.mounts if not mount.read_only))
    written = named_volumes(replace(task, spec=replace(task.spec, container_spec=writable)))
    return any(spec.name == volume.spec.name for spec in written)


def joined(volumes: Iterable[Volume], keys_of: Callable[[Volume], Iterable[Hashable]]) -> list[list[Volume]]:
    """Divides the volumes into lists, so that volumes which share a key of ``keys_of``, directly or through other
    volumes, are in the same list. Each list is sorted by name.
    """
    unassigned = {volume.id: volume for volume in volumes}
    keys = {volume_id: list(keys_of(volume)) for volume_id, volume in unassigned.items()}
    ids_by_key: dict[Hashable, list[str]] = {}
    for volume_id, own_keys in keys.items():
        for key in own_keys:
            ids_by_key.setdefault(key, []).append(volume_id)
    parts = []
    for first_id in keys:
        part, unvisited = [], [first_id]
        while unvisited:
            volume = unassigned.pop(unvisited.pop(), None)
            if volume is None:
                continue
            part.append(volume)
            for key in keys[volume.id]:
                unvisited += ids_by_key.pop(key, ())
        if part:
            parts.append(sorted(part, key=lambda volume: volume.spec.name))
    return parts
