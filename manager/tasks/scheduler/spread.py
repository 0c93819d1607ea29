"""Spreads tasks over the values of labels, in the order of a service's placement preferences. The nodes are
arranged in a tree for that.

- Each level of the tree is one preference, and its branches are the values of that label. A node without the label
  is in the branch of the empty value.
- Every task goes down the branches that have the fewest of the service's tasks, which evens them out at each
  level.
- A branch without a suitable node drops out.
- Among branches with equally many tasks, the branch with the best node is taken.
"""

import heapq
from collections.abc import Callable, Iterable, Sequence

from pyswarm.common.types import Placement
from pyswarm.manager.tasks.scheduler.nodes import NodeLoad, Rank

_NODE, _ENGINE = "node.labels.", "engine.labels."
#: How often tasks failed on a node that is to be avoided, else 0; then the node's rank.
SpreadRank = tuple[int, Rank]


def levels_of(placement: Placement) -> tuple[str, ...]:
    """Returns the node and engine labels over whose values the placement preferences spread tasks, in order."""
    named = (preference.spread.spread_descriptor for preference in placement.preferences if preference.spread)
    return tuple(name for name in named if name.lower().startswith((_NODE, _ENGINE)))


def value_of(load: NodeLoad, level: str) -> str:
    """Returns the node's value of a label such as ``node.labels.zone``, or an empty string if it lacks the
    label.
    """
    if level.lower().startswith(_NODE):
        return load.node.spec.labels.get(level[len(_NODE) :], "")
    return load.node.description.engine.labels.get(level[len(_ENGINE) :], "")


class SpreadTree:
    """A tree of all nodes by their label values, which picks nodes so that a service's tasks are spread evenly.

    It serves one batch of tasks that are placed one after the other.
    """

    def __init__(
        self,
        levels: Sequence[str],
        loads: Iterable[NodeLoad],
        fits: Callable[[NodeLoad], bool],
        order: Callable[[NodeLoad], SpreadRank],
        service_id: str,
    ) -> None:
        self._still_fits = fits
        self._order = order
        self._root = _Branch()
        #: The branch of the node that was taken last, and the path to that branch, from the bottom up.
        self._changed: list[_Branch] = []
        self._path: list[tuple[_Branch, str, _Branch]] = []
        for load in loads:
            self._root.add(load, [value_of(load, level) for level in levels], load.by_service.get(service_id, 0))
        self._prepare(self._root)

    def take(self) -> NodeLoad | None:
        """Returns the node for the next task, or None if no node is suitable.

        The caller must count the task on that node before the next call.
        """
        self._settle()
        return self._take(self._root)

    def _settle(self) -> None:
        """Updates the sort key of the node that got the last task, and the task counts and sort keys of the
        branches above that node in the tree of label values.
        """
        for leaf in self._changed:
            load = leaf.leaves[0][1]
            heapq.heapreplace(leaf.leaves, (self._order(load), load))
        for branch, value, child in self._path:
            child.tasks += 1
            self._offer(branch, value, child)
        self._changed, self._path = [], []

    def _prepare(self, branch: "_Branch") -> None:
        for value, child in branch.children.items():
            self._prepare(child)
            self._offer(branch, value, child)
        branch.leaves = [(self._order(load), load) for load in branch.loads if self._still_fits(load)]
        heapq.heapify(branch.leaves)

    def _take(self, branch: "_Branch") -> NodeLoad | None:
        if not branch.children:
            if self._best(branch) is None:
                return None
            self._changed.append(branch)
            return branch.leaves[0][1]
        while branch.open:
            _, _, value = heapq.heappop(branch.open)
            child = branch.children[value]
            found = self._take(child)
            if found is not None:
                self._path.append((branch, value, child))
                return found
        return None

    def _offer(self, branch: "_Branch", value: str, child: "_Branch") -> None:
        """Adds ``child``, the subtree of the nodes with the label value ``value``, to the heap from which
        ``branch`` picks a subtree for the next task, if the child still has a suitable node.
        """
        best = self._best(child)
        if best is not None:
            heapq.heappush(branch.open, (child.tasks, best, value))

    def _best(self, branch: "_Branch") -> SpreadRank | None:
        """Returns the sort key (recent failures, then numbers of tasks) of the node that this subtree would pick
        for the next task, or None if it has no suitable node.
        """
        if branch.children:
            return branch.open[0][1] if branch.open else None
        while branch.leaves and not self._still_fits(branch.leaves[0][1]):
            heapq.heappop(branch.leaves)
        return branch.leaves[0][0] if branch.leaves else None


class _Branch:
    """One branch of a ``SpreadTree``: the nodes that share the label values on the path to it.

    ``tasks`` counts the service's tasks on all nodes of the branch, suitable or not. ``open`` is a heap of the
    children that can take a task, and ``leaves`` is such a heap of the branch's own nodes.
    """

    def __init__(self) -> None:
        self.tasks = 0
        self.children: dict[str, _Branch] = {}
        self.open: list[tuple[int, SpreadRank, str]] = []
        self.loads: list[NodeLoad] = []
        self.leaves: list[tuple[SpreadRank, NodeLoad]] = []

    def add(self, load: NodeLoad, values: Sequence[str], tasks: int) -> None:
        """Adds a node to the subtree at the path ``values``, the node's label values, and adds its number of the
        service's ``tasks`` to each branch on that path.
        """
        self.tasks += tasks
        if not values:
            self.loads.append(load)
            return
        self.children.setdefault(values[0], _Branch()).add(load, values[1:], tasks)
