"""Decides what a service outside Compose projects keeps of the data that nobody has named: the anonymous volumes
of its tasks, such as those for an image's ``VOLUME``. Pure.

Global services, jobs and caches keep nothing, and ``databases.py`` has stricter rules for a known database.

1. A replica *holds* the anonymous volumes to which its last task has written. The managers note them in that task.
2. The replica's next task gets a held volume if it starts on the same host after the old task has ended, and its
   image has no files in that directory. Otherwise the volume would hide the files of a new image.
3. A new image gets a new volume if the service mounts something inside the directory. Images such as WordPress's
   copy their code into an empty volume, and their users mount the data inside it to get the new code.
4. After ``MAX_FAILED_STARTS`` failed starts on reused volumes, the next task of that spec gets new volumes,
   because a stale lock or a damaged file may be the cause.
5. Once the replica has started without a held volume, the volume is *left behind*, and goes into the trash.
"""

from collections.abc import Collection, Iterable, Mapping

from pyswarm.common.docker.image_volumes import clean_path, is_cache, mounted_paths
from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.docker.recorded_paths import is_below
from pyswarm.common.docker.volume_drivers import is_off_host_disk, local_options
from pyswarm.common.types import ContainerSpec, Mount, ServiceSpec, Task

MAX_FAILED_STARTS = 3


def keeps_unnamed_data(spec: ServiceSpec) -> bool:
    """Returns whether a service outside Compose projects keeps data in its anonymous volumes and bind mounts.
    Returns False for a project's service, which has rules of its own.
    """
    is_replicated = not (spec.mode.is_global or spec.mode.is_job)
    return is_replicated and _may_keep(spec.labels, spec.task_template.container_spec)


def task_keeps_unnamed_data(task: Task) -> bool:
    """Returns what ``keeps_unnamed_data`` returns for the service as it was when the task was created."""
    is_replicated = bool(task.slot) and task.job_iteration is None
    return is_replicated and _may_keep(task.service_labels, task.spec.container_spec)


def _may_keep(service_labels: Mapping[str, str], container: ContainerSpec) -> bool:
    return PROJECT_LABEL not in service_labels and not is_cache(service_labels, container)


def is_anonymous_on_disk(mount: Mount) -> bool:
    """Returns whether a mount is an anonymous volume that the engine creates as a new directory on its host."""
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    is_elsewhere = is_off_host_disk(driver) or bool(local_options(mount).get("device"))
    return mount.type == "volume" and not mount.source and not is_elsewhere


def anonymous_paths(container: ContainerSpec, volume_paths: Iterable[str]) -> set[str]:
    """Returns those of the paths at which a container has volumes, ``volume_paths``, whose volumes are anonymous,
    writable and on the host's disk.
    """
    others = (mount for mount in container.mounts if mount.read_only or not is_anonymous_on_disk(mount))
    return set(volume_paths) - {clean_path(mount.target) for mount in others}


def held_volumes(task: Task) -> Mapping[str, str]:
    """Returns the names of the anonymous volumes that the task holds for its replica, by their paths."""
    volumes = task.unnamed_volumes
    return {} if volumes is None or volumes.is_left_behind else volumes.names


def holder_among(in_slot: Iterable[Task]) -> Task | None:
    """Returns the newest of a replica's tasks that holds anonymous volumes, or None."""
    return max(filter(held_volumes, in_slot), key=lambda task: task.created_at, default=None)


def has_failed_too_often(task: Task, holder: Task) -> bool:
    """Returns whether the task gets new volumes because of the failed starts on those that ``holder`` holds."""
    failed_starts = holder.unnamed_volumes.failed_starts if holder.unnamed_volumes is not None else 0
    return failed_starts >= MAX_FAILED_STARTS and holder.spec_version == task.spec_version


def reusable_volumes(
    task: Task, holder: Task, empty_paths: Collection[str], *, is_new_image: bool
) -> dict[str, str]:
    """Returns the volumes that the task takes over from ``holder``, which has ended on the same host. The result
    has their names by path. ``empty_paths`` are the paths at which the task's new anonymous volumes have no files.
    """
    if not task_keeps_unnamed_data(task) or has_failed_too_often(task, holder):
        return {}
    mounted = mounted_paths(task.spec.container_spec)
    return {
        path: name
        for path, name in held_volumes(holder).items()
        if path in empty_paths and not (is_new_image and any(is_below(inner, path) for inner in mounted))
    }
