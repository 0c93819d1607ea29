"""Finds the memory limits that are not in force, because their tasks' hosts lack the memory cgroup. Pure."""

from pyswarm.common.nodes.engine_support import lacks_memory_cgroup, needs_of
from pyswarm.common.types.status import IgnoredLimits
from pyswarm.manager.consensus.state import View


def ignored_limits(view: View) -> IgnoredLimits | None:
    """Returns the services that have a task whose memory limit its host ignores, with those hosts. Returns None if
    all limits are in force.
    """
    services, nodes = set(), set()
    for node in view.nodes.values():
        if not lacks_memory_cgroup(node.description):
            continue
        for task in view.tasks.by_node(node.id):
            is_there = task.is_placed and task.is_wanted and not task.status.state.ended
            if is_there and needs_of(task.spec).uses_memory_cgroup:
                services.add(task.service_name or task.name)
                nodes.add(node.display_name)
    return IgnoredLimits(services=tuple(sorted(services)), nodes=tuple(sorted(nodes))) if services else None
