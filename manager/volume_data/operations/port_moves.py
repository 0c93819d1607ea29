"""Gives services another port host, in a failover or a drain. Pure.

A *port host* is the node on which a service stays because clients expect its ports there
(``manager/tasks/scheduler/port_hosts.py``). A project's services that had one port host get the same new node if
they fit there, because they may reach each other at 127.0.0.1.
"""

from collections.abc import Callable, Collection, Iterable

from msgspec.structs import replace

from pyswarm.common.docker.labels import PORT_HOST_LABEL, STACK_LABEL
from pyswarm.common.errors import Refusal
from pyswarm.common.types import Node, NodeAvailability, Service, ServiceSpec
from pyswarm.common.types.host_loss import LossObstacle
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.groups import Group, Groups, Slot, groups_in
from pyswarm.manager.tasks.scheduler.group_filters import ignores_memory_limits
from pyswarm.manager.tasks.scheduler.port_hosts import port_host_of
from pyswarm.manager.volume_data.operations.matching import require_matching
from pyswarm.manager.volume_data.operations.targets import TargetCapacity, require_open


def services_by_port_host(view: View) -> dict[str, list[Service]]:
    """Returns the services whose label names a port host, by the ID of that node."""
    found: dict[str, list[Service]] = {}
    for service in view.services.values():
        if node_id := _port_host_id(service):
            found.setdefault(node_id, []).append(service)
    return found


def labelled_groups(view: View, groups: Groups, labelled: Iterable[Service]) -> list[Group]:
    """Returns the groups of the services that ``services_by_port_host`` has found for a node (``labelled``).
    Groups with and without volumes count.
    """
    found: list[Group] = []
    for service in sorted(labelled, key=lambda service: service.spec.name):
        slot_numbers = [task.slot for task in view.tasks.by_service(service.id) if task.is_wanted]
        slot = Slot(service.id, min(slot_numbers, default=1))
        if not any(slot in group.slots for group in found):
            found.append(groups.of_slot(slot))
    return found


def is_held_on(view: View, group: Group, node_id: str) -> bool:
    """Returns whether the group stays on the node because that is its port host, and not for any data."""
    node = port_host_of(group, view.nodes.get)
    return node is not None and node.id == node_id


def new_port_host(
    view: View,
    group: Group,
    old_node_id: str,
    capacity: TargetCapacity,
    placed: Collection[tuple[Group, str]],
    check: Callable[[Group, Node], LossObstacle | None] = lambda _group, _node: None,
) -> Node | LossObstacle:
    """Returns the new port host for a group without volumes, or why no node can take the group.

    ``placed`` are the other groups that leave the old node, each with the ID of its new node. ``check`` returns a
    further reason against a node.
    """
    projects = _projects_with_port_host(group)
    preferred_ids = {node_id for other, node_id in placed if projects & _projects_with_port_host(other)}

    def rank(node: Node) -> tuple[bool, bool, bool, int, str]:
        # The first node's problem is reported, so nodes that are not active go last: their problem says least.
        is_closed = node.spec.availability is not NodeAvailability.ACTIVE
        tasks = sum(task.is_wanted for task in view.tasks.by_node(node.id))
        is_apart = node.id not in preferred_ids
        return is_closed, is_apart, ignores_memory_limits(group, node), tasks, node.description.hostname

    others = (node for node in view.nodes.values() if node.id != old_node_id and not is_gone(view, node.id))
    try:
        matching = require_matching(group.services.values(), sorted(others, key=rank))
    except Refusal as exc:
        return LossObstacle(cause=exc.obstacle, remedy=exc.remedy)
    problems = []
    for node in matching:
        problem = _why_unfit(group, node, capacity) or check(group, node)
        if problem is None:
            return node
        problems.append(problem)
    if not problems:
        return LossObstacle(cause="there is no other host", remedy="add one with 'pyswarm node add'")
    return problems[0]


def set_port_host(tx: Transaction, service_ids: Iterable[str], node_id: str) -> None:
    """Makes the node the port host of those of the services that have one. Only a label changes, so no task
    restarts.
    """

    def relabelled(spec: ServiceSpec) -> ServiceSpec:
        return replace(spec, labels={**spec.labels, PORT_HOST_LABEL: node_id})

    for service_id in service_ids:
        service = tx.view.services.get(service_id)
        if service is None or _port_host_id(service) in ("", node_id):
            continue
        # Otherwise ``service rollback`` would send the service back to the old node.
        previous_spec = service.previous_spec and relabelled(service.previous_spec)
        tx.update(replace(service, spec=relabelled(service.spec), previous_spec=previous_spec))


def move_port_hosts(tx: Transaction, node_id: str) -> list[str]:
    """Assigns another port host to the services whose port host is this node. Call it once the node's volumes have
    moved. Returns notes for the user: where the ports of services without volumes answer now, or why they cannot
    leave.
    """
    view, hostname = tx.view, tx.view.nodes.display_name(node_id)
    groups = labelled_groups(view, groups_in(view), services_by_port_host(view).get(node_id, ()))
    capacity = TargetCapacity(view, view.nodes.values())
    placed = [(group, group.volumes[0].node_id) for group in groups if group.volumes]
    notes = []
    for group in groups:
        if not is_held_on(view, group, node_id):
            continue
        names = ", ".join(sorted(service.spec.name for service in group.services.values()))
        target = new_port_host(view, group, node_id, capacity, placed)
        if isinstance(target, LossObstacle):
            notes.append(f"{names} cannot leave {hostname}: {target.cause}; {target.remedy}")
            continue
        capacity.take(group, target.id)
        placed.append((group, target.id))
        notes.append(f"the ports of {names} now answer on {target.description.hostname}, and not on {hostname}")
    for group, target_id in placed:
        set_port_host(tx, group.services, target_id)
    return notes


def _port_host_id(service: Service) -> str:
    return service.spec.labels.get(PORT_HOST_LABEL, "")


def _projects_with_port_host(group: Group) -> set[str]:
    labelled = [service for service in group.services.values() if _port_host_id(service)]
    return {service.spec.labels.get(STACK_LABEL, "") for service in labelled}


def _why_unfit(group: Group, node: Node, capacity: TargetCapacity) -> LossObstacle | None:
    try:
        require_open(group, node)
    except Refusal as exc:
        return LossObstacle(cause=exc.obstacle, remedy=exc.remedy)
    if obstacle := capacity.obstacle(group, node.id):
        return LossObstacle(cause=obstacle, remedy="make room, or add a host with 'pyswarm node add'")
    return None
