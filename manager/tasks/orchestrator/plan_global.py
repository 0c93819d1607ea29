"""Plans a global service or a global job: one task on each node that fits.

- Each node is a slot of its own.
- A node fits when it is ready and active, meets the service's constraints, and can run its image.
- A node that is down, drained or removed, or that no longer fits the constraints or the image, loses its task. An
  up-to-date task that may still be running on a node that is down stays, unless it has another reason to leave.
- A node that is paused, or whose state is not known yet, gets no new task, but does not lose its task for that
  reason.
- An update leaves out paused nodes, and nodes whose task waits because a route overlaps its network.
"""

from collections.abc import Iterable, Sequence

from pyswarm.common.types import Task
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.actions import Plan
from pyswarm.manager.tasks.orchestrator.plan_context import PlanContext
from pyswarm.manager.tasks.orchestrator.plan_replicated import is_calm
from pyswarm.manager.tasks.orchestrator.plan_slots import PlannedSlot, steps_of
from pyswarm.manager.tasks.orchestrator.plan_update import begin_update, conclude, hand_over, plan_update
from pyswarm.manager.tasks.scheduler.routes import waits_for_route


def plan_global(planning: PlanContext, tasks: Sequence[Task]) -> Plan:
    """Returns the plan that brings a global service closer to its spec, on all nodes."""
    failure = begin_update(planning, tasks)
    slots = _slots(planning, tasks, planning.nodes)
    open_slots = [slot for slot in slots if slot.alive and _can_be_updated(planning, slot)]
    closed = [slot for slot in slots if slot.alive and not _can_be_updated(planning, slot)]
    status = plan_update(planning, open_slots, closed) or failure
    hand_over(planning, [*open_slots, *(slot for slot in closed if any(t.is_placed for t in slot.wanted))])
    for slot in slots:
        slot.promote()
    return conclude(planning, status, steps_of(planning.service, slots), calm=is_calm(planning, open_slots))


def _can_be_updated(planning: PlanContext, slot: PlannedSlot) -> bool:
    """Returns whether the slot's node takes new tasks, and no route keeps the slot from having a running task."""
    node = planning.nodes.get(slot.node_id)
    return slot.is_open and (slot.is_running or not any(waits_for_route(task, node) for task in slot.wanted))


def plan_nodes_only(planning: PlanContext, tasks: Sequence[Task], node_ids: Iterable[str]) -> Plan | None:
    """Returns the plan for only these nodes of a global service, or None if the whole service has to be planned.

    The service must have been calm, which means that it matched its spec. ``tasks`` are all its tasks on these
    nodes.
    """
    begin_update(planning, tasks)
    slots = _slots(planning, tasks, node_ids)
    if not is_calm(planning, [slot for slot in slots if slot.is_open]):
        return None
    for slot in slots:
        slot.promote()
    return Plan(steps_of(planning.service, slots), planning.wake_at_s, calm=True)


def plan_global_job(planning: PlanContext, tasks: Sequence[Task], former: Sequence[Task]) -> Sequence[PlannedSlot]:
    """Plans the current run of a global job, and returns a ``PlannedSlot`` for each node, which holds the node's
    tasks and the changes planned for them.

    ``tasks`` belong to the current run, and ``former`` to earlier runs.
    """
    slots = _slots(planning, tasks, planning.nodes, former)
    for slot in slots:
        slot.promote()
    return slots


def _slots(
    planning: PlanContext, tasks: Sequence[Task], node_ids: Iterable[str], former: Sequence[Task] = ()
) -> list[PlannedSlot]:
    """Returns a ``PlannedSlot`` (a node's tasks of a global service, with the changes planned for them) for each
    of these nodes and for each node that has one of the ``tasks``.

    A new task is planned on each node that lacks a task and can take it, unless the node's last task is not to be
    restarted or has completed the job. ``former`` are the tasks of a job's earlier runs.
    """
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
