"""Relates sidecars to their owners. A sidecar runs in the network namespace of another service, its *owner*.
Pure.
"""

from collections.abc import Iterable

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import Service, ServiceSpec, Task


def owner_name(spec: ServiceSpec) -> str:
    """Returns the name of the service whose network namespace this service uses. Empty unless the service is a
    sidecar.
    """
    return spec.task_template.pyswarm.network_service


def same_stack(labels: dict[str, str], other: Service) -> bool:
    """Returns whether a service with these labels is in the same stack as ``other``. It is False for services
    without a stack. A service may join the network namespace of another service only within its own stack.
    """
    stack = labels.get(STACK_LABEL)
    return bool(stack) and other.spec.labels.get(STACK_LABEL) == stack


def why_no_owner(owner: ServiceSpec, sidecar: ServiceSpec) -> str:
    """Returns why the service ``owner``, which is in the same stack, cannot share its network namespace with the
    service ``sidecar``, for example because the owner is a job. Empty if the owner is suitable. Of the sidecar's
    own settings, only its mode is checked.
    """
    if owner.mode.is_job:
        return f"{owner.name} is a job"
    if owner_name(owner):
        return f"{owner.name} uses the network of {owner_name(owner)} itself"
    if any(attachment.target == "host" for attachment in owner.task_template.networks):
        return f"{owner.name} uses its host's network"
    if owner.mode.is_global != sidecar.mode.is_global and (sidecar.mode.is_global or not sidecar.mode.is_job):
        return f"only one of {owner.name} and {sidecar.name} is global"
    return ""


def sharing_network(spec: ServiceSpec, services: Iterable[Service]) -> list[Service]:
    """Returns the other services whose tasks share a network namespace with the tasks of ``spec``: those that join
    its namespace, or the service whose namespace it joins, and the others that join that.
    """
    owner = owner_name(spec) or spec.name
    return [
        other
        for other in services
        if (owner_name(other.spec) or other.spec.name) == owner
        and other.spec.name != spec.name
        and same_stack(spec.labels, other)
    ]


def has_network(task: Task) -> bool:
    """Returns whether sidecars may join or stay in the network namespace of this task."""
    return task.is_wanted and task.is_placed and not task.status.state.ended and not task.status.is_out_of_service
