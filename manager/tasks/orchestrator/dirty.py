"""Decides whether a task matches a version of its service. Pure."""

from msgspec.structs import replace

from pyswarm.common.services.meaning import means_same
from pyswarm.common.services.service_versions import ServiceVersion
from pyswarm.common.types import Node, Task
from pyswarm.manager.tasks.scheduler import constraints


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

    The task's spec must be equivalent to the version's, with the same image content and the same published ports.
    If only the placement differs, the task is up to date when its ``node`` meets the current constraints, or when
    a newer pyswarm release stored constraints that this release cannot read. An ended task whose node was removed
    is up to date if constraints were dropped and none added.
    """
    template = version.template
    if has_other_ports(version, task) or has_other_build(version, task):
        return False
    # Tasks in the store share their service's spec, so usually this is the same object.
    if task.spec is template or task.spec == template or means_same(task.spec, template):
        return True
    if task.spec.placement == template.placement or (node is None and not task.status.state.ended):
        return False
    if not means_same(replace(task.spec, placement=template.placement), template):
        return False
    if node is None:
        # The task has ended and its node was removed. It need not run again just because a constraint was dropped.
        return set(template.placement.constraints) < set(task.spec.placement.constraints)
    required = constraints.readable(template.placement.constraints)
    return required is None or constraints.fits(required, node)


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
