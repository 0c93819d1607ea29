"""Adds to a task the mounts of the volumes that were recorded for the ``VOLUME`` paths of its image. Pure."""

from collections.abc import Iterable

from msgspec.structs import replace

from pyswarm.common.docker.databases import anonymous_database_paths
from pyswarm.common.docker.image_volumes import (
    clean_path,
    is_cache,
    mounted_paths,
    taken_paths,
    with_volumes,
    without_volumes,
)
from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL
from pyswarm.common.docker.unnamed_data import keeps_unnamed_data
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Service, Task, Volume, VolumeSpec
from pyswarm.common.types.backup import BackupSpec


def with_image_volumes(volumes: Iterable[Volume], task: Task) -> Task:
    """Returns the task with mounts for those of the ``volumes`` that were made for ``VOLUME`` paths of its image,
    for the same slot of its service. A path at which the task mounts something else is left out, and so is a
    volume that the task mounts by its name outside a Compose project. The task is unchanged if its service has
    declared such volumes disposable.
    """
    container, names = task.spec.container_spec, recorded_volumes(volumes, task)
    if not names or is_cache(task.service_labels, container):
        return task
    if PROJECT_LABEL not in task.service_labels:
        own = {mount.source for mount in without_volumes(task.spec).container_spec.mounts}
        names = {path: name for path, name in names.items() if name not in own}
    taken = taken_paths(task)
    return with_volumes(task, {path: name for path, name in names.items() if path not in taken})


def recorded_volumes(volumes: Iterable[Volume], task: Task) -> dict[str, str]:
    """Returns the names of those ``volumes`` that were made for ``VOLUME`` paths of the task's image, for the same
    slot of its service. The result is keyed by the path in the container.

    In a Compose project, the volumes are found by the service's name, so they outlast ``compose down``. Elsewhere
    they are found by the service's ID, so a service that is removed and created again starts without them.
    """
    names = {}
    for volume in volumes:
        mount = volume.spec.image_mount
        if mount is None or (mount.service_name, mount.slot) != (task.service_name, task.slot):
            continue
        if PROJECT_LABEL in task.service_labels:
            is_same_stack = volume.spec.labels.get(STACK_LABEL) == task.service_labels.get(STACK_LABEL)
            is_own = is_same_stack and not volume.is_discarded
        else:
            is_own = bool(task.service_id) and mount.service_id == task.service_id
        # A global service, whose slot is 0, has separate volumes on each node.
        if is_own and (task.slot or volume.node_id == task.node_id):
            names[mount.target] = volume.spec.name
    return names


def require_databases_in_use(volumes: Iterable[Volume], changed: Service, present: Service) -> None:
    """Raises FailedPrecondition if an update would hide the recorded volume of a known database outside Compose
    projects behind another mount, so that the database would start without its data.
    """
    before, container = (service.spec.task_template.container_spec for service in (present, changed))
    sources = {mount.source for mount in container.mounts}
    new_paths = {clean_path(m.target) for m in container.mounts if m.source}
    new_paths -= {clean_path(mount.target) for mount in before.mounts if mount.source}
    if not new_paths or not keeps_unnamed_data(changed.spec):
        return
    for volume in volumes:
        mount = volume.spec.image_mount
        if mount is None or mount.service_id != changed.id or volume.spec.name in sources:
            continue
        if mount.target in new_paths and goes_with_service(volume, present):
            raise FailedPrecondition(
                f"{changed.spec.name} has its data in the volume {volume.spec.name}, which the new mount at "
                f"{mount.target} would hide: make that volume the mount's source, or remove the service and "
                "create it again, which moves the volume into the trash"
            )


def goes_with_service(volume: Volume, removed: Service) -> bool:
    """Returns whether the volume is to go into the trash because the service ``removed`` is removed. That holds
    for the anonymous volume of a known database outside Compose projects, unless a service mounts it by its name.
    """
    mount, spec = volume.spec.image_mount, removed.spec
    if mount is None or mount.service_id != removed.id or PROJECT_LABEL in spec.labels:
        return False
    if not mount.slot or spec.mode.is_job or any(c.service_id not in ("", removed.id) for c in volume.claims):
        return False
    container = spec.task_template.container_spec
    if any(own.source == volume.spec.name for own in container.mounts):
        return False
    return mount.target in anonymous_database_paths(replace(container, mounts=()), [mount.target])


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
