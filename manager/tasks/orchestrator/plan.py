"""Decides which tasks of a service to create, start or stop now, by calling the planner for the service's mode:
replicated, global, job or scheduled job. Pure.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence

from pyswarm.common.types import Node, Service, Task, TaskState
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.actions import Plan, Step
from pyswarm.manager.tasks.orchestrator.gates import is_gated
from pyswarm.manager.tasks.orchestrator.plan_context import PlanContext
from pyswarm.manager.tasks.orchestrator.plan_global import plan_global, plan_nodes_only
from pyswarm.manager.tasks.orchestrator.plan_jobs import plan_job
from pyswarm.manager.tasks.orchestrator.plan_replicated import plan_replicated, plan_slots_only
from pyswarm.manager.tasks.orchestrator.plan_scheduled import plan_scheduled
from pyswarm.manager.tasks.orchestrator.version_watch import has_new_crash


def plan_by_mode(planning: PlanContext, tasks: Sequence[Task]) -> Plan:
    """Returns the plan of the planner for the service's mode. The features of ``features/order.py`` come first."""
    service = planning.service
    if (status := service.job_status) is not None and status.schedule is not None:
        return plan_scheduled(planning, status, status.schedule, tasks)
    if planning.is_job:
        return plan_job(planning, tasks)
    return plan_global(planning, tasks) if service.spec.mode.is_global else plan_replicated(planning, tasks)


def plan_touched(
    service: Service,
    touched: Collection[int | str],
    tasks: Sequence[Task],
    nodes: Mapping[str, Node],
    now_s: float,
    overbooked: Collection[str] = frozenset(),
    leading_since_s: float = 0.0,
    *,
    emptying: Collection[str] = frozenset(),
) -> Plan | None:
    """Returns a plan for only the changed slots of a service, or None if the whole service has to be planned.

    The service must have matched its spec when it was last planned. ``touched`` are the slots that have changed
    since, by number or, for a global service, by node ID. ``tasks`` are all tasks of these slots. The other
    parameters are those of ``plan_service`` in ``features/order.py``.
    """
    if service.spec.mode.is_job or is_gated(service) or service.stopped is not None:
        return None
    planning = PlanContext(service, nodes, now_s, "", overbooked, leading_since_s, emptying)
    if has_new_crash(planning, tasks):
        return None
    if service.spec.mode.is_global:
        return plan_nodes_only(planning, tasks, [key for key in touched if isinstance(key, str)])
    if len({task.slot_key for task in tasks}) < len(touched):
        return None  # one of the slots has no tasks left
    return plan_slots_only(planning, tasks)


def plan_removed(tasks: Iterable[Task]) -> Plan:
    """Returns the plan that gives the desired state REMOVE to the tasks of a removed service that have not ended
    yet. Another loop deletes the tasks once they have ended.
    """
    return Plan(
        tuple(
            Step(None, (act.ChangeTask(task, TaskState.REMOVE, act.SERVICE_REMOVED),))
            for task in tasks
            if task.desired_state is not TaskState.REMOVE and not task.status.state.ended
        )
    )
