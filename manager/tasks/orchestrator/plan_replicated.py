"""Plans a replicated service from its tasks, the nodes and the time.

- Slots are numbered from 1, and as many are alive as the service has replicas.
- A slot is alive when it has a task that is to run, or a task that ended and is not restarted.
- Scaling up first fills the slots that the service had before a user stopped it, then the lowest free slots.
  Scaling down first removes slots without a node, then slots on the nodes that have the most. It keeps a stable
  replica beside canaries, unless a moved port needs the canary.
- All changes that a plan makes to one slot are one step, so that for example the stop of a task and the creation
  of its replacement are stored together.
"""

from collections import Counter
from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common.causes import DecisionCause
from pyswarm.common.types import Task, TaskState
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.actions import Plan
from pyswarm.manager.tasks.orchestrator.capacity import count_room
from pyswarm.manager.tasks.orchestrator.drain import NOT_REPLACED, POLL_S, replacement_timeout_s
from pyswarm.manager.tasks.orchestrator.move import MOVED, NOT_MOVED, move_among
from pyswarm.manager.tasks.orchestrator.plan_context import PlanContext
from pyswarm.manager.tasks.orchestrator.plan_rollback import config_of, is_active
from pyswarm.manager.tasks.orchestrator.plan_slots import NO_ROOM, PlannedSlot, grouped, steps_of
from pyswarm.manager.tasks.orchestrator.plan_update import (
    begin_update,
    conclude,
    hand_over,
    plan_update,
    slot_states,
)


def plan_replicated(planning: PlanContext, tasks: Sequence[Task]) -> Plan:
    """Returns the plan that brings a replicated service closer to its spec: scaling, restarts, updates and
    drains.
    """
    service = planning.service
    failure = begin_update(planning, tasks)
    slots = {number: PlannedSlot(planning, number, members) for number, members in grouped(tasks).items()}
    alive = [slot for slot in slots.values() if slot.alive]
    missing = service.spec.replicas - planning.omitted.total - len(alive)
    if missing < 0:
        for slot in _to_remove(planning, alive, -missing):
            slot.remove()
    elif missing > 0 and not _scale_up_waits(planning, list(slots.values())):
        _fill(planning, slots, missing)
    alive = [slot for slot in slots.values() if slot.alive]
    for slot in alive:
        _finish_move(planning, slot)
    _make_room(planning, alive)
    status = plan_update(planning, alive) or failure
    hand_over(planning, alive)
    _leave_drained(planning, alive)
    for slot in alive:
        slot.promote()
    plan = conclude(planning, status, steps_of(service, slots.values()), calm=is_calm(planning, alive))
    # The room under a maximum per node can only be counted from all slots.
    is_limited = any(version.template.placement.max_replicas for version in planning.versions.running)
    if is_active(service) and status is None and not missing and not is_limited:
        return replace(plan, slot_states=slot_states(planning, slots.values()))
    return plan


def _scale_up_waits(planning: PlanContext, slots: Sequence[PlannedSlot]) -> bool:
    """Returns whether added replicas wait, because they would get a spec whose update waits for other services.
    A slot that has lost its task is filled at once.
    """
    if planning.service.canaries is not None:
        return False  # they get the stable version
    is_held = bool(planning.update_waits_for) and not planning.waits_for and not planning.paused
    return is_held and all(slot.alive for slot in slots) and any(slot.is_dirty() for slot in slots)


def plan_slots_only(planning: PlanContext, tasks: Sequence[Task]) -> Plan | None:
    """Returns the plan for only some slots of a replicated service, or None if the whole service has to be
    planned.

    The service must have matched its spec when it was last planned. ``tasks`` are all tasks of these slots.
    """
    begin_update(planning, tasks)
    slots = [PlannedSlot(planning, number, members) for number, members in grouped(tasks).items()]
    if not all(slot.alive for slot in slots) or not is_calm(planning, slots):
        return None
    for slot in slots:
        slot.promote()
    return Plan(steps_of(planning.service, slots), planning.wake_at_s, calm=True)


def is_calm(planning: PlanContext, slots: Sequence[PlannedSlot]) -> bool:
    """Returns whether the service is in a steady state, in which each slot can be planned by itself.

    That is so if no update is under way or due, nothing waits for other services, and no task of ``slots`` is
    being rebalanced, waits to leave a drained node, or is being prepared to replace a running task.
    """
    if planning.waits_for or is_active(planning.service):
        return False
    return not any(slot.is_dirty() or slot.leaving or slot.successor or move_among(slot.wanted) for slot in slots)


def _finish_move(planning: PlanContext, slot: PlannedSlot) -> None:
    """Ends a replica's move to another node by ``swarm rebalance``, if one is under way: plans the stop of the old
    task once the new task is running and healthy.

    Otherwise it plans the stop of the new task if its spec is outdated or it has not started in time.
    """
    if (move := move_among(slot.wanted)) is None:
        return
    timeout_s = move.timeout_s(planning.service)
    due_s = None if timeout_s is None else planning.past_s(move.new.created_at) + timeout_s
    if move.new.is_serving:
        slot.stop(move.old, MOVED, planning.node_name(move.new))
    elif not planning.is_clean(move.new) or (due_s is not None and planning.now_s >= due_s):
        slot.stop(move.new, NOT_MOVED)
    elif due_s is not None:
        planning.wake_at(due_s)


