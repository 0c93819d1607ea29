"""Decides which nodes can run all the tasks of a group. Pure.

A group is a set of slots (replicas of services) that must be on one node, for example because they share a volume
(``manager.resources.volume_records.groups``).
"""

from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import ExitStack

from msgspec.structs import replace

from pyswarm.common.nodes.engine_support import ignores_memory_limit
from pyswarm.common.services.service_versions import is_canary, versions_of
from pyswarm.common.types import Node, Service, Task
from pyswarm.common.types.cluster import Policy
from pyswarm.manager.resources.volume_records.groups import Group, next_task, slot_count
from pyswarm.manager.tasks.scheduler.filters import DiskFilter, EngineFilter, Filter, NodeFilters, ReadyFilter
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad, NodeLoad
from pyswarm.manager.tasks.scheduler.requirements import TaskRequirements


class GroupFilters:
    """Checks whether a node can run all tasks of a group.

    It applies each service's own filters, and then filters for the resources that the tasks need together. A slot
    that was scaled away needs no resources, but its constraints count, because it may come back.
    """

    def __init__(
        self,
        group: Group,
        cluster: ClusterLoad,
        policy: Policy,
        requirements_of: Callable[[Task], TaskRequirements],
    ) -> None:
        self._cluster = cluster
        self._slots = frozenset(group.slots)
        wanted = [(task, requirements_of(task)) for task in wanted_tasks(group)]
        # The requirements of each version that a service runs in the group.
        running = defaultdict[str, dict[bool, TaskRequirements]](dict)
        for task, requirements in wanted:
            running[task.service_id][is_canary(group.services[task.service_id], task.slot)] = requirements
        self._owners: dict[Filter, Service] = {}
        for service in sorted(group.services.values(), key=lambda service: service.spec.name):
            number = next((slot.number for slot in group.slots if slot.service_id == service.id), 1)
            versions = list(running[service.id].values()) or [
                replace(requirements_of(_next_task(service, number)), host_ports=(), max_replicas=0)
            ]
            for requirements in versions:
                own = replace(requirements, nano_cpus=0, memory_bytes=0, generic=(), new_volumes=())
                self._owners |= dict.fromkeys(NodeFilters(own, policy).in_order, service)
        jobs = [needs for task, needs in wanted if _runs_first(group.services[task.service_id])]
        lasting = [needs for task, needs in wanted if not _runs_first(group.services[task.service_id])]
        self.in_order = (*self._owners, *NodeFilters(_total(lasting, jobs), policy).in_order)

    def failed(self, load: NodeLoad) -> Filter | None:
        """Returns the first filter that rules the node out for the group, or None if the node passes.

        The group's own tasks on the node do not count as load.
        """
        own = (t for t in self._cluster.tasks_on(load.id) if t.node_id and (t.service_id, t.slot) in self._slots)
        with ExitStack() as stack:
            for task in own:
                stack.enter_context(self._cluster.without(task))
            return next((condition for condition in self.in_order if not condition.check(load)), None)

    def owner(self, condition: Filter) -> Service | None:
        """Returns the service whose requirements a filter checks. Returns None if the filter is for all services
        that must share the node, such as the filter for their total resources or for the node's readiness.
        """
        return (
            None if isinstance(condition, ReadyFilter | DiskFilter | EngineFilter) else self._owners.get(condition)
        )


def wanted_tasks(group: Group) -> list[Task]:
    """Returns a stand-in for the task that each slot of a group would get on a new node, leaving out slots that
    were scaled away.
    """
    slots = ((group.services[service_id], number) for service_id, number in group.slots)
    return [_next_task(service, number) for service, number in slots if number <= slot_count(service)]


def _next_task(service: Service, number: int) -> Task:
    return next_task(service, number, version=versions_of(service).for_slot(number))


def ignores_memory_limits(group: Group, node: Node) -> bool:
    """Returns whether the memory limit of one of the group's services would not be in force on the node. Whatever
    chooses a node for a group takes such a node last.
    """
    specs = (service.spec.task_template for service in group.services.values())
    return any(ignores_memory_limit(spec, node.description) for spec in specs)


def _runs_first(service: Service) -> bool:
    """Returns whether the service is a job without a schedule, which is assumed to finish before the services that
    must share its node start.

    A scheduled job runs beside the other services, so it needs resources of its own.
    """
    return service.spec.mode.is_job and service.schedule is None


def _total(lasting: list[TaskRequirements], jobs: list[TaskRequirements]) -> TaskRequirements:
    """Returns the resources and new volumes that the tasks of a group need together on their node.

    The reservations of the ``lasting`` tasks are summed. Each of the ``jobs``, which run once, only has to fit by
    itself, because other tasks often wait for its end, and then take its resources.
    """

    def most(amount: Callable[[TaskRequirements], int]) -> int:
        return max([sum(map(amount, lasting)), *map(amount, jobs)])

    generic = sum((Counter(dict(needs.generic)) for needs in lasting), Counter[str]())
    for needs in jobs:
        generic |= Counter(dict(needs.generic))
    volumes = {volume.name: volume for needs in (*lasting, *jobs) for volume in needs.new_volumes}
    return TaskRequirements(
        nano_cpus=most(lambda needs: needs.nano_cpus),
        memory_bytes=most(lambda needs: needs.memory_bytes),
        generic=tuple(sorted(generic.items())),
        new_volumes=tuple(volumes.values()),
    )
