"""Adds to a task the mounts of the volumes that were recorded for the ``VOLUME`` paths of its image. Pure."""

from collections.abc import Iterable

from msgspec.structs import replace

from pyswarm.common.docker.image_volumes import (
    anonymous_paths,
    is_cache,
    keeps_image_volumes,
    mounted_paths,
    with_volumes,
)
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import Service, Task, Volume, VolumeSpec
from pyswarm.common.types.backup import BackupSpec


def with_image_volumes(volumes: Iterable[Volume], task: Task) -> Task:
    """Returns the task with mounts for those of the ``volumes`` that were made for ``VOLUME`` paths of its image,
    for the same slot of its service. A path at which the task mounts something else is left out. The task is
    unchanged if its service has declared such volumes disposable.

    Outside Compose projects, a task gets only the volumes that its service has brought from Docker Swarm.
    """
    container = task.spec.container_spec
    if keeps_image_volumes(task.service_labels, container):
        names, taken = recorded_volumes(volumes, task), mounted_paths(container)
    else:
        brought = (v for v in volumes if v.spec.image_mount and v.spec.image_mount.service_id == task.service_id)
        names = recorded_volumes(brought, task) if task.service_id else {}
        taken = mounted_paths(container) - anonymous_paths(container) if names else set()
    if not names or is_cache(task.service_labels, container):
        return task
    return with_volumes(task, {path: name for path, name in names.items() if path not in taken})


def recorded_volumes(volumes: Iterable[Volume], task: Task) -> dict[str, str]:
    """Returns the names of those ``volumes`` that were made for ``VOLUME`` paths of the task's image, for the same
    slot of its service. The result is keyed by the path in the container.

    The volumes are found by the service's name instead of its id, so they outlast ``compose down``.
    """
    names = {}
    for volume in volumes:
        mount = volume.spec.image_mount
        if mount is None or (mount.service_name, mount.slot) != (task.service_name, task.slot):
            continue
        is_same_stack = volume.spec.labels.get(STACK_LABEL) == task.service_labels.get(STACK_LABEL)
        # A global service, whose slot is 0, has separate volumes on each node.
        if is_same_stack and (task.slot or volume.node_id == task.node_id):
            names[mount.target] = volume.spec.name
    return names


def with_shadowing(volume: Volume, removed: Service) -> Volume:
    """Returns the volume's record as it is once the service ``removed`` is removed.

    Only a volume that was made for a ``VOLUME`` of that service's image changes. It gets ``is_shadowed`` if the
    service no longer used it, because the service had another mount at that path or had declared the data of such
    volumes disposable (a cache).
    """
    mount, spec = volume.spec.image_mount, removed.spec
    if mount is None or mount.service_name != spec.name:
        return volume
    container = spec.task_template.container_spec
    is_shadowed = mount.target in mounted_paths(container) or is_cache(spec.labels, container)
    return replace(volume, is_shadowed=is_shadowed)


def with_former_mount(volumes: Iterable[Volume], spec: VolumeSpec, former: BackupSpec) -> VolumeSpec:
    """Returns the spec for a restored volume that was made for a ``VOLUME`` of an image, with the labels and the
    ``image_mount`` (service, replica number and path in the container) that it had when it was backed up. So that
    replica mounts the volume again.

    The spec is unchanged for any other volume, if the volume is restored under another name, or if the replica has
    another of the ``volumes`` for that path by now.
    """
    mount = former.image_mount
    if mount is None or spec.name != former.name:
        return spec
    if any(other.spec.image_mount == mount and other.spec.name != spec.name for other in volumes):
        return spec
    return replace(spec, image_mount=mount, labels={**spec.labels, **former.labels})
