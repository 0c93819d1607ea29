"""Chooses the node of a group whose volumes do not exist yet, and keeps the group's other tasks there. Pure.

A group is a set of slots (replicas of services) that must be on one node, because they share volumes, a network
namespace or a proxy such as Traefik (``manager.resources.volume_records.groups``).
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator

from pyswarm.common.causes import Caused, TaskCause
from pyswarm.common.docker.labels import PORT_HOST_LABEL, PROJECT_LABEL, STACK_LABEL
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.services.sidecars import owner_name
from pyswarm.common.services.traefik_links import is_proxy
from pyswarm.common.text import abridged
from pyswarm.common.types import Node, Service, Task, Volume
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.groups import Group, Groups, Slot, groups_in
from pyswarm.manager.resources.volume_records.index import why_closed
from pyswarm.manager.tasks.scheduler.filters import Filter, no_suitable_node
from pyswarm.manager.tasks.scheduler.group_filters import GroupFilters
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad, NodeLoad
from pyswarm.manager.tasks.scheduler.port_hosts import port_host_of


class GroupNodes:
    """Chooses and remembers the node of each group.

    An instance lasts for one round of scheduling. After that round, the group's volumes, if it has any, say where
    the group is.
    """

    def __init__(
        self, groups: Groups | None = None, find_node: Callable[[str], Node | None] = lambda _node_id: None
    ) -> None:
        self._groups = groups or Groups()
        self._find_node = find_node
        #: By a group's first slot: the node that was chosen, or why there is none.
        self._chosen: dict[Slot, str] = {}
        self._errors: dict[Slot, str | Caused[TaskCause]] = {}

    def group_of(self, task: Task) -> Group | None:
        """Returns the task's group, or None if no other slot must be on one node with the task. Slots that share a
        Traefik proxy form a group too, and shared volumes count only in a Compose project.

        A single slot counts as a group while it waits for other services that will share its volumes to be
        deployed.
        """
        shares_volumes = task.spec.container_spec.mounts and PROJECT_LABEL in task.service_labels
        if not (shares_volumes or self._groups.shares_network(task.service_id) or self._has_proxies(task)):
            return None
        group = self._groups.of_slot(Slot(task.service_id, task.slot))
        return group if len(group.slots) > 1 or _undeployed_names(group) else None

    def _has_proxies(self, task: Task) -> bool:
        return PROJECT_LABEL in task.service_labels and task.service_id in self._groups.proxied

    def port_host(self, task: Task) -> Node | None:
        """Returns the port host of the task's service or of another service in its group, or None."""
        group = self.group_of(task)
        if group is None and PORT_HOST_LABEL in task.service_labels:
            group = self._groups.of_slot(Slot(task.service_id, task.slot))
        return None if group is None else port_host_of(group, self._find_node)

    def nodes_for(self, task: Task) -> frozenset[str] | None:
        """Returns, as a set, the ID of the node to which the task is tied by its group or by its port host.

        The set is empty if the volumes that the task needs are on several nodes. Returns None if nothing ties the
        task to a node yet.
        """
        if (port_host := self.port_host(task)) is not None:
            return frozenset([port_host.id])
        if (group := self.group_of(task)) is None:
            return None
        if nodes := frozenset(volume.node_id for volume in self._needed_volumes(Slot(task.service_id, task.slot))):
            return nodes if len(nodes) == 1 else frozenset()
        home = self._home_node_id(group)
        return frozenset([home]) if home else None

    def _needed_volumes(self, slot: Slot) -> tuple[Volume, ...]:
        """Returns the existing volumes with which a slot must be on one node: its own, and those of the slots with
        which it shares volumes or a network namespace. Slots that only share a Traefik proxy with it do not count.
        """
        return self._groups.without_proxies.of_slot(slot).volumes

    def _home_node_id(self, group: Group) -> str:
        """Returns the ID of the node on which a group belongs, or an empty string if it has no node yet.

        That is the node with most of the group's volumes, or else its port host, or else the node chosen in this
        round of scheduling. A Traefik proxy can join volumes on several nodes into one group. If the proxy needs
        volumes itself, only these count.
        """
        proxies = (slot for slot in group.slots if is_proxy(group.services[slot.service_id]))
        volumes = [volume for slot in proxies for volume in self._needed_volumes(slot)] or group.volumes
        counts = Counter(volume.node_id for volume in volumes)
        if counts:
            return max(sorted(counts), key=counts.__getitem__)
        port_host = port_host_of(group, self._find_node)
        return self._chosen.get(group.slots[0], "") if port_host is None else port_host.id

    def proxy_nodes(self, group: Group, cluster: ClusterLoad) -> set[str]:
        """Returns the IDs of the nodes that have tasks of the Traefik proxies in a group or, if none does, tasks
        of the services behind these proxies.
        """
        linked = [service for service in group.services.values() if service.id in self._groups.proxied]
        of_proxies = {node for service in filter(is_proxy, linked) for node in cluster.of_service(service.id)}
        return of_proxies or {node for service in linked for node in cluster.of_service(service.id)}

    def elsewhere(self, task: Task, node_id: str, cluster: ClusterLoad) -> Iterator[Task]:
        """Yields the tasks that should follow ``task`` to the node ``node_id``, because a Traefik proxy and the
        services behind it must share a node.

        These are the tasks of the proxy and of the services behind it that are on other nodes, and that no data
        keeps there. They were placed before the proxy tied them together. Yields nothing unless ``node_id`` is the
        node on which they all belong.
        """
        group = self.group_of(task)
        linked = group.services.keys() & self._groups.proxied.keys() if group is not None else set()
        if group is None or not linked or self._home_node_id(group) != node_id:
            return
        member_nodes = {node for service_id in linked for node in cluster.of_service(service_id)}
        for other_id in sorted(member_nodes - {node_id}):
            for other in cluster.tasks_on(other_id):
                slot = Slot(other.service_id, other.slot)
                is_live = other.is_wanted and not other.status.state.ended
                is_member = other.service_id in linked and slot != (task.service_id, task.slot)
                if is_member and is_live and not self._needed_volumes(slot):
                    yield other

    def choose(
        self, task: Task, group: Group, filters: Callable[[], GroupFilters], loads: Iterable[NodeLoad]
    ) -> str | Caused[TaskCause]:
        """Assigns a group to the first node in ``loads`` that can run all its tasks.

        Returns an empty string on success, and otherwise the reason why the group has no node, worded for its
        member ``task``. Later calls for the same group return the first result.
        """
        key = group.slots[0]
        if key not in self._errors:
            self._errors[key] = why_incomplete(group) or self._choose(task, group, filters(), loads)
        return self._errors[key]

    def _choose(
        self, task: Task, group: Group, filters: GroupFilters, loads: Iterable[NodeLoad]
    ) -> str | Caused[TaskCause]:
        ruled_out = dict.fromkeys(filters.in_order, 0)
        for load in loads:
            if (failed := filters.failed(load)) is None:
                self._chosen[group.slots[0]] = load.id
                return ""
            ruled_out[failed] += 1
        return Caused(why_no_node(task, group, filters, ruled_out), TaskCause.NO_SUITABLE_NODE)

    def reason(self, task: Task, find: Callable[[str], Node | None]) -> str:
        """Returns a text that says on which nodes the volumes of the task's group are.

        The text explains why a task without data of its own is tied to a node. It is empty if the task has no
        group, or the group has no volumes.
        """
        group = self.group_of(task)
        if group is None or not group.volumes:
            return ""
        first_on = {volume.node_id: volume for volume in reversed(group.volumes)}
        places = []
        for node_id, volume in sorted(first_on.items()):
            node = find(node_id)
            hostname = ""
            if node:
                hostname = node.display_name
            elif removed := Dataset(volume).removed_host:
                hostname = removed.hostname
            place = f"{volume.spec.name} is on {hostname or node_id}"
            if state := why_closed(node):
                place += f", which is {state}"
            places.append(place)
        return f"{_describe_sharing(task, group)}, and volume {' while '.join(places)}"


