"""Chooses nodes, one after another, for a batch of tasks that share a service and a spec."""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence

from pyswarm.manager.tasks.scheduler.filters import Filter, NodeFilters, explain
from pyswarm.manager.tasks.scheduler.index import NodeIndex
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad, NodeLoad
from pyswarm.manager.tasks.scheduler.requirements import TaskRequirements
from pyswarm.manager.tasks.scheduler.spread import SpreadRank, SpreadTree


class Chooser(ABC):
    """The base class of the strategies that pick a node for each task in a batch of equal tasks.

    ``avoided`` maps the IDs of the nodes to use last to how often tasks failed there. Among these nodes, fewer
    failures come first.
    """

    def __init__(self, requirements: TaskRequirements, cluster: ClusterLoad, avoided: Mapping[str, int]) -> None:
        self.requirements = requirements
        self.cluster = cluster
        self.avoided = avoided

    @abstractmethod
    def take(self) -> NodeLoad | None:
        """Returns the node for the next task, or None if no node fits.

        The caller must count the task on that node before the next call.
        """

    @property
    @abstractmethod
    def fit(self) -> int:
        """The number of nodes that met all placement conditions, such as constraints and resources, for the last
        task.
        """

    @property
    @abstractmethod
    def ruled_out(self) -> Mapping[Filter, int]:
        """How many nodes each filter (a placement condition, such as constraints or resources) ruled out for the
        last task.
        """

    def explain(self) -> str:
        """Returns the ``no suitable node`` message that says why the last task got no node."""
        return explain(self.ruled_out)


class IndexChooser(Chooser):
    """Picks the least loaded suitable node for each task, from the rankings that ``NodeIndex`` caches.

    While a service has tasks on few nodes, it uses the ranking that all services with the same requirements share,
    because the best node without a task of the service is the best of all. The service gets a ranking of its own
    when no such node is left, or when its nodes and the batch's ``tasks`` together number more than ``FEW``.
    """

    #: The shared order is used while at most this many nodes with the service's tasks have to be skipped.
    FEW = 64

    def __init__(
        self,
        requirements: TaskRequirements,
        cluster: ClusterLoad,
        avoided: Mapping[str, int],
        index: NodeIndex,
        tasks: int,
    ) -> None:
        super().__init__(requirements, cluster, avoided)
        self._index = index
        few = not requirements.service_id or len(cluster.of_service(requirements.service_id)) + tasks <= self.FEW
        self._shared = index.order(requirements.of_no_service()) if few else None
        self._order = self._shared if self._shared is not None else index.order(requirements)

    def take(self) -> NodeLoad | None:
        return self._best_without_own_tasks() or self._best() or self._avoided()

    def _best_without_own_tasks(self) -> NodeLoad | None:
        """Returns the least loaded suitable node that has no task of the service, and on which its tasks do not
        keep failing.

        It is taken from the ranking that services with equal requirements share. Returns None if there is no such
        node, or if the shared ranking is not in use.
        """
        if self._shared is None:
            return None
        own = self.cluster.of_service(self.requirements.service_id)
        self._order = self._shared
        return self._shared.take({*own, *self.avoided} if self.avoided else own)

    def _best(self) -> NodeLoad | None:
        """Returns the suitable node with the fewest tasks of the service, and then the fewest tasks in all, or
        None if there is none. Nodes on which the service's tasks keep failing are skipped.
        """
        self._order = self._index.order(self.requirements)
        return self._order.take(self.avoided)

    def _avoided(self) -> NodeLoad | None:
        """Returns the suitable node with the fewest failures among the nodes on which the service's tasks keep
        failing, or None if none of them is suitable.
        """
        loads = (self.cluster.loads[node_id] for node_id in self.avoided if node_id in self.cluster.loads)
        fit = [load for load in loads if self._order.filters.failed(load) is None]
        return min(fit, key=self._rank_by_failures, default=None)

    def _rank_by_failures(self, load: NodeLoad) -> SpreadRank:
        return self.avoided[load.id], load.rank(self.requirements.service_id)

    @property
    def fit(self) -> int:
        return self._order.fit

    @property
    def ruled_out(self) -> Mapping[Filter, int]:
        return self._order.ruled_out


class SpreadChooser(Chooser):
    """Picks nodes so that a service's tasks are spread evenly over the labels of its placement preferences.

    It ranks all nodes once for the whole batch of tasks.
    """

    def __init__(
        self,
        requirements: TaskRequirements,
        cluster: ClusterLoad,
        avoided: Mapping[str, int],
        filters: NodeFilters,
        levels: Sequence[str],
    ) -> None:
        super().__init__(requirements, cluster, avoided)
        self._filters = filters
        self._ruled_out: dict[str, Filter] = {}
        self._tree = SpreadTree(levels, cluster.loads.values(), self._fits, self._rank, requirements.service_id)

    def take(self) -> NodeLoad | None:
        return self._tree.take()

    def _fits(self, load: NodeLoad) -> bool:
        failed = self._filters.failed(load)
        if failed is not None:
            self._ruled_out[load.id] = failed
        return failed is None

    def _rank(self, load: NodeLoad) -> SpreadRank:
        return self.avoided.get(load.id, 0), load.rank(self.requirements.service_id)

    @property
    def fit(self) -> int:
        return len(self.cluster.loads) - len(self._ruled_out)

    @property
    def ruled_out(self) -> Mapping[Filter, int]:
        counts = dict.fromkeys(self._filters.in_order, 0)
        for failed in self._ruled_out.values():
            counts[failed] += 1
        return counts
