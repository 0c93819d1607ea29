"""The order and the limits of a start-first drain. Pure.

Tasks with data stop last, as the others may need them to start elsewhere and to end cleanly. A task whose
replacement does not start is stopped in the end, so that the node becomes empty.
"""

from collections.abc import Callable, Iterable
from typing import Final

from pyswarm.common.docker.image_volumes import added_volumes
from pyswarm.common.docker.update_order import START_FIRST
from pyswarm.common.types import SECOND_NS, Node, NodeAvailability, NodeState, Service, Task, TaskState
from pyswarm.manager.consensus.state.taskhistory import told_to_end_at
from pyswarm.manager.resources.volume_records.mounts import keeps_data
from pyswarm.manager.tasks.orchestrator.move import PLACEMENT_TIMEOUT_S

#: Why a task is stopped before its replacement runs.
NOT_REPLACED: Final = "its replacement does not start"
#: How often a task that stops last looks whether the others have left.
POLL_S = 1.0
#: How long a replacement may take to run, if its service has no progress deadline.
START_TIMEOUT_S = 600.0
MAX_FAILED_REPLACEMENTS = 10
#: Before its grace period begins, a task is taken out of the load balancers.
_END_MARGIN_S = 60.0


def drains_start_first(node: Node) -> bool:
    """Whether the node is up, and is drained with that order."""
    return (
        node.status.state is not NodeState.DOWN
        and node.spec.availability is NodeAvailability.DRAIN
        and node.spec.pyswarm.drain_order == START_FIRST
    )


def stops_last(service: Service, task: Task) -> bool:
    """Whether the task runs with data that stays on its node."""
    has_data = keeps_data(service) or bool(added_volumes(task.spec))
    return has_data and task.status.state is TaskState.RUNNING and not service.spec.mode.is_job


def is_leaving(tasks: Iterable[Task], service_of: Callable[[str], Service | None], now_s: float) -> bool:
    """Whether one of a drained node's tasks without data still runs, and has not outlasted its grace period. A
    sidecar ends with its owner."""
    return any(
        task.status.state is TaskState.RUNNING
        and not task.network_container
        and (service := service_of(task.service_id)) is not None
        and not stops_last(service, task)
        and (task.is_wanted or abs(now_s - told_to_end_at(task).timestamp()) < task.stop_timeout_s + _END_MARGIN_S)
        for task in tasks
    )


def patience_s(service: Service, old: Task, new: Task) -> float:
    """For how long after the creation of its replacement a task goes on."""
    if new.restarts - old.restarts >= MAX_FAILED_REPLACEMENTS:
        return 0.0
    if not new.is_placed and new.status.err.startswith("no suitable node"):
        return PLACEMENT_TIMEOUT_S
    return service.spec.pyswarm.progress_deadline_ns / SECOND_NS or START_TIMEOUT_S
