"""Plans a global service or a global job: one task on each node that fits.

Each node is a slot of its own. It fits when it is ready, takes tasks and meets the service's constraints. A node
that is down, drained, removed or no longer meets the constraints loses its task. One that is paused, or whose
state is not known yet, keeps its task and gets no new one.
"""

from collections.abc import Iterable, Sequence

from pyswarm.common.types import Task
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.actions import Plan
from pyswarm.manager.tasks.orchestrator.plan_replicated import is_calm
from pyswarm.manager.tasks.orchestrator.plan_slots import PlanContext, PlannedSlot, steps_of
from pyswarm.manager.tasks.orchestrator.plan_update import begin_update, conclude, hand_over, plan_update


def plan_global(planning: PlanContext, tasks: Sequence[Task]) -> Plan:
    """The steps that bring the service closer to its spec, for all nodes."""
    failure = begin_update(planning, tasks)
    slots = _slots(planning, tasks, planning.nodes)
    # An update leaves out nodes that are paused.
    open_slots = [slot for slot in slots if slot.alive and slot.is_open]
    closed = [slot for slot in slots if slot.alive and not slot.is_open]
    status = plan_update(planning, open_slots, closed) or failure
    hand_over(planning, [*open_slots, *(slot for slot in closed if any(t.is_placed for t in slot.wanted))])
    for slot in slots:
        slot.promote()
    return conclude(planning, status, steps_of(planning.service, slots), calm=is_calm(planning, open_slots))


def plan_nodes_only(planning: PlanContext, tasks: Sequence[Task], node_ids: Iterable[str]) -> Plan | None:
    """The plan for these nodes of a calm service; ``tasks`` are all their tasks. Returns None if the whole service
    has to be planned."""
    begin_update(planning, tasks)
    slots = _slots(planning, tasks, node_ids)
    if not is_calm(planning, [slot for slot in slots if slot.is_open]):
        return None
    for slot in slots:
        slot.promote()
    return Plan(steps_of(planning.service, slots), planning.wake_at_s, calm=True)


def plan_global_job(planning: PlanContext, tasks: Sequence[Task], former: Sequence[Task]) -> Sequence[PlannedSlot]:
    """The slots of a job's present run, for all nodes; ``former`` are the tasks of earlier runs."""
    slots = _slots(planning, tasks, planning.nodes, former)
    for slot in slots:
        slot.promote()
    return slots


def _slots(
    planning: PlanContext, tasks: Sequence[Task], node_ids: Iterable[str], former: Sequence[Task] = ()
) -> list[PlannedSlot]:
    """The slots of these nodes and of those that have tasks, with a new task wherever one is missing."""
    members: dict[str, list[Task]] = {node_id: [] for node_id in node_ids}
    for task in tasks:
        members.setdefault(task.node_id, []).append(task)
    earlier: dict[str, list[Task]] = {}
    for task in former:
        earlier.setdefault(task.node_id, []).append(task)
    slots = []
    for node_id in sorted(members):
        slot = PlannedSlot(planning, 0, members[node_id], node_id=node_id, former=earlier.get(node_id, ()))
        if slot.is_open and not slot.alive and not slot.done:
            slot.create(act.NODE_FITS)
        slots.append(slot)
    return slots
