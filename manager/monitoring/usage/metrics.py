"""The Prometheus metrics of services and nodes, computed whenever they are asked for.

There is no label for a task or a replica number, so the number of series does not grow with replicas or restarts.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime

from prometheus_client import CollectorRegistry, Metric
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.runtime.failures import Containment
from pyswarm.common.runtime.metrics import ContainedCollector
from pyswarm.common.types import Node, NodeState, Service, Task, TaskState
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.consensus.state.statuses import is_on_live_node, status_of
from pyswarm.manager.monitoring.status.shortfall import shortfall_of
from pyswarm.manager.monitoring.usage.loop import UsageLoop
from pyswarm.manager.resources.volume_records.stranded import is_needed, stranded_volumes
from pyswarm.manager.tasks.dispatcher.liveness import is_down_on_purpose
from pyswarm.manager.tasks.image_checks.metrics import newer_image_metrics
from pyswarm.manager.volume_data.drills.metrics import drill_metrics

_SERVICE_HELP = {
    "pyswarm_service_replicas_desired": "Tasks that should run",
    "pyswarm_service_replicas_running": "Tasks that are starting or running, healthy or not",
    "pyswarm_service_replicas_healthy": "Tasks that run and are healthy, as 'service ls' counts them",
    "pyswarm_service_replicas_excused": "Tasks that are not healthy for a reason that the status accepts",
    "pyswarm_service_restarts_total": "Tasks that the restart policy has created in place of ended ones",
    "pyswarm_service_job_last_success": "1 if the job's latest run is complete, 0 if it has failed so far",
    "pyswarm_service_cpu_seconds_total": "Processor time of the service's containers",
    "pyswarm_service_memory_bytes": "Memory of the service's containers, without inactive cached files",
}
_NODE_HELP = {
    "pyswarm_node_up": "1 if the node is ready",
    "pyswarm_node_down_on_purpose": "1 if a worker is down after a drain or leave, and no task needs its data",
    "pyswarm_node_cpu_capacity_cores": "Processors of the host",
    "pyswarm_node_cpu_reserved_cores": "Processors that the node's tasks reserve",
    "pyswarm_node_cpu_seconds_total": "Processor time of the whole host",
    "pyswarm_node_memory_capacity_bytes": "Memory of the host",
    "pyswarm_node_memory_reserved_bytes": "Memory that the node's tasks reserve",
    "pyswarm_node_memory_used_bytes": "Memory of the host that is not available",
    "pyswarm_node_disk_size_bytes": "Size of the fullest of the engine's and pyswarm's file systems",
    "pyswarm_node_disk_used_bytes": "Used space of the fullest of the engine's and pyswarm's file systems",
}
_STARTED = (TaskState.STARTING, TaskState.RUNNING)
_FAILED = (TaskState.FAILED, TaskState.REJECTED)

#: The name of a metric and its value; None if there is none.
_Values = Iterator[tuple[str, float | None]]


class UsageMetrics(ContainedCollector):
    """A Prometheus collector for the metrics of services, nodes, the projects' drills and newer images.

    Only the leader reports the metrics, because only the leader has the nodes' samples, and so that a sum over all
    managers counts everything once.
    """

    def __init__(
        self, store: Store, raft: RaftLeadership, usage: UsageLoop, collectors: CollectorRegistry
    ) -> None:
        self._store = store
        self._raft = raft
        self._usage = usage
        collectors.register(self)

    def compute(self) -> Iterable[Metric]:
        """Returns the metrics for a scrape, or nothing if this manager does not lead."""
        if not self._raft.is_leader:
            return ()
        view = self._store.view
        return (
            *service_metrics(view, self._usage),
            *node_metrics(view, self._usage),
            *drill_metrics(view),
            *newer_image_metrics(view),
        )


def service_metrics(view: View, usage: UsageLoop) -> Sequence[Metric]:
    """Returns the Prometheus metrics of the services in ``view``."""
    families = _families(_SERVICE_HELP, ("service", "stack"))
    updates = GaugeMetricFamily(
        "pyswarm_service_update_state",
        "1 for the state of the latest update",
        labels=("service", "stack", "state"),
    )
    now = usage.now()
    for service in view.services.values():
        labels = (service.spec.name, service.spec.labels.get(STACK_LABEL, ""))
        with Containment("metrics.services", FailedObject("service", service.id)):
            for name, value in _service_values(view, service, usage, now):
                if value is not None:
                    families[name].add_metric(labels, value)
        if service.update_status is not None and service.update_status.state:
            updates.add_metric((*labels, service.update_status.state), 1)
    return *families.values(), updates


def node_metrics(view: View, usage: UsageLoop) -> Sequence[Metric]:
    """Returns the Prometheus metrics of all nodes. Hosts may share a name, so the node's ID is a label too."""
    families = _families(_NODE_HELP, ("node", "node_id"))
    with_data = {volume.node_id for volume in stranded_volumes(view) if is_needed(view, volume)}
    for node in view.nodes.values():
        for name, value in _node_values(node, view.tasks.by_node(node.id), usage, has_data=node.id in with_data):
            if value is not None:
                families[name].add_metric((node.description.hostname, node.id), value)
    return tuple(families.values())


