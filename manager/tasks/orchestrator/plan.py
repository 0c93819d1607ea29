"""Plans what a service needs now, whatever its mode. Pure."""

from collections.abc import Collection, Iterable, Mapping, Sequence

from pyswarm.common.types import Node, Service, Task, TaskState
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.actions import Plan, Step
from pyswarm.manager.tasks.orchestrator.plan_dependencies import is_gated
from pyswarm.manager.tasks.orchestrator.plan_domain_port import plan_domain_port
from pyswarm.manager.tasks.orchestrator.plan_global import plan_global, plan_nodes_only
from pyswarm.manager.tasks.orchestrator.plan_jobs import plan_job
from pyswarm.manager.tasks.orchestrator.plan_replicated import plan_replicated, plan_slots_only
from pyswarm.manager.tasks.orchestrator.plan_scheduled import plan_scheduled
from pyswarm.manager.tasks.orchestrator.plan_slots import PlanContext
from pyswarm.manager.tasks.orchestrator.plan_stopped import plan_stopped
from pyswarm.manager.tasks.orchestrator.version_watch import has_new_crash


def plan_service(
    service: Service,
    tasks: Sequence[Task],
    nodes: Mapping[str, Node],
    now_s: float,
    waits_for: str = "",
    overbooked: Collection[str] = frozenset(),
    leading_since_s: float = 0.0,
    *,
    is_upgraded: bool = False,
    emptying: Collection[str] = frozenset(),
) -> Plan:
    """The steps that bring the service closer to its spec; none when it is as it should be.

    ``nodes`` are the nodes of its tasks, or all nodes for a global service and for one with a maximum per node.
    ``waits_for`` says for which other services its new tasks, or only its update, are held. ``overbooked`` are
    tasks whose node became too small. ``leading_since_s`` is when this leader took over, by its own clock.
    ``is_upgraded`` says that all managers can store format 3. ``emptying`` are the nodes whose tasks with data
    stay until the others have left.
    """
    if service.stopped is not None:
        return plan_stopped(service, service.stopped, tasks)
    if is_gated(service) and not waits_for:
        return Plan((Step(service, (act.MeetDependencies(),)),))
    if steps := plan_domain_port(service, tasks, nodes):
        return Plan(steps)
    planning = PlanContext(service, nodes, now_s, waits_for, overbooked, leading_since_s, is_upgraded, emptying)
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
    is_upgraded: bool = False,
    emptying: Collection[str] = frozenset(),
) -> Plan | None:
    """The plan for a service whose last plan was calm. ``touched`` are the slots in which something happened
    since, ``tasks`` all of their tasks. Returns None if the whole service has to be planned."""
    if service.spec.mode.is_job or is_gated(service) or service.stopped is not None:
        return None
    planning = PlanContext(service, nodes, now_s, "", overbooked, leading_since_s, is_upgraded, emptying)
    if has_new_crash(planning, tasks):
        return None
    if service.spec.mode.is_global:
        return plan_nodes_only(planning, tasks, [key for key in touched if isinstance(key, str)])
    if len({task.slot_key for task in tasks}) < len(touched):
        return None  # one of the slots has no tasks left
    return plan_slots_only(planning, tasks)


def plan_removed(tasks: Iterable[Task]) -> Plan:
    """Ends all tasks of a service that was removed. The reaper deletes those that have ended."""
    return Plan(
        tuple(
            Step(None, (act.ChangeTask(task, TaskState.REMOVE, act.SERVICE_REMOVED),))
            for task in tasks
            if task.desired_state is not TaskState.REMOVE and not task.status.state.ended
        )
    )
