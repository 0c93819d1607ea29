"""Decides whether a task matches a version of its service. Pure."""

from msgspec.structs import replace

from pyswarm.common.services.meaning import means_same
from pyswarm.common.services.service_versions import ServiceVersion
from pyswarm.common.types import Node, Task
from pyswarm.manager.tasks.template_match import matches_template


def has_other_build(version: ServiceVersion, task: Task) -> bool:
    """Returns whether the task was created for other image content than the content hash (``image_key``) in the
    version's spec stands for. Returns False if the version has no such hash.

    A task without a hash counts as different only once the service's image was rebuilt.
    """
    extras = version.spec.pyswarm
    return extras.image_key not in ("", task.image_key) and (bool(task.image_key) or extras.image_rebuilt)


def has_other_ports(version: ServiceVersion, task: Task) -> bool:
    """Returns whether the task's published ports differ from the version's, or it must join or leave the ingress
    network.

    The ingress network does not matter if the task's spec or the version's spec names a network, because the
    swarm's HTTPS proxy reaches the task there.
    """
    endpoint = version.endpoint
    on_ingress = not task.spec.networks and not version.template.networks
    return task.ports != endpoint.ports or (on_ingress and task.mesh_network_id != endpoint.mesh_network_id)


def is_clean(version: ServiceVersion, task: Task, node: Node | None) -> bool:
    """Returns whether the task is up to date with the version, so that an update need not replace it.

    The task must match the version's template, with the same image content and the same published ports.
    """
    if has_other_ports(version, task) or has_other_build(version, task):
        return False
    return matches_template(version.template, task, node)


def is_same_release(task: Task, other: Task) -> bool:
    """Returns whether two tasks have the same image content and settings, apart from their placement."""
    spec = replace(task.spec, placement=other.spec.placement)
    return task.image_key == other.image_key and means_same(spec, other.spec)


def domain_port_of(version: ServiceVersion) -> int | None:
    """Returns the port to which the swarm's HTTPS proxy sends requests for the version's new tasks, or None if the
    version is served under no domain name.

    The port 0 stands for the only TCP port that the image exposes, or else 80. Single domains can name other
    ports.
    """
    return version.endpoint.domain_port if version.endpoint.domains else None
