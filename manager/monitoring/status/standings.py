"""Gives each node, service and stack its share of the status, for lists that show one state in each row. Pure.

- A service has an error exactly if the summary does not count it as healthy. It has a warning if another problem
  is about the service or affects it.
- A stack has the worst state of its services, and at least a warning if a problem is about its data.
- A node that is not ready is never shown as healthy, even before that is a problem.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence, Set

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import Node, NodeState
from pyswarm.common.types.status import (
    Condition,
    Level,
    Problem,
    ProblemSubject,
    Severity,
    StackStanding,
    Standing,
    Standings,
)
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.nodes import INACTIVE_PROBLEM_ID
from pyswarm.manager.monitoring.status.services import ServiceHealth
from pyswarm.manager.monitoring.status.summary import task_count

_BUSY = (Condition.STARTING, Condition.UPDATING)


def standings_of(
    view: View,
    services: Sequence[ServiceHealth],
    problems: Sequence[Problem],
    subjects: Mapping[str, ProblemSubject],
    *,
    broken: Set[str],
    retired_ids: Set[str],
    awaited_ids: Set[str],
) -> Standings:
    """Returns the states of all nodes, services and stacks. ``problems`` has the worst first. ``broken`` has the
    names of the services with an error, and ``retired_ids`` the IDs of the nodes that are down on purpose.
    ``awaited_ids`` are the IDs of the drained or paused nodes for which services wait.
    """
    of_node: dict[str, Problem] = {}
    of_service: dict[str, str] = {}
    of_stack: dict[str, str] = {}
    for problem in problems:
        if problem.id == INACTIVE_PROBLEM_ID:
            of_node = dict.fromkeys(awaited_ids, problem) | of_node
        elif problem.kind in ("node", "network"):
            of_node.setdefault(problem.subject_id, problem)
        for name in (problem.name, *problem.affected) if problem.kind == "service" else problem.affected:
            of_service.setdefault(name, problem.title)
        if (subject := subjects.get(problem.id)) is not None:
            of_stack.setdefault(subject.project, problem.title)

    examined = {health.service.id: health for health in services}
    by_service: dict[str, Standing] = {}
    members: defaultdict[str, list[str]] = defaultdict(list)
    for service in view.services.values():
        name, health = service.spec.name, examined.get(service.id)
        # A service that was created after the others were examined has no state yet.
        if health is not None or name in broken:
            condition = health.shortfall.condition if health is not None else None
            by_service[service.id] = _of_service(condition, of_service.get(name, ""), is_broken=name in broken)
            if stack := service.spec.labels.get(STACK_LABEL):
                members[stack].append(service.id)

    stacks = {}
    for stack, service_ids in members.items():
        standing = _of_stack([by_service[key] for key in service_ids], of_stack.get(stack, ""))
        tasks = task_count(examined[key] for key in service_ids if key in examined)
        stacks[stack] = StackStanding(standing=standing, services=len(service_ids), tasks=tasks)
    nodes = {
        node.id: _of_node(node, of_node.get(node.id), is_retired=node.id in retired_ids)
        for node in view.nodes.values()
    }
    return Standings(nodes=nodes, services=by_service, stacks=stacks)


def _of_service(condition: Condition | None, reason: str, *, is_broken: bool) -> Standing:
    if is_broken or reason:
        level = Level.ERROR if is_broken else Level.WARNING
        return Standing(level, level.value, reason)
    if condition is None:
        return Standing(Level.OK, "healthy")
    return Standing(Level.BUSY if condition in _BUSY else Level.IDLE, condition.value)


def _of_stack(services: Sequence[Standing], reason: str) -> Standing:
    warnings = [Standing(Level.WARNING, Level.WARNING.value, reason)] if reason else []
    return min([*services, *warnings], key=lambda standing: list(Level).index(standing.level))


def _of_node(node: Node, problem: Problem | None, *, is_retired: bool) -> Standing:
    state = node.status.state
    if problem is not None:
        level = Level.ERROR if problem.severity is Severity.ERROR else Level.WARNING
        label = "ready, with a problem" if state is NodeState.READY else state.value
        return Standing(level, label, problem.title)
    if is_retired:
        return Standing(Level.IDLE, Condition.DRAINED_AND_OFF.value)
    return Standing(Level.OK if state is NodeState.READY else Level.WARNING, state.value)
