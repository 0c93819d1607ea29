"""Decides which of the volumes of a name a task has to use. Pure.

In a Compose project a name means one volume in the swarm, whichever service mounts it. Elsewhere it means a volume
on each node, and a slot keeps the one that it has claimed.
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
    """Whether all tasks of the service go to the one volume of a name. A project's service that asks for several
    hosts has a volume on each."""
    if service is None or PROJECT_LABEL not in service.spec.labels:
        return False
    spec = service.spec
    if spec.mode.is_global or not follows(spec.pyswarm):
        return False
    return not needs_several_hosts(spec.replicas, spec.task_template.placement.max_replicas)


def follows_data(task: Task, find: FindService) -> bool:
    """Whether the task goes where its data is, unlike those of global and free services."""
    service = find(task.service_id)
    return bool(task.slot) and (service is None or follows(service.spec.pyswarm))


def in_project(task: Task, find: FindService) -> bool:
    """Whether ``compose up`` has made the task's service."""
    service = find(task.service_id)
    return service is not None and PROJECT_LABEL in service.spec.labels


def is_binding(claim: VolumeClaim, find: FindService) -> bool:
    """Whether the claim keeps the tasks of an existing service on its node."""
    service = find(claim.service_id)
    return bool(claim.slot) and service is not None and follows(service.spec.pyswarm)


def is_per_node(volume: Volume, find: FindService) -> bool:
    """Whether only services that do not follow their data have used the volume: global and free ones."""
    return bool(volume.claims) and not any(
        claim.slot and (find(claim.service_id) is None or is_binding(claim, find)) for claim in volume.claims
    )


def needs_data(task: Task, volume: Volume, find: FindService) -> bool:
    """Whether the task must not make the volume again if its node has lost it. A plain volume is made again for a
    global or free service, and outside projects for a service that is new."""
    if volume.spec.options.get("device"):
        return False  # the files are not the engine's, and outlast its volume
    if volume.settings != VolumeSettings() or volume.restore is not RestoreState.NONE:
        return True
    is_claimed = any(is_binding(claim, find) for claim in volume.claims)
    return follows_data(task, find) and (is_claimed or in_project(task, find))


def locate(task: Task, volumes: Collection[Volume], find: FindService) -> list[Volume]:
    """The one among the ``volumes`` of a name that the task has to use. Empty if it may start with any, or with a
    new one. Several if a user has to choose: release 0.3 could leave a project with more than one."""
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
    """The same path on another host is other data, so only the task's own project leads it there."""
    project = task.service_labels.get(PROJECT_LABEL, "")
    return (
        _of_slot(task, volumes)
        or _of_service(task, volumes)
        or [v for v in volumes if is_of_project(v, project)]
        or _newest([v for v in volumes if v.restore is not RestoreState.NONE and not v.claims])
    )


def is_of_project(volume: Volume, project: str) -> bool:
    """Whether a service that is named like those of the project has kept data in it."""
    return any(claim.service_name.startswith(f"{project}_") for claim in volume.claims)


def _newest(volumes: Collection[Volume]) -> list[Volume]:
    return sorted(volumes, key=lambda volume: (volume.created_at, volume.node_id))[-1:]


def _of_slot(task: Task, volumes: Collection[Volume]) -> list[Volume]:
    """Those in which an earlier service of the task's name kept this slot's data."""
    slot = (task.service_name, task.slot)
    return [v for v in volumes if any((c.service_name, c.slot) == slot for c in v.claims)]


def _of_service(task: Task, volumes: Collection[Volume]) -> list[Volume]:
    """That of the lowest slot of a service of the task's name."""
    slots = {c.slot: v for v in volumes for c in v.claims if c.slot and c.service_name == task.service_name}
    return [slots[min(slots)]] if slots else []
