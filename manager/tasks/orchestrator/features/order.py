"""The order in which features get their turn before a service's slots are planned. Pure.

The first of these planners that has something to change makes the whole plan. The change has the service planned
again, and then the next planners get their turn.

1. ``sidecar.py`` replaces the tasks of a sidecar whose owner's task is gone.
2. ``version_order.py`` and ``changed_dependencies.py`` roll the service back if a dependency has gone back.
3. ``recovery_order.py`` renews the tasks of a service that a recovery has gated.
4. ``exchanges.py`` stops a task whose fixed address or host port another service waits for.
5. ``stopped.py`` stops the tasks of a stopped service.
6. ``dependencies.py`` opens the gate of a service whose dependencies are met.
7. ``domain_port.py`` gives the running tasks the port to which the HTTPS proxy sends requests.
8. ``canary_slots.py`` chooses the slots that get a version which is not promoted yet.
9. The planner for the service's mode plans its slots (``../plan.py``).

The first four read other services from the store, in ``plan_from_other_services``. The others need only the
service's own tasks, so ``plan_service`` may run in a thread.
"""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from functools import partial

from pyswarm.common.causes import Caused, UpdateCause, UpdateFacts
from pyswarm.common.services.sidecars import same_stack
from pyswarm.common.types import Node, Service, Task, timestamp
from pyswarm.manager.access.users.confined_stacks import find_dependency
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.actions import Plan, Step
from pyswarm.manager.tasks.orchestrator.features import changed_dependencies, dependencies
from pyswarm.manager.tasks.orchestrator.features.canary_slots import has_stranded_canary, plan_canary_slots
from pyswarm.manager.tasks.orchestrator.features.domain_port import plan_domain_port
from pyswarm.manager.tasks.orchestrator.features.exchanges import release_steps
from pyswarm.manager.tasks.orchestrator.features.recovery_order import renewal_steps, waits_for_recovery
from pyswarm.manager.tasks.orchestrator.features.sidecar import owner_names, plan_sidecar
from pyswarm.manager.tasks.orchestrator.features.stopped import plan_stopped
from pyswarm.manager.tasks.orchestrator.features.version_order import dependency_gone_back, waits_for_versions
from pyswarm.manager.tasks.orchestrator.gates import is_gated, waits_after_recovery
from pyswarm.manager.tasks.orchestrator.plan import plan_by_mode
from pyswarm.manager.tasks.orchestrator.plan_context import NONE_OMITTED, OmittedSlots, PlanContext

#: How often a service is planned while a recovery has gated it. It also waits for operations and for indirect
#: dependencies, whose changes do not have it planned.
RECOVERY_POLL_S = 1.0


def plan_from_other_services(view: View, service: Service, tasks: Sequence[Task], now: datetime) -> Plan | None:
    """Returns the changes that other services call for in this service, or None if they call for none."""
    if names := owner_names(service, tasks):
        owners = (owner for owner in map(view.services.by_name, names) if owner is not None)
        of_stack = (owner for owner in owners if same_stack(service.spec.labels, owner))
        owner_tasks = [task for owner in of_stack for task in view.tasks.by_service(owner.id)]
        if steps := plan_sidecar(service, tasks, owner_tasks):
            return Plan(steps)
    dependency = dependency_gone_back(view, service, now) or changed_dependencies.awaited_in_vain(view, service)
    if dependency:
        facts = UpdateFacts(UpdateCause.DEPENDENCY_WENT_BACK, f"its dependency {dependency} went back")
        return Plan((Step(service, (act.RollBack(facts),)),))
    if waits_after_recovery(service) and (renewals := renewal_steps(view, service, now)):
        return Plan(tuple(renewals))
    if releases := release_steps(view, service, tasks):
        return Plan(releases, now.timestamp())
    return None


def awaited_services(view: View, service: Service, now: datetime) -> str | Caused[UpdateCause]:
    """Returns the text that says for which other services the service's new tasks, or only its update, must wait.
    The text is empty if they wait for none.
    """
    if waits_after_recovery(service):
        return waits_for_recovery(view, service, now)
    waiting = dependencies.waits_for(service, partial(_with_tasks, view, service), now)
    if waiting:
        return waiting
    for_versions = "" if is_gated(service) else waits_for_versions(view, service)
    return for_versions or changed_dependencies.waits_for_changes(view, service, now)


def next_wait_end(view: View, service: Service, now: datetime) -> datetime | None:
    """Returns the next time at which the service stops waiting for a dependency although nothing changes."""
    ends = list(changed_dependencies.wait_ends(view, service, now))
    if end := dependencies.next_extra_wait_end(service, partial(_with_tasks, view, service), now):
        ends.append(end)
    return min(ends, default=None)


def _with_tasks(view: View, dependent: Service, name: str) -> tuple[Service, Sequence[Task]] | None:
    """Returns the service that ``dependent`` depends on under this name, with its tasks, or None if there is
    none.
    """
    service = find_dependency(view, dependent.spec, name)
    return (service, view.tasks.by_service(service.id)) if service is not None else None


def plan_service(
    service: Service,
    tasks: Sequence[Task],
    nodes: Mapping[str, Node],
    now_s: float,
    waits_for: str | Caused[UpdateCause] = "",
    overbooked: Collection[str] = frozenset(),
    leading_since_s: float = 0.0,
    *,
    emptying: Collection[str] = frozenset(),
    omitted: OmittedSlots = NONE_OMITTED,
) -> Plan:
    """Returns the changes, such as tasks to create or stop, that bring a service closer to its spec. The plan has
    no steps if nothing has to change now.

    ``nodes`` are the nodes of the service's tasks, or all nodes for a global service and for a service with a
    maximum per node. ``waits_for`` is the text that says for which other services the new tasks, or only the
    update, must wait. ``overbooked`` are the IDs of tasks whose node no longer has the resources that they
    reserve. ``leading_since_s`` is when this leader took over, by its own clock. ``emptying`` are the IDs of
    drained nodes whose tasks with data stay until the other tasks have left. ``omitted`` counts the slots whose
    tasks are not in ``tasks``. If there are any, the plan is valid only if it has ``slot_states``.
    """
    if service.stopped is not None:
        return plan_stopped(service, service.stopped, tasks)
    if is_gated(service) and not waits_for:
        return Plan((Step(service, (act.MeetDependencies(),)),))
    if steps := plan_domain_port(service, tasks, nodes):
        return Plan(steps)
    if omitted.total and has_stranded_canary(service, tasks):
        return Plan(())  # only a plan for all slots can choose another canary
    if not omitted.total and (steps := plan_canary_slots(service, tasks, nodes, timestamp(now_s))):
        return Plan(steps)
    planning = PlanContext(service, nodes, now_s, waits_for, overbooked, leading_since_s, emptying, omitted)
    if waits_after_recovery(service):
        planning.wake_at(now_s + RECOVERY_POLL_S)
    return plan_by_mode(planning, tasks)