def why_incomplete(group: Group) -> str:
    """Returns a text that names the services which will share a volume with the group but which ``compose up`` has
    not deployed yet, or an empty string if there are none.
    """
    if not (awaited := _undeployed_names(group)):
        return ""
    return f"it shares a volume with {abridged(awaited)}, which 'pyswarm compose up' has yet to deploy"


def why_no_node(task: Task, group: Group, filters: GroupFilters, ruled_out: dict[Filter, int]) -> str:
    """Returns Docker's ``no suitable node (...)`` message for a task whose group fits on no node.

    The message says what the group shares, and then lists the causes, the most frequent first. ``ruled_out`` says
    how many nodes each filter ruled out.
    """
    causes = sorted((f for f, nodes in ruled_out.items() if nodes), key=lambda f: -ruled_out[f])
    texts = (_explained(task, filters, condition, ruled_out[condition]) for condition in causes)
    return no_suitable_node([_describe_sharing(task, group), *texts])


def _explained(task: Task, filters: GroupFilters, condition: Filter, nodes: int) -> str:
    """Returns why the filter ``condition`` ruled out that many ``nodes`` for a group. If the filter checks one
    service's requirements, the text ends with ``for SERVICE``.
    """
    owner = filters.owner(condition)
    return condition.explain(nodes) + (f" for {name_for(task, owner)}" if owner is not None else "")


def _undeployed_names(group: Group) -> list[str]:
    """Returns the names of the services that the specs of a group announce in ``placed_with`` as about to share
    its volumes, but that are not in the group yet.
    """
    specs = [versions_of(group.services[slot.service_id]).for_slot(slot.number).spec for slot in group.slots]
    return sorted({name for spec in specs for name in spec.pyswarm.placed_with} - {spec.name for spec in specs})


def _describe_sharing(task: Task, group: Group) -> str:
    """Returns the sentence that says which services must be on one node, and what they share."""
    names = sorted({name_for(task, service) for service in group.services.values()})
    if any(map(is_proxy, group.services.values())):
        what = "a proxy"
    elif any(owner_name(service.spec) for service in group.services.values()):
        what = "a network"
    else:
        what = "volumes"
    return f"the tasks of {abridged(names)} share {what} and need one node"


def name_for(task: Task, service: Service) -> str:
    """Returns the service's name for a message about the task, or ``another stack`` if their stacks differ.

    A user who may see the task may not be allowed to see other stacks.
    """
    is_own = service.spec.labels.get(STACK_LABEL) == task.service_labels.get(STACK_LABEL)
    return service.spec.name if is_own else "another stack"


def group_nodes_in(view: View) -> GroupNodes:
    """Returns a ``GroupNodes`` for the store's groups and nodes, which has not chosen any node yet."""
    return GroupNodes(groups_in(view), view.nodes.get)
