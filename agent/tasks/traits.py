"""Derives the facts about a task's inspected container that the managers need and cannot tell from the spec alone,
because they depend on the image too: whether the container has an exposed port and a health check, and a volume
from its image with data to keep. Pure.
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
        has_checked_port=bool(container.exposed_ports) and container.health_check is not None,
        has_image_volume=bool(volumes) and not is_cache(task.service_labels, spec),
    )
