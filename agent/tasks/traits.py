"""Derives the facts about a task's container that the managers need and that only its image reveals: whether it
has an exposed port with a health check, and a volume with data to keep. Pure.
"""

from pyswarm.agent.engine import ContainerInfo
from pyswarm.common.docker.image_volumes import is_cache, mounted_paths
from pyswarm.common.types import Task
from pyswarm.common.types.task import ContainerTraits


def traits_of(task: Task, container: ContainerInfo) -> ContainerTraits:
    """Returns two facts about a task's container: whether it has both an exposed port and a health check, and
    whether it has a volume that comes from its image and that no label declares a disposable cache. ``container``
    must come from an inspection.
    """
    spec = task.spec.container_spec
    volumes = {mount.target for mount in container.mounts if mount.volume} - mounted_paths(spec)
    return ContainerTraits(
        has_checked_port=container.exposes_port and container.has_health_check,
        has_image_volume=bool(volumes) and not is_cache(task.service_labels, spec),
    )
