"""Counts the nodes, managers, services and tasks for the status, so that the counts agree with its verdict. Pure.

A count is below its total only for what is a problem, or becomes one if it lasts. What is absent on purpose is not
in the total, and is named by its condition instead.
"""

from collections.abc import Iterable, Sequence, Set

from pyswarm.common.types import Node, NodeState
from pyswarm.common.types.status import Condition, ManagerCount, NodeCount, ServiceCount, Summary, TaskCount
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.services import ServiceHealth


def node_counts(
    view: View, outage_ids: Set[str], retired_ids: Set[str], unreachable_ids: Set[str]
) -> tuple[NodeCount, ManagerCount]:
    """Returns the counts of nodes and managers. The sets have the IDs of the nodes that have an outage, of those
    that are down on purpose, and of the managers that cannot be reached.
    """
    ready = sum(n.status.state is NodeState.READY and n.id not in outage_ids for n in view.nodes.values())
    managers = view.nodes.managers()
    reachable = sum(node.id not in unreachable_ids and not node.status.is_away for node in managers)
    return NodeCount(ready, len(view.nodes) - len(retired_ids)), ManagerCount(reachable, len(managers))


def summary_of(
    nodes: tuple[NodeCount, ManagerCount], services: Sequence[ServiceHealth], broken: Set[str]
) -> Summary:
    """Returns all counts. ``broken`` has the names of the services that have an error or were not examined."""
    names = {health.service.spec.name for health in services} | broken
    return Summary(*nodes, ServiceCount(len(names - broken), len(names)), task_count(services))


def task_count(services: Iterable[ServiceHealth]) -> TaskCount:
    """Returns how many tasks of these services run, and how many should."""
    running = desired = 0
    for health in services:
        if not health.service.spec.mode.is_job:
            needed = max(health.counts.desired_tasks - health.shortfall.resting, 0)
            # During an update a service may have more tasks than it needs, which must not hide what another lacks.
            running += min(health.counts.running_tasks, needed)
            desired += needed
    return TaskCount(running, desired)


def conditions_of(
    services: Iterable[ServiceHealth], broken: Set[str], drained: Iterable[Node]
) -> dict[str, tuple[str, ...]]:
    """Returns the names of the services without an error, and of the ``drained`` nodes, by their condition."""
    found: dict[Condition, list[str]] = {condition: [] for condition in Condition}
    for health in services:
        if health.shortfall.condition is not None and health.service.spec.name not in broken:
            found[health.shortfall.condition].append(health.service.spec.name)
    found[Condition.DRAINED_AND_OFF] = [node.display_name for node in drained]
    return {condition.value: tuple(sorted(names)) for condition, names in found.items() if names}