def _families(
    helps: Mapping[str, str], labels: Sequence[str]
) -> dict[str, CounterMetricFamily | GaugeMetricFamily]:
    return {
        name: (CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily)(name, text, labels=labels)
        for name, text in helps.items()
    }


def _service_values(view: View, service: Service, usage: UsageLoop, now: datetime) -> _Values:
    tasks = view.tasks.by_service(service.id)
    if service.spec.mode.is_job:
        # A job that is complete has no running tasks, and would look like a service that lacks replicas.
        yield "pyswarm_service_job_last_success", _job_result(service, tasks)
    else:
        status = status_of(view, service)
        started = (task for task in tasks if task.status.state in _STARTED and task.is_wanted)
        yield "pyswarm_service_replicas_desired", status.desired_tasks
        yield "pyswarm_service_replicas_running", sum(is_on_live_node(view, task) for task in started)
        yield "pyswarm_service_replicas_healthy", status.running_tasks
        shortfall = shortfall_of(view, service, status, now)
        yield "pyswarm_service_replicas_excused", shortfall.resting + shortfall.excused
    yield "pyswarm_service_restarts_total", usage.restarts[service.id]
    yield "pyswarm_service_cpu_seconds_total", usage.ledger.service_cpu_s(service.id)
    if (current := usage.ledger.current.services.get(service.id)) is not None:
        yield "pyswarm_service_memory_bytes", current.memory_bytes


def _job_result(service: Service, tasks: Iterable[Task]) -> bool | None:
    """Returns whether the present run of a job service has succeeded.

    The result is True once the run is complete, False while one of its replicas (slots) has a failed task and no
    completed task, and None otherwise.
    """
    run = service.job_run or 0
    present = [task for task in tasks if (task.job_iteration or 0) == run]
    complete = {task.slot_key for task in present if task.status.state is TaskState.COMPLETE}
    others = [task for task in present if task.slot_key not in complete]
    if any(task.status.state in _FAILED for task in others):
        return False
    wanted = 1 if service.spec.mode.is_global else service.spec.completions
    return True if len(complete) >= wanted and not any(task.is_wanted for task in others) else None


def _node_values(node: Node, tasks: Iterable[Task], usage: UsageLoop, *, has_data: bool) -> _Values:
    capacity = node.description.resources
    reserved = [
        task.spec.resources.reservations for task in tasks if task.is_placed and not task.status.state.ended
    ]
    yield "pyswarm_node_up", node.status.state is NodeState.READY
    yield "pyswarm_node_down_on_purpose", is_down_on_purpose(node, has_data=has_data)
    yield "pyswarm_node_cpu_capacity_cores", capacity.nano_cpus / 1e9
    yield "pyswarm_node_cpu_reserved_cores", sum(reservation.nano_cpus for reservation in reserved) / 1e9
    yield "pyswarm_node_cpu_seconds_total", usage.ledger.node_cpu_s(node.id)
    yield "pyswarm_node_memory_capacity_bytes", capacity.memory_bytes
    yield "pyswarm_node_memory_reserved_bytes", sum(reservation.memory_bytes for reservation in reserved)
    if (current := usage.ledger.current.nodes.get(node.id)) is not None:
        yield "pyswarm_node_memory_used_bytes", current.memory_bytes
        if current.disk_size_bytes:
            yield "pyswarm_node_disk_size_bytes", current.disk_size_bytes
            yield "pyswarm_node_disk_used_bytes", current.disk_used_bytes
