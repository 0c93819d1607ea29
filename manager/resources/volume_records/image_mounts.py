"""Gives a task the mounts of the recorded volumes of its image. Pure."""

from collections.abc import Iterable

from msgspec.structs import replace

from pyswarm.common.docker.image_volumes import is_cache, keeps_image_volumes, mounted_paths, with_volumes
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import Service, Task, Volume, VolumeSpec
from pyswarm.common.types.backup import BackupSpec


def with_image_volumes(volumes: Iterable[Volume], task: Task) -> Task:
    """The task with the mounts of those ``volumes`` in which its slot keeps data."""
    container = task.spec.container_spec
    if not keeps_image_volumes(task.service_labels, container) or not (names := recorded_volumes(volumes, task)):
        return task
    taken = mounted_paths(container)
    return with_volumes(task, {path: name for path, name in names.items() if path not in taken})


def recorded_volumes(volumes: Iterable[Volume], task: Task) -> dict[str, str]:
    """By path, the names of the slot's volumes. They go by the service's name, so they outlast ``down``."""
    return {
        mount.target: volume.spec.name
        for volume in volumes
        if (mount := volume.spec.image_mount) is not None
        and (mount.service_name, mount.slot) == (task.service_name, task.slot)
        and volume.spec.labels.get(STACK_LABEL) == task.service_labels.get(STACK_LABEL)
        and (task.slot or volume.node_id == task.node_id)
    }


def with_shadowing(volume: Volume, removed: Service) -> Volume:
    """The volume once a service is removed. If it is of that service's image, it notes whether it was in use."""
    mount, spec = volume.spec.image_mount, removed.spec
    if mount is None or mount.service_name != spec.name:
        return volume
    container = spec.task_template.container_spec
    is_shadowed = mount.target in mounted_paths(container) or is_cache(spec.labels, container)
    return replace(volume, is_shadowed=is_shadowed)


def with_former_mount(volumes: Iterable[Volume], spec: VolumeSpec, former: BackupSpec) -> VolumeSpec:
    """A volume that is restored under its own name is its slot's again, unless the slot has another by now."""
    mount = former.image_mount
    if mount is None or spec.name != former.name:
        return spec
    if any(other.spec.image_mount == mount and other.spec.name != spec.name for other in volumes):
        return spec
    return replace(spec, image_mount=mount, labels={**spec.labels, **former.labels})
