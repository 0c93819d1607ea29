"""Chooses the node of a group (``manager.resources.volume_records.groups``) whose volumes do not exist yet, and
keeps its other tasks there. Pure."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator

from pyswarm.common.docker.labels import PORT_HOST_LABEL, PROJECT_LABEL, STACK_LABEL
from pyswarm.common.text import abridged
from pyswarm.common.types import Node, Service, Task, Volume
from pyswarm.manager.resources.volume_records.groups import Group, Groups, Slot
from pyswarm.manager.resources.volume_records.index import why_closed
from pyswarm.manager.resources.volume_records.proxies import is_proxy
from pyswarm.manager.resources.volume_records.sidecars import owner_name
from pyswarm.manager.tasks.scheduler.filters import Filter
from pyswarm.manager.tasks.scheduler.group_filters import GroupFilters
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad, NodeLoad
from pyswarm.manager.tasks.scheduler.port_hosts import port_host_of


class GroupNodes:
    """Lasts for one round of planning. From then on, the group's volumes say where it is."""

    def __init__(
        self, groups: Groups | None = None, find_node: Callable[[str], Node | None] = lambda _node_id: None
    ) -> None:
        self._groups = groups or Groups()
        self._find_node = find_node
        #: By a group's first slot: the node that was chosen, or why there is none.
        self._chosen: dict[Slot, str] = {}
        self._errors: dict[Slot, str] = {}

    def group_of(self, task: Task) -> Group | None:
        """The task's group, if it has or awaits other slots."""
        shares_volumes = task.spec.container_spec.mounts and PROJECT_LABEL in task.service_labels
        if not (shares_volumes or self._groups.shares_network(task.service_id) or self._has_proxies(task)):
            return None
        group = self._groups.of_slot(Slot(task.service_id, task.slot))
        return group if len(group.slots) > 1 or _awaited(group) else None

    def _has_proxies(self, task: Task) -> bool:
        return PROJECT_LABEL in task.service_labels and task.service_id in self._groups.proxied

    def port_host(self, task: Task) -> Node | None:
        """Returns the node on which the task stays for its ports or those of its group, if there is one."""
        group = self.group_of(task)
        if group is None and PORT_HOST_LABEL in task.service_labels:
            group = self._groups.of_slot(Slot(task.service_id, task.slot))
        return None if group is None else port_host_of(group, self._find_node)

    def nodes_for(self, task: Task) -> frozenset[str] | None:
        """The node of the task's group, or its port host; an empty set if the volumes that it needs are on
        several; None if it has none yet."""
        if (port_host := self.port_host(task)) is not None:
            return frozenset([port_host.id])
        if (group := self.group_of(task)) is None:
            return None
        if nodes := frozenset(volume.node_id for volume in self._needed(Slot(task.service_id, task.slot))):
            return nodes if len(nodes) == 1 else frozenset()
        home = self._home(group)
        return frozenset([home]) if home else None

    def _needed(self, slot: Slot) -> tuple[Volume, ...]:
        """The volumes without which a slot cannot run. Those that are merely behind the same proxy are not."""
        return self._groups.without_proxies.of_slot(slot).volumes

    def _home(self, group: Group) -> str:
        """A proxy can join volumes that are on several nodes. Its own count first then."""
        proxies = (slot for slot in group.slots if is_proxy(group.services[slot.service_id]))
        volumes = [volume for slot in proxies for volume in self._needed(slot)] or group.volumes
        counts = Counter(volume.node_id for volume in volumes)
        if counts:
            return max(sorted(counts), key=counts.__getitem__)
        port_host = port_host_of(group, self._find_node)
        return self._chosen.get(group.slots[0], "") if port_host is None else port_host.id

    def proxy_nodes(self, group: Group, cluster: ClusterLoad) -> set[str]:
        """The nodes on which the group's proxies run, or else the services behind them."""
        linked = [service for service in group.services.values() if service.id in self._groups.proxied]
        of_proxies = {node for service in filter(is_proxy, linked) for node in cluster.of_service(service.id)}
        return of_proxies or {node for service in linked for node in cluster.of_service(service.id)}

    def elsewhere(self, task: Task, node_id: str, cluster: ClusterLoad) -> Iterator[Task]:
        """If ``node_id`` is the node of the task's group, and that has a proxy: its tasks that run on other nodes,
        and that no data keeps there. They were placed before the group formed."""
        group = self.group_of(task)
        linked = group.services.keys() & self._groups.proxied.keys() if group is not None else set()
        if group is None or not linked or self._home(group) != node_id:
            return
        for other_id in sorted({node for each in linked for node in cluster.of_service(each)} - {node_id}):
            for other in cluster.tasks_on(other_id):
                slot = Slot(other.service_id, other.slot)
                is_live = other.is_wanted and not other.status.state.ended
                if other.service_id in linked and is_live and slot != (task.service_id, task.slot):
                    yield from () if self._needed(slot) else (other,)

    def choose(
        self, task: Task, group: Group, filters: Callable[[], GroupFilters], loads: Iterable[NodeLoad]
    ) -> str:
        """Gives the group the first of ``loads`` that can run all of it. Returns why there is none, or else
        nothing."""
        key = group.slots[0]
        if key not in self._errors:
            self._errors[key] = why_incomplete(group) or self._choose(task, group, filters(), loads)
        return self._errors[key]

    def _choose(self, task: Task, group: Group, filters: GroupFilters, loads: Iterable[NodeLoad]) -> str:
        ruled_out = dict.fromkeys(filters.in_order, 0)
        for load in loads:
            if (failed := filters.failed(load)) is None:
                self._chosen[group.slots[0]] = load.id
                return ""
            ruled_out[failed] += 1
        return why_no_node(task, group, filters, ruled_out)

    def reason(self, task: Task, find: Callable[[str], Node | None]) -> str:
        """Says where the group is that a task without data of its own has to join; else empty."""
        group = self.group_of(task)
        if group is None or not group.volumes:
            return ""
        first_on = {volume.node_id: volume for volume in reversed(group.volumes)}
        places = []
        for node_id, volume in sorted(first_on.items()):
            node, removed = find(node_id), volume.removed_node
            hostname = node.description.hostname if node else removed.hostname if removed else ""
            state = why_closed(node)
            places.append(
                f"{volume.spec.name} is on {hostname or node_id}{f', which is {state}' if state else ''}"
            )
        return f"{_sharing(task, group)}, and volume {' while '.join(places)}"


