"""Derives the facts about a task's inspected container that the managers need and cannot tell from the spec alone,
because they depend on the image too: whether the container has an exposed port and a health check, and a volume
from its image with data to keep. Pure.
"""

from collections.abc import Iterable

from pyswarm.agent.engine import ContainerInfo
from pyswarm.common.docker.image import repository_of
from pyswarm.common.docker.image_volumes import is_cache, mounted_paths
from pyswarm.common.types import Task
from pyswarm.common.types.task import MAX_IMAGE_DIGESTS, ContainerTraits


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


def registry_digests(task: Task, image_id: str, references: Iterable[str]) -> tuple[str, ...]:
    """Returns the digests that a task's image has in the registry that the task names. ``references`` are the
    image's ``RepoDigests``.

    containerd's image store lists the ID of every image as a digest, also that of a build. Such a digest counts
    only if no host had the image when the service was deployed.
    """
    repository = repository_of(task.spec.container_spec.image)
    digests = {name.partition("@")[2] for name in references if repository_of(name) == repository}
    if task.image_key:
        digests.discard(image_id)
    return tuple(sorted(digests)[:MAX_IMAGE_DIGESTS])
