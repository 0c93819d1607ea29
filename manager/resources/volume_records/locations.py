"""Decides which volume a task has to use when several nodes may have a volume of the name that it mounts. Pure.

- A slot keeps the volume that it has claimed.
- In a Compose project, a name means one volume in the whole swarm, whichever service mounts it.
- Elsewhere, a name means a separate volume on each node. A slot without a claim has to use only a restored volume.
- Global services and services with ``--volume-placement free`` do not follow their data.
"""

from collections.abc import Callable, Collection

from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.services.colocation import needs_several_hosts
from pyswarm.common.types import Service, Task, Volume, VolumeClaim
from pyswarm.common.types.volume import RestoreState, VolumeSettings
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.resources.volume_records.mounts import follows

FindService = Callable[[str], Service | None]


def follows_by_name(service: Service | None) -> bool:
    """Returns whether all tasks of the service go to the swarm's one volume of each name that they mount.

    That holds for the services of Compose projects, unless a service is global, is placed freely, or asks for
    several hosts. Such a service has a volume on each host.
    """
    if service is None or PROJECT_LABEL not in service.spec.labels:
        return False
    spec = service.spec
    if spec.mode.is_global or not follows(spec.pyswarm):
        return False
    return not needs_several_hosts(spec.replicas, spec.task_template.placement.max_replicas)


def follows_data(task: Task, find: FindService) -> bool:
    """Returns whether the task has to run where its data is. The tasks of global services and of services with
    ``--volume-placement free`` do not.
    """
    service = find(task.service_id)
    return bool(task.slot) and (service is None or follows(service.spec.pyswarm))


def in_project(task: Task, find: FindService) -> bool:
    """Returns whether the task's service exists and belongs to a Compose project."""
    service = find(task.service_id)
    return service is not None and PROJECT_LABEL in service.spec.labels


def is_binding(claim: VolumeClaim, find: FindService) -> bool:
    """Returns whether the claim keeps a slot's tasks on the volume's node. The claims of removed, global and free
    services do not.
    """
    service = find(claim.service_id)
    return bool(claim.slot) and service is not None and follows(service.spec.pyswarm)


def is_per_node(volume: Volume, find: FindService) -> bool:
    """Returns whether the volume has claims, and only from services that do not follow their data: global
    services, and services with ``--volume-placement free``.
    """
    return bool(volume.claims) and not any(
        claim.slot and (find(claim.service_id) is None or is_binding(claim, find)) for claim in volume.claims
    )


def needs_data(task: Task, volume: Volume, find: FindService) -> bool:
    """Returns whether the task must wait, instead of starting with an empty volume, if its node has lost this
    volume.

    A volume with settings or from a restore is always needed. A plain volume is made again for a global or free
    service, and outside Compose projects if no existing slot is bound to it.
    """
    if volume.spec.options.get("device"):
        return False  # the files are not the engine's, and outlast its volume
    if volume.settings != VolumeSettings() or volume.restore is not RestoreState.NONE:
        return True
    is_claimed = any(is_binding(claim, find) for claim in volume.claims)
    return follows_data(task, find) and (is_claimed or in_project(task, find))


def locate(task: Task, volumes: Collection[Volume], find: FindService) -> list[Volume]:
    """Returns, as a list, the volume that the task has to use among ``volumes``, which all have the same name.

    The list is empty if the task may start with any of them, or with a new volume. It has several volumes if a
    user has to choose: release 0.3 could leave a project with more than one.
    """
    if not follows_data(task, find):
        return []
    slot = (task.service_id, task.slot)
    if own := [v for v in volumes if any((c.service_id, c.slot) == slot for c in v.claims)]:
        return own
    if any(is_path(volume.spec.name) for volume in volumes):
        return _path_for(task, volumes)
    restored = [v for v in volumes if v.restore is not RestoreState.NONE and v.removed_node is None]
    if not follows_by_name(find(task.service_id)):
        return _newest(restored) or (_of_slot(task, volumes) if in_project(task, find) else [])
    return _shared_by_name(task, volumes, restored, find)


def _shared_by_name(
    task: Task, volumes: Collection[Volume], restored: Collection[Volume], find: FindService
) -> list[Volume]:
    """Returns the volumes that a name may mean for a Compose project's task whose slot has no claim yet.

    The first of these that exists is returned:

    1. the newest restored volume, unless existing services use only other volumes,
    2. the volumes that this slot has claimed in an earlier service of the same name,
    3. the volumes that existing services use, or else those that have claims, or else the remaining volumes.

    In step 3, a volume with a claim under the name of the task's service is preferred. After step 1, volumes that
    only global and free services have used do not count.
    """
    used = [v for v in volumes if any(is_binding(claim, find) for claim in v.claims)]
    known = [v for v in volumes if not is_per_node(v, find)]
    return (
        _newest([v for v in restored if v in used or not used])
        or _of_slot(task, known)
        or _of_service(task, used)
        or used
        or _of_service(task, known)
        or [v for v in known if v.claims]
        or known
    )


def _path_for(task: Task, volumes: Collection[Volume]) -> list[Volume]:
    """Returns the records that the task has to use among ``volumes``, which are records of the same host path.

    The same path on another host is other data. So only the claims of the task's own service or project count, or
    else a restored path that nobody has claimed.
    """
    project = task.service_labels.get(PROJECT_LABEL, "")
    return (
        _of_slot(task, volumes)
        or _of_service(task, volumes)
        or [v for v in volumes if is_of_project(v, project)]
        or _newest([v for v in volumes if v.restore is not RestoreState.NONE and not v.claims])
    )


def is_of_project(volume: Volume, project: str) -> bool:
    """Returns whether the volume has a claim of a service whose name begins with ``PROJECT_``."""
    return any(claim.service_name.startswith(f"{project}_") for claim in volume.claims)


def _newest(volumes: Collection[Volume]) -> list[Volume]:
    """Returns a list with only the newest of the volumes, or an empty list."""
    if not volumes:
        return []
    oldest_first = sorted(volumes, key=lambda volume: (volume.created_at, volume.node_id))
    return [oldest_first[-1]]


def _of_slot(task: Task, volumes: Collection[Volume]) -> list[Volume]:
    """Returns the volumes that the task's slot number has claimed under the name of the task's service, also in an
    earlier service of that name.
    """
    slot = (task.service_name, task.slot)
    return [v for v in volumes if any((c.service_name, c.slot) == slot for c in v.claims)]


def _of_service(task: Task, volumes: Collection[Volume]) -> list[Volume]:
    """Returns a list with the volume that the lowest slot has claimed under the name of the task's service, or an
    empty list.
    """
    by_slot = {}
    for volume in volumes:
        for claim in volume.claims:
            if claim.slot and claim.service_name == task.service_name:
                by_slot[claim.slot] = volume
    return [by_slot[min(by_slot)]] if by_slot else []
