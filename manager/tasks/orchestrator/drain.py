"""The order and the timeouts of a start-first drain, in which a replacement runs before the old task stops. Pure.

- Tasks with data on the node stop last, because the other tasks may need them to start elsewhere and to shut down
  cleanly.
- A task whose replacement does not start is stopped after a timeout, so that the node becomes empty.
"""

from collections.abc import Callable, Iterable
from typing import Final

from pyswarm.common.docker.image_volumes import added_volumes
from pyswarm.common.docker.update_order import START_FIRST
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import SECOND_NS, Node, NodeAvailability, NodeState, Service, Task, TaskState
from pyswarm.manager.consensus.state.taskhistory import told_to_end_at
from pyswarm.manager.resources.volume_records.mounts import keeps_data
from pyswarm.manager.tasks.orchestrator.move import PLACEMENT_TIMEOUT_S

#: Why a task is stopped before its replacement runs.
NOT_REPLACED: Final = "its replacement does not start"
#: How often the planner checks again while it waits for other tasks to leave, or for a replacement to be placed.
POLL_S = 1.0
#: How long a replacement may take to start, if its service has no progress deadline.
START_TIMEOUT_S = 600.0
MAX_FAILED_REPLACEMENTS = 10
#: Time that a task gets on top of its grace period, because it is first taken out of the load balancers.
_END_MARGIN_S = 60.0


def drains_start_first(node: Node) -> bool:
    """Returns whether the node is being drained with ``--drain-order start-first``, and is not down."""
    return (
        node.status.state is not NodeState.DOWN
        and node.spec.availability is NodeAvailability.DRAIN
        and node.spec.pyswarm.drain_order == START_FIRST
    )


def stops_last(service: Service, task: Task) -> bool:
    """Returns whether the task is among those that stop last when its node is drained: it is running, keeps data
    in a volume or host path that ties its replica to the node, and belongs to no job service.
    """
    has_data = keeps_data(service, versions_of(service).for_slot(task.slot_key).spec) or bool(
        added_volumes(task.spec)
    )
    return has_data and task.status.state is TaskState.RUNNING and not service.spec.mode.is_job


def is_leaving(tasks: Iterable[Task], service_of: Callable[[str], Service | None], now_s: float) -> bool:
    """Returns whether the drain of a node still has to wait for one of the node's ``tasks`` before it stops the
    tasks that keep data there.

    The drain waits for each running task without such data, and for each running task of a job, until that task
    has ended or is well past its stop grace period. It does not wait for a task of a removed service, or for a
    sidecar, which ends with the task whose network namespace it shares.
    """
    for task in tasks:
        if task.status.state is not TaskState.RUNNING or task.network_container:
            continue
        service = service_of(task.service_id)
        if service is None or stops_last(service, task):
            continue
        if task.is_wanted or abs(now_s - told_to_end_at(task).timestamp()) < task.stop_timeout_s + _END_MARGIN_S:
            return True
    return False


def replacement_timeout_s(service: Service, old: Task, new: Task) -> float:
    """Returns for how many seconds the ``old`` task on a drained node may keep running after its replacement
    ``new`` was created.

    That is usually the service's progress deadline. The result is 0 once too many replacements have failed, and
    short if no node is suitable for the replacement.
    """
    if new.restarts - old.restarts >= MAX_FAILED_REPLACEMENTS:
        return 0.0
    if new.lacks_node:
        return PLACEMENT_TIMEOUT_S
    return service.spec.pyswarm.progress_deadline_ns / SECOND_NS or START_TIMEOUT_S
