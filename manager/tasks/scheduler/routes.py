"""Tells whether a node would reject a task because a route of its host overlaps the task's network. Pure.

An agent checks its host's routes only when it sets a network up. So a node that has a network already takes
further tasks on that network, whatever routes it has gained since.
"""

from collections import Counter
from collections.abc import Iterable
from ipaddress import IPv4Interface

from pyswarm.common.types import Node, Task, TaskState
from pyswarm.common.types.network import network_of
from pyswarm.common.types.node import overlapping_route

_WITH_CONTAINER = (TaskState.READY, TaskState.STARTING, TaskState.RUNNING)


class SwarmRoutes:
    """The destinations of the routes of all nodes. It remembers which subnets they overlap."""

    def __init__(self, nodes: Iterable[Node] = ()) -> None:
        self._destinations = Counter(route.subnet for node in nodes for route in node.description.routes)
        self._answers: dict[str, bool] = {}

    def observe_node(self, old: Node | None, new: Node | None) -> None:
        """Records that a node was added (``old`` is None), changed, or removed (``new`` is None)."""
        before = old.description.routes if old is not None else ()
        after = new.description.routes if new is not None else ()
        if before == after:
            return
        self._answers.clear()
        self._destinations.update(route.subnet for route in after)
        for route in before:
            self._destinations[route.subnet] -= 1
            if not self._destinations[route.subnet]:
                del self._destinations[route.subnet]

    def overlap(self, subnet: str) -> bool:
        """Returns whether a route of any node overlaps the subnet. Returns False for an empty string."""
        if subnet and subnet not in self._answers:
            self._answers[subnet] = any(map(network_of(subnet).overlaps, map(network_of, self._destinations)))
        return self._answers.get(subnet, False)


def keeps_network_up(tasks: Iterable[Task], network_id: str) -> bool:
    """Returns whether one of a node's ``tasks`` has a container on the network, which keeps it set up."""
    with_container = (task for task in tasks if task.status.state in _WITH_CONTAINER)
    return any(attached.network_id == network_id for task in with_container for attached in task.networks)


def may_still_have_networks(tasks: Iterable[Task], restart: Task) -> bool:
    """Returns whether the newest of a node's ``tasks`` in the slot of ``restart`` has run and ended by itself. An
    agent keeps an unused network for some seconds, so the node may still have that task's networks.
    """
    of_slot = (task for task in tasks if (task.service_id, task.slot) == (restart.service_id, restart.slot))
    last = max(of_slot, key=lambda task: task.created_at, default=None)
    return last is not None and last.status.state in (TaskState.FAILED, TaskState.COMPLETE)


def waits_for_route(task: Task, node: Node | None) -> bool:
    """Returns whether the scheduler has refused a task that was created for the node, and one of the task's
    networks overlaps a route of that node.
    """
    if node is None or task.is_placed or not task.status.err:
        return False
    subnets = (IPv4Interface(attached.addr).network for attached in task.networks)
    return any(overlapping_route(subnet, node.description.routes) for subnet in subnets)
