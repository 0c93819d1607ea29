"""Checks which names services and containers may have on a network. Pure.

Several services may share an alias, and several containers that users attached may share a name: all of them
answer to it. But a service and such a container cannot have the same name on one network, as only the service
would be found by it.
"""

from pyswarm.common.errors import AlreadyExists
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Network, ServiceSpec
from pyswarm.manager.consensus.state.view import View


class ContainerConflict(AlreadyExists):
    """Raised when a standalone container has a name that a service needs on a network, or the address that another
    container asks for. The container may have been removed a moment ago.
    """


def answers_to(spec: ServiceSpec, network_id: str, name: str) -> bool:
    """Returns whether service discovery on this network resolves ``name`` to the service or its tasks: as its name
    or an alias, as ``tasks.NAME``, or as ``NAME.SLOT``.
    """
    attached = next((a for a in spec.task_template.networks if a.target == network_id), None)
    if attached is None:
        return False
    known = {called.lower() for called in (spec.name, *attached.aliases)}
    bare = name.lower().removeprefix("tasks.")
    service, _, slot = bare.rpartition(".")
    return bare in known or (service == spec.name.lower() and slot.isdecimal())


def require_no_service(view: View, network: Network, name: str) -> None:
    """Raises AlreadyExists when a service on the network has the name that a user's container asks for."""
    for service in view.services.values():
        if any(answers_to(version.spec, network.id, name) for version in versions_of(service).running):
            called = f"service {service.spec.name}"
            raise AlreadyExists(f"the name {name} is that of {called} on network {network.spec.name}")


def require_no_container(
    view: View, spec: ServiceSpec, before: ServiceSpec | None = None, visible: View | None = None
) -> None:
    """Raises ContainerConflict if a standalone container on one of the service's networks has a name by which
    the service would be found there. ``spec`` must refer to its networks by ID. The service may keep the names
    that it had in its former spec ``before``. If ``visible`` is given, the part of the store that the calling user
    may see, the error names only a container in it.
    """
    for task in view.tasks.by_service(""):
        if task.status.state.ended:
            continue
        for attached in task.networks:
            for name in task.own_names:
                if not answers_to(spec, attached.network_id, name):
                    continue
                if before is not None and answers_to(before, attached.network_id, name):
                    continue
                network = view.networks.get(attached.network_id)
                where = network.spec.name if network is not None else attached.network_id
                if visible is not None and task.id not in visible.tasks:
                    raise ContainerConflict(f"the name {name} is taken on network {where}: choose another name")
                node = view.nodes.get(task.node_id)
                host = node.description.hostname if node is not None else task.node_id
                raise ContainerConflict(
                    f"the name {name} is that of container {task.name} on {host}, on network {where}: "
                    "remove the container, or choose another name"
                )