def _make_room(planning: PlanContext, slots: Sequence[PlannedSlot]) -> None:
    """Counts how many more tasks fit under each version's maximum of replicas per node, and stores the counts in
    ``planning``. If too few fit, it plans the stop of old tasks whose replacements have no node.

    Without the stops, new tasks that should run beside the tasks they replace would wait forever.
    """
    # A successor needs no room of its own, because it can take the room of the task that it replaces.
    wanted: list[Task] = []
    for slot in slots:
        for task in slot.wanted:
            if not task.replaces or task is not slot.successor:
                wanted.append(task)
    created = sum(1 for slot in slots if slot.created is not None and not slot.created.replaces)
    for version in planning.versions.running:
        room = planning.room_for(version)
        room.left = count_room(version, planning.fitness_for(version), planning.nodes, wanted, created)
        for slot in slots:
            if room.is_short and slot.version is version and slot.stop_to_make_room():
                room.give()


def _leave_drained(planning: PlanContext, slots: Sequence[PlannedSlot]) -> None:
    """Plans replacements for the tasks on nodes that are drained with ``--drain-order start-first``.

    The service's update parallelism limits how many tasks are replaced at once. An old task is stopped before its
    replacement runs if that takes too long, or if the maximum of replicas per node leaves no room.
    """
    for slot in slots:
        _limit_wait(planning, slot)
    waiting = [slot for slot in slots if slot.waits_to_leave]
    busy = sum(1 for slot in slots if slot.leaving and not slot.waits_to_leave)
    capacity = config_of(planning.service).parallelism or len(waiting) + busy
    for slot in sorted(waiting, key=lambda s: s.order)[: max(capacity - busy, 0)]:
        if not planning.room_for(slot.version).take():
            for task in list(slot.leaving):
                slot.stop(task, f"{act.NODE_DRAINED} ({NO_ROOM})", planning.node_name(task))
        slot.create(act.NODE_DRAINED)


def _limit_wait(planning: PlanContext, slot: PlannedSlot) -> None:
    """Stops the slot's task on a drained node if its replacement has not started in time."""
    for old in list(slot.leaving):
        new = next((task for task in slot.wanted if task not in slot.leaving), None)
        if new is None:
            continue
        due_s = planning.past_s(new.created_at) + replacement_timeout_s(planning.service, old, new)
        if planning.now_s >= due_s:
            slot.stop(old, f"{act.NODE_DRAINED} ({NOT_REPLACED})", planning.node_name(old))
        else:
            # The scheduler's refusal of a task does not trigger a plan, so an unplaced task is polled.
            planning.wake_at(due_s if new.is_placed else min(due_s, planning.now_s + POLL_S))


def _fill(planning: PlanContext, slots: dict[int, PlannedSlot], missing: int) -> None:
    """Plans new tasks in ``missing`` free slots, the lowest numbers first, and adds new slots to ``slots``.

    The slots that the service used before a user stopped it take precedence, because they have its data. If a
    slot's former task is still stopping, the new task waits for it.
    """
    stopped = (DecisionCause.SERVICE_STOPPED, DecisionCause.SERVICE_STARTED)
    former = [s for s in slots.values() if not s.alive and s.tasks and s.tasks[-1].stop_cause in stopped]
    for reused in sorted(former, key=lambda s: s.number)[:missing]:
        reused.create(act.SCALE)
        missing -= 1
    number = 0
    while missing:
        number += 1
        slot = slots.get(number)
        if slot is None:
            slot = slots[number] = PlannedSlot(planning, number)
        if not slot.alive:
            slot.create(act.SCALE)
            missing -= 1


def _to_remove(planning: PlanContext, alive: Sequence[PlannedSlot], excess: int) -> list[PlannedSlot]:
    """Returns the ``excess`` slots to remove when a service is scaled down.

    Slots without a node go first, then slots on the nodes that have the most replicas of the service. Among
    equals, slots that do not run yet go first, then the highest numbers. Canaries that are not ready or have
    failed go before all others. The other canaries go last, except that one stable replica with a node stays.
    If the update has moved a port, only the canaries answer on it, so the very last replica is a ready canary.
    """
    copies: Counter[str] = Counter()
    ranked: list[tuple[bool, int, bool, int, PlannedSlot]] = []
    for slot in sorted(alive, key=lambda s: (not s.is_running, s.number)):
        node_id = _node_of(slot)
        copies[node_id] += 1
        ranked.append((not node_id, copies[node_id], not slot.is_running, slot.number, slot))
    ordered = [entry[4] for entry in sorted(ranked, key=lambda entry: entry[:4], reverse=True)]
    stable = [slot for slot in ordered if not slot.is_canary]
    canaries = [slot for slot in ordered if slot.is_canary]
    ready = [slot for slot in canaries if not planning.paused and any(task.is_serving for task in slot.wanted)]
    kept = [stable.pop()] if stable and not stable[-1].lacks_node else []
    unready = [slot for slot in canaries if slot not in ready]
    if ready and planning.versions.moves_port:
        kept.append(ready.pop())
    return [*unready, *stable, *ready, *kept][:excess]


def _node_of(slot: PlannedSlot) -> str:
    """Returns the ID of the node of a slot, preferring the node of a running task. The result is empty if none of
    the slot's tasks that are to run has been assigned to a node.
    """
    placed = [t for t in slot.wanted if t.is_placed]
    running = [t for t in placed if t.status.state is TaskState.RUNNING]
    return (running or placed)[0].node_id if placed else ""
