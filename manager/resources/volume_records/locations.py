"""Decides which volume a task has to use when several nodes may have a volume of the name that it mounts. Pure.

- A slot (a numbered replica of a service) keeps the volume in which it is recorded to have data.
- In a Compose project, a name normally means one volume in the whole swarm, whichever service mounts it.
- Elsewhere, a name means a separate volume on each node. A slot that has no volume yet is tied to one only if that
  was restored from a backup.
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

    That holds for the services of Compose projects, unless a service is global, has ``--volume-placement free``,
    or has more replicas than one host may run. Those services have a separate volume on each host.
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
    """Returns whether a claim, the entry which says that a service replica keeps data in a volume, keeps that
    replica's tasks on the volume's node. It does not if the service was removed, is global, or has
    ``--volume-placement free``. ``find`` returns a service by its id.
    """
    service = find(claim.service_id)
    return bool(claim.slot) and service is not None and follows(service.spec.pyswarm)


def is_per_node(volume: Volume, find: FindService) -> bool:
    """Returns whether services are recorded as users of the volume, and none of them follows its data to a node:
    each is global, or has ``--volume-placement free``. A removed service that was not global counts as following
    its data. ``find`` returns a service by its id.
    """
    return bool(volume.claims) and not any(
        claim.slot and (find(claim.service_id) is None or is_binding(claim, find)) for claim in volume.claims
    )


def needs_data(task: Task, volume: Volume, find: FindService) -> bool:
    """Returns whether the task must wait, instead of starting with an empty volume, if its node has lost this
    volume.

    A volume with the option ``device`` is never needed, as its files outlast it. Any other volume is needed if it
    has settings of pyswarm, such as a size, or comes from a restore. The remaining volumes are made again for a
    service that is global or has ``--volume-placement free``, and outside Compose projects if they keep no
    existing service replica on their node.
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
    user has to choose, for example because release 0.3 has left a project with more than one.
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
    """Returns the volumes that a name may mean for a Compose project's task whose service replica (slot) has no
    volume of that name yet. ``volumes`` are all volumes of the name, and ``restored`` are those of them that come
    from a restore.

    The first of these that exists is returned:

    1. the newest restored volume, unless existing services use only other volumes,
    2. the volumes in which the same replica of an earlier service of the same name has kept data,
    3. the volumes that existing services use, or else those that any service has used, or else the remaining
       volumes.

    In step 3, a volume that a service with the name of the task's service has used is preferred. After step 1, a
    volume does not count if only global services and services with ``--volume-placement free`` have used it.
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
    """Returns the records that the task has to use among ``volumes``, which are records of the same bind-mounted
    path on different hosts.

    The same path on another host is other data. So a record counts only if the task's own service or Compose
    project has kept data there, or else if the path was restored and no service has used it yet.
    """
    project = task.service_labels.get(PROJECT_LABEL, "")
    return (
        _of_slot(task, volumes)
        or _of_service(task, volumes)
        or [v for v in volumes if is_of_project(v, project)]
        or _newest([v for v in volumes if v.restore is not RestoreState.NONE and not v.claims])
    )


def is_of_project(volume: Volume, project: str) -> bool:
    """Returns whether a service of the Compose project is recorded as keeping data in the volume, going by the
    service's name, which begins with ``PROJECT_``. The service may have been removed.
    """
    return any(claim.service_name.startswith(f"{project}_") for claim in volume.claims)


def _newest(volumes: Collection[Volume]) -> list[Volume]:
    """Returns a list with only the newest of the volumes, or an empty list."""
    if not volumes:
        return []
    oldest_first = sorted(volumes, key=lambda volume: (volume.created_at, volume.node_id))
    return [oldest_first[-1]]


def _of_slot(task: Task, volumes: Collection[Volume]) -> list[Volume]:
    """Returns the volumes in which the task's service replica (slot) is recorded to keep data. It goes by the
    service's name and the replica's number, so an earlier service of that name counts too.
    """
    slot = (task.service_name, task.slot)
    return [v for v in volumes if any((c.service_name, c.slot) == slot for c in v.claims)]


def _of_service(task: Task, volumes: Collection[Volume]) -> list[Volume]:
    """Returns a list with the volume in which the task's service, or an earlier service of its name, keeps the
    data of its lowest-numbered replica. The list is empty if no replica keeps data in any of ``volumes``.
    """
    by_slot = {}
    for volume in volumes:
        for claim in volume.claims:
            if claim.slot and claim.service_name == task.service_name:
                by_slot[claim.slot] = volume
    return [by_slot[min(by_slot)]] if by_slot else []