def why_incomplete(group: Group) -> str:
    """Says which services the group waits for; empty if it has all."""
    if not (awaited := _awaited(group)):
        return ""
    return f"it shares a volume with {abridged(awaited)}, which 'pyswarm compose up' has yet to deploy"


def why_no_node(task: Task, group: Group, filters: GroupFilters, ruled_out: dict[Filter, int]) -> str:
    """Docker's words for a group, the most frequent cause first."""
    causes = sorted((f for f, nodes in ruled_out.items() if nodes), key=lambda f: -ruled_out[f])
    texts = (_explained(task, filters, condition, ruled_out[condition]) for condition in causes)
    return f"no suitable node ({'; '.join([_sharing(task, group), *texts])})"


def _explained(task: Task, filters: GroupFilters, condition: Filter, nodes: int) -> str:
    """Why that many nodes were ruled out, and for which service."""
    owner = filters.owner(condition)
    return condition.explain(nodes) + (f" for {name_for(task, owner)}" if owner is not None else "")


def _awaited(group: Group) -> list[str]:
    specs = [service.spec for service in group.services.values()]
    return sorted({name for spec in specs for name in spec.pyswarm.placed_with} - {spec.name for spec in specs})


def _sharing(task: Task, group: Group) -> str:
    names = sorted({name_for(task, service) for service in group.services.values()})
    what = "a network" if any(owner_name(service.spec) for service in group.services.values()) else "volumes"
    what = "a proxy" if any(map(is_proxy, group.services.values())) else what
    return f"the tasks of {abridged(names)} share {what} and need one node"


def name_for(task: Task, service: Service) -> str:
    """A service's name for those who may see the task, and perhaps no other stack."""
    is_own = service.spec.labels.get(STACK_LABEL) == task.service_labels.get(STACK_LABEL)
    return service.spec.name if is_own else "another stack"
