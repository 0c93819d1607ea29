"""Caches the eligible nodes for a task's requirements, best first, between scheduling decisions.

Looking at every node for every task costs tasks times nodes. A ``NodeOrder`` looks at every node once. Tasks that
are added afterwards can only move a node back in the order or make it too full, and that is checked when the node
comes first. Any other change of a node (a task ended, a label changed) is noted in ``ClusterLoad.touched``, and
each order looks at those nodes again before it is next used. So the work per task is a few operations on a
priority queue (``Ladder``), whatever the number of nodes.
"""

from collections import OrderedDict
from collections.abc import Container, Mapping

from pyswarm.common.types.cluster import Policy
from pyswarm.manager.tasks.scheduler.filters import Filter, NodeFilters
from pyswarm.manager.tasks.scheduler.ladder import Height, Ladder
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad, NodeLoad
from pyswarm.manager.tasks.scheduler.requirements import TaskRequirements

#: How many ``NodeOrder`` objects are cached. Each holds an entry for each node.
MAX_ORDERS = 128


class NodeOrder:
    """A ranking of the nodes that can run tasks with the given requirements, the least loaded first, kept up to
    date as the cluster changes.

    It also records which filter ruled out each other node.
    """

    def __init__(self, requirements: TaskRequirements, cluster: ClusterLoad, filters: NodeFilters) -> None:
        self.filters = filters
        self._requirements = requirements
        self._cluster = cluster
        #: An entry is valid only while ``_heights`` has the same height for its node.
        self._ladder = Ladder()
        self._heights: dict[str, Height] = {}
        self._caught_up_to = 0
        self._ruled_out: dict[str, Filter] = {}
        self._counts: dict[Filter, int] = {}
        self._rebuild()

    @property
    def fit(self) -> int:
        """The number of nodes that passed the filters when they were last checked."""
        return len(self._heights)

    @property
    def ruled_out(self) -> Mapping[Filter, int]:
        """How many nodes each filter ruled out."""
        return self._counts

    def take(self, skip: Container[str] = ()) -> NodeLoad | None:
        """Returns the least loaded suitable node whose ID is not in ``skip``, or None if there is none.

        The caller must count the task on that node before the next call.
        """
        self._catch_up()
        ladder, filed = self._ladder, self._heights
        aside: list[tuple[Height, str]] = []
        found: NodeLoad | None = None
        while (entry := ladder.first()) is not None:
            height, node_id = entry
            if filed.get(node_id) != height:
                ladder.remove_first()
                continue
            load = self._cluster.loads[node_id]
            present = self._height(load)
            if present != height:
                ladder.remove_first()
                self._enter(node_id, present)
                continue
            failed = self.filters.overloaded(load)
            if failed is not None:
                ladder.remove_first()
                self._rule_out(node_id, failed)
                continue
            if node_id not in skip:
                found = load
                break
            ladder.remove_first()
            aside.append(entry)
        for entry in aside:
            ladder.add(*entry)
        return found

    def _height(self, load: NodeLoad) -> Height:
        return load.rank(self._requirements.service_id)[:-1]

    def _enter(self, node_id: str, height: Height) -> None:
        """Enters the node into the ranking with the sort key ``height`` (its numbers of the service's tasks and of
        all tasks). Its entries with another key become invalid.
        """
        self._heights[node_id] = height
        self._ladder.add(height, node_id)

    def _catch_up(self) -> None:
        """Filters and ranks again the nodes that have changed since the last call, or all nodes if too many have
        changed.
        """
        touched = self._cluster.touched
        if touched.end == self._caught_up_to:
            return
        node_ids = touched.since(self._caught_up_to)
        if node_ids is None or len(node_ids) + len(self._ladder) > 2 * len(self._cluster.loads) + 64:
            self._rebuild()
            return
        self._caught_up_to = touched.end
        for node_id in set(node_ids):
            self._evaluate(node_id)

    def _rebuild(self) -> None:
        self._caught_up_to = self._cluster.touched.end
        self._ladder, self._heights, self._ruled_out = Ladder(), {}, {}
        self._counts = dict.fromkeys(self.filters.in_order, 0)
        # Sorted by id, each node is only appended to its step.
        for node_id in sorted(self._cluster.loads):
            load = self._cluster.loads[node_id]
            failed = self.filters.failed(load)
            if failed is not None:
                self._ruled_out[node_id] = failed
                self._counts[failed] += 1
                continue
            self._enter(node_id, self._height(load))

    def _evaluate(self, node_id: str) -> None:
        self._heights.pop(node_id, None)
        before = self._ruled_out.pop(node_id, None)
        if before is not None:
            self._counts[before] -= 1
        load = self._cluster.loads.get(node_id)
        if load is None:
            return
        failed = self.filters.failed(load)
        if failed is not None:
            self._rule_out(node_id, failed)
            return
        self._enter(node_id, self._height(load))

    def _rule_out(self, node_id: str, failed: Filter) -> None:
        self._heights.pop(node_id, None)
        self._ruled_out[node_id] = failed
        self._counts[failed] += 1


class NodeIndex:
    """A cache of node rankings (``NodeOrder``) for the most recently used task requirements."""

    def __init__(self, cluster: ClusterLoad, policy: Policy) -> None:
        self._cluster = cluster
        self._policy = policy
        self._orders: OrderedDict[TaskRequirements, NodeOrder] = OrderedDict()

    def __len__(self) -> int:
        return len(self._orders)

    def order(self, requirements: TaskRequirements) -> NodeOrder:
        """Returns the ranking of the nodes that meet ``requirements``, and builds it if it is not cached."""
        found = self._orders.get(requirements)
        if found is None:
            found = self._orders[requirements] = NodeOrder(
                requirements, self._cluster, NodeFilters(requirements, self._policy)
            )
            if len(self._orders) > MAX_ORDERS:
                self._orders.popitem(last=False)
        else:
            self._orders.move_to_end(requirements)
        return found
