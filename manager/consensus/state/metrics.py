"""Metrics of the store, counted whenever Prometheus asks for them."""

from collections import Counter
from collections.abc import Iterable

from prometheus_client import CollectorRegistry
from prometheus_client.core import GaugeMetricFamily

from pyswarm.common.runtime.metric_labels import PublicLabel
from pyswarm.common.runtime.metrics import ContainedCollector
from pyswarm.common.types import TaskState
from pyswarm.manager.consensus.state.store import Store


class StoreMetrics(ContainedCollector):
    """A Prometheus collector for the number of objects of some kinds, such as nodes and services, the number of
    tasks by state, the applied log index, and the timeline's size.

    Prometheus may ask on another thread, so the tasks are copied before they are counted.
    """

    def __init__(self, store: Store, collectors: CollectorRegistry) -> None:
        self._store = store
        collectors.register(self)

    def compute(self) -> Iterable[GaugeMetricFamily]:
        """Yields the store's metrics, counted from its current state."""
        view = self._store.view
        objects = GaugeMetricFamily("pyswarm_store_objects", "Objects in the store", labels=[PublicLabel("kind")])
        for table in (
            view.nodes,
            view.services,
            view.tasks,
            view.networks,
            view.deployments,
            view.deployment_files,
        ):
            objects.add_metric([table.kind], len(table))
        yield objects
        yield GaugeMetricFamily("pyswarm_store_index", "Index of the last log entry applied", value=view.index)
        size_bytes = self._store.timeline.size_bytes
        yield GaugeMetricFamily("pyswarm_store_timeline_bytes", "Size of the timeline's entries", value=size_bytes)
        states: Counter[str] = Counter(task.status.state.value for task in tuple(view.tasks.values()))
        tasks = GaugeMetricFamily("pyswarm_tasks", "Tasks by observed state", labels=[PublicLabel("state")])
        for state in TaskState:
            tasks.add_metric([state.value], states[state.value])
        yield tasks
