"""Plans rolling updates and rollbacks: which slots get the new spec next, and whether the update has failed or is
complete.

- At most ``parallelism`` slots are in progress at once; 0 means no limit. A slot is in progress until its new task
  has run for the ``delay``.
- Slots that are empty because a task was lost or failed count towards that limit, unless the failure was
  tolerated.
- A *stranded* slot finds no node, and would find none with its old version either. It gets the new spec, but does
  not count towards the limit. The update waits for stranded slots only if the service has no others.
- Slots without a running task are updated first.
- The order ``start-first`` becomes ``stop-first`` if the service publishes a fixed port in host mode, has a
  fixed address, keeps a database's data, or its maximum per node leaves no room.
- A new task has failed if it ends by itself within the ``monitor`` period. The update fails if the share of such
  slots exceeds ``max_failure_ratio``, unless the failure action is ``continue``.
- A task has not failed if it was meant to end, or if it was cut short from outside and is tried again.
- The update also fails if it makes no progress within the service's progress deadline. ``plan_rollback.py``
  decides what follows a failure.
- The update is complete when no slot is outdated, and the last new task has run for the ``monitor`` period.
- An update with canaries then awaits promotion instead. A canary is watched until that happens.

Everything about an update is in the store: its status is on the service, and each task has the version of the spec
that it was created for. So a new leader resumes where the old leader stopped, whatever its clock says.
"""

from collections.abc import Iterable, Iterator, Sequence

from pyswarm.common.causes import DecisionCause, UpdateCause, UpdateFacts
from pyswarm.common.docker.labels import AUTO
from pyswarm.common.docker.update_order import rollback_order, shows_readiness, update_order, why_exclusive
from pyswarm.common.services.replicas import state_of
from pyswarm.common.services.service_versions import is_canary
from pyswarm.common.types import SECOND_NS, Service, Task, TaskState, UpdateConfig, timestamp
from pyswarm.common.types.status import ReplicaHealth
from pyswarm.common.types.task import MADE_BY_REBALANCE
from pyswarm.common.values.durations import go_duration
from pyswarm.manager.consensus.state.taskhistory import KEPT, held_for, takes_room
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator import plan_rollback as rollback
from pyswarm.manager.tasks.orchestrator.details import (
    changes_of,
    ended_as_meant,
    ended_unasked,
    was_cut_short,
    was_start_cut_short,
)
from pyswarm.manager.tasks.orchestrator.plan_context import PlanContext
from pyswarm.manager.tasks.orchestrator.plan_slots import PlannedSlot
from pyswarm.manager.tasks.orchestrator.version_watch import crashed, has_new_crash

StatusAction = act.SetUpdateStatus | act.RollBack

#: The reasons for creating a task that is not part of an update, apart from ``act.NODE_FITS``.
_NOT_AN_UPDATE = (act.SCALE, MADE_BY_REBALANCE)


def begin_update(planning: PlanContext, tasks: Sequence[Task]) -> StatusAction | None:
    """Checks whether too many new tasks of the service's rolling update have failed, and sets ``planning.paused``
    to whether the update has failed now or was paused before.

    Returns the action that pauses or rolls back a failed update, and otherwise None. It must be called before the
    service's replicas are planned. An update to new versions of secrets or configs can fail even after it has
    completed.
    """
    is_judged = rollback.is_active(planning.service) or has_new_crash(planning, tasks)
    failure = _judge_failures(planning, tasks) if is_judged else None
    planning.paused = failure is not None or rollback.is_halted(planning.service)
    return failure


def _judge_failures(planning: PlanContext, tasks: Sequence[Task]) -> StatusAction | None:
    """Returns the action that pauses or rolls back the service's rolling update if the share of replicas whose new
    task has failed exceeds ``max_failure_ratio``.

    Returns None otherwise, and always if the failure action is ``continue``.
    """
    config = rollback.config_of(planning.service)
    if config.failure_action == "continue":
        return None
    is_over = not rollback.is_active(planning.service)
    failed = [t for t in tasks if crashed(planning, t) or (not is_over and _failed_early(planning, t, config))]
    if not failed:
        return None
    to_update = {t.slot_key for t in tasks if _belongs_to_update(planning, t)}
    slot_count = len(to_update) + planning.omitted.in_update
    if len({t.slot_key for t in failed}) / max(slot_count, 1) <= config.max_failure_ratio:
        return None
    return rollback.when_failed(planning.service, UpdateFacts(UpdateCause.TASK_FAILED, task_id=failed[-1].id))


def _belongs_to_update(planning: PlanContext, task: Task) -> bool:
    """Returns whether the task's slot counts for the update's failure ratio, because the task is outdated or was
    created by the update. After the update's end, every slot counts.
    """
    if task.desired_state is TaskState.REMOVE:
        return False
    is_over = not rollback.is_active(planning.service)
    return is_over or not planning.is_clean(task) or _made_by_update(planning, task)


def _failed_early(planning: PlanContext, task: Task, config: UpdateConfig) -> bool:
    """Returns whether a task of the update ended by itself before it had run for the monitor period, or as a
    canary.
    """
    if not _failed(planning, task):
        return False
    if is_canary(planning.service, task.slot_key):
        return True
    since, ended = task.status.running_since, task.status.ended_at
    if since is None or ended is None:
        return True  # it never ran
    # A negative time means that the clocks of two leaders differ, so it is not known how long the task ran.
    return 0 <= (ended - since).total_seconds() < rollback.monitor_s(config)


def _failed(planning: PlanContext, task: Task) -> bool:
    """Returns whether the update created the task or has it as a canary, and the task ended without being told to
    stop. An end that says nothing against the release does not count.
    """
    if not ended_unasked(task) or ended_as_meant(task) or was_start_cut_short(task):
        return False
    policy = planning.versions.for_slot(task.slot_key).template.restart_policy
    is_restarted = policy.condition != "none" and not act.is_given_up(task)
    is_watched = _made_by_update(planning, task) or _ran_as_canary(planning, task)
    return is_watched and not (was_cut_short(task) and is_restarted)


def _ran_as_canary(planning: PlanContext, task: Task) -> bool:
    """Returns whether the task has run as a canary, whatever created it: for example a start of the service. Only
    an end that no plan has handled yet counts, so that a resumed update does not fail for an earlier end.
    """
    has_run = task.is_wanted and task.status.running_since is not None
    return has_run and is_canary(planning.service, task.slot_key) and planning.is_clean(task)


def plan_update(
    planning: PlanContext, slots: Sequence[PlannedSlot], closed: Sequence[PlannedSlot] = ()
) -> StatusAction | None:
    """Advances the service's rolling update by planning the next task replacements in ``slots``.

    Returns the action that changes the update's status or rolls it back, or None if the status stays. ``closed``
    are slots that the update must not touch, such as those of a global service on paused nodes. Tasks that it
    started there earlier still count towards its parallelism.
    """
    service = planning.service
    dirty = [slot for slot in slots if slot.is_dirty()]
    # The canaries of a service that was stopped, or had no replicas, await promotion again once they run.
    has_canaries = service.canaries is not None and bool(slots or closed)
    if planning.paused or not (dirty or has_canaries or rollback.is_active(service)):
        return None
    if service.awaits_promotion and has_canaries:
        return act.SetUpdateStatus(rollback.started(timestamp(planning.now_s))) if dirty else None
    if not (slots or closed or rollback.is_going_back(service)):
        # An update without any task to replace ends without a status: it is not complete, as none of its tasks
        # ran.
        return act.SetUpdateStatus(None)
    config = rollback.config_of(service)
    begins = not rollback.is_active(service) or _is_wait_text_outdated(planning)
    awaited = _awaited_slots(planning, slots)
    if not begins and (late := _missed_deadline(planning, awaited, config)):
        planning.paused = True
        return rollback.when_failed(service, late)
    busy = sum(1 for slot in slots if _in_progress(planning, slot, config))
    started = [slot for slot in closed if any(t.is_placed for t in slot.wanted)]
    busy_closed = sum(1 for slot in started if _in_progress(planning, slot, config))
    capacity = config.parallelism - busy - busy_closed if config.parallelism else len(dirty)
    _replace_next_slots(planning, dirty, capacity, config)
    if begins:
        at = timestamp(planning.now_s)
        return act.SetUpdateStatus(rollback.started(at, planning.update_waits_for, planning.update_wait_cause))
    if not dirty and not busy and _passed_monitoring(planning, awaited, config):
        failing = sum(
            1
            for slot in slots
            if _has_tolerated_failure(planning, slot, config) and not _is_updated(planning, slot)
        )
        if service.canaries is not None:
            has_started = all(_has_started(planning, slot, config) for slot in awaited if slot.is_canary)
            return act.SetUpdateStatus(rollback.awaiting_promotion(service, failing)) if has_started else None
        unplaced = sum(1 for slot in slots if slot.lacks_node)
        return act.SetUpdateStatus(rollback.completed(service, timestamp(planning.now_s), failing, unplaced))
    return None


def _has_started(planning: PlanContext, slot: PlannedSlot, config: UpdateConfig) -> bool:
    """Returns whether a canary is healthy, or has failed in a way that the update tolerates. Its task may come
    from a scale-up or a start of the service, for which the update does not wait otherwise.
    """
    return _is_updated(planning, slot) or slot.settled or _has_tolerated_failure(planning, slot, config)


def _awaited_slots(planning: PlanContext, slots: Sequence[PlannedSlot]) -> Sequence[PlannedSlot]:
    """Returns the slots that are not stranded, or all slots if the service has no others. A release must not count
    as complete before it has run anywhere, so stranded canaries are awaited too if there is no other canary.
    """
    others = [slot for slot in slots if not slot.is_stranded]
    if not any(slot.is_canary for slot in others):
        others += [slot for slot in slots if slot.is_canary]
    return others if others or planning.omitted.total else slots


def _replace_next_slots(
    planning: PlanContext, dirty: Sequence[PlannedSlot], capacity: int, config: UpdateConfig
) -> None:
    """Plans new tasks for at most ``capacity`` of the ``dirty`` slots, which have an outdated spec."""
    # A running task is not stopped for a replacement that would be held for other services.
    due = [slot for slot in dirty if not planning.update_waits_for or (planning.waits_for and not slot.is_running)]
    # Slots without a running task come first, and slots with two tasks because this update interrupted another
    # update. Replacing their tasks does not reduce the number of running slots.
    due.sort(key=lambda slot: (slot.is_running and len(slot.wanted) < 2, slot.order))
    for slot in due[: max(capacity, 0)]:
        beside = slot.is_running and config.order == "start-first" and not slot.must_run_alone
        _replace(planning, slot, start_first=beside and planning.room_for(slot.version).take())


def _is_wait_text_outdated(planning: PlanContext) -> bool:
    """Returns whether the status of the service's rolling update has to be written again, because its message no
    longer says which services the update waits for.

    Writing the status also resets the update's start time. The text changes often, so it is written once a second
    at most while the update waits.
    """
    waits_for = planning.update_waits_for
    if rollback.is_going_back(planning.service) or rollback.waited_for(planning.service) == waits_for:
        return False
    begun = rollback.started_at(planning.service)
    told_s = begun.timestamp() if begun is not None else 0.0
    if waits_for and told_s <= planning.now_s < told_s + 1:
        planning.wake_at(told_s + 1)
        return False
    return True


def conclude(
    planning: PlanContext, status: StatusAction | None, steps: Sequence[act.Step], *, calm: bool
) -> act.Plan:
    """Returns the service's plan, made of the action that changes its rolling update's ``status``, if any, and the
    ``steps`` for its replicas.

    If ``status`` is a rollback, the steps are dropped, because they are for the spec that is given up. ``calm``
    says that the service matches its spec, so that from now on replicas can be planned one by one; it applies only
    to a plan that changes nothing.
    """
    if status is None:
        return act.Plan(tuple(steps), planning.wake_at_s, calm=calm and not steps)
    first = act.Step(planning.service, (status,))
    return act.Plan((first,) if isinstance(status, act.RollBack) else (first, *steps), planning.wake_at_s)


def slot_states(planning: PlanContext, slots: Iterable[PlannedSlot]) -> dict[int, act.SlotState]:
    """Returns how far the rolling update has come in each of the planned ``slots``, by number. Slots that no
    longer count as replicas are left out, unless they have a part in the update's next plan.
    """
    config = rollback.config_of(planning.service)
    states = {}
    for slot in slots:
        # Every plan has to count the update's failures.
        if slot.actions or any(_failed(planning, task) or crashed(planning, task) for task in slot.tasks):
            states[slot.number] = act.SlotState.BUSY
        elif slot.alive:
            states[slot.number] = _slot_state(planning, slot, config)
    return states


def _slot_state(planning: PlanContext, slot: PlannedSlot, config: UpdateConfig) -> act.SlotState:
    """Returns the state of a slot that has no planned change and no failed task of the update."""
    if not slot.is_at_rest or _in_progress(planning, slot, config):
        return act.SlotState.BUSY
    if slot.is_dirty():
        return act.SlotState.OUTDATED
    if not _is_updated(planning, slot):
        return act.SlotState.BUSY
    if any(_belongs_to_update(planning, task) for task in slot.tasks):
        return act.SlotState.UPDATED
    return act.SlotState.UNAFFECTED


def _replace(planning: PlanContext, slot: PlannedSlot, *, start_first: bool) -> None:
    """Plans the update of one slot: creates a task with the new spec, and stops the old tasks.

    One running task is kept for now: with ``start_first`` until the new task runs, and otherwise until its node
    has prepared the new task. A second running task, which an interrupted update started, is stopped.
    """
    running = [task for task in slot.wanted if task.status.state is TaskState.RUNNING]
    kept = running[:1]
    former = (running or slot.wanted or slot.tasks)[-1]
    detail = changes_of(former, slot.version)
    for task in list(slot.wanted):
        if task not in kept:
            slot.stop(task, act.UPDATE, detail)
    slot.create(act.UPDATE, detail=detail, replaces=kept[0].id if kept and not start_first else "")


def hand_over(planning: PlanContext, slots: Sequence[PlannedSlot]) -> None:
    """Plans the stop of each running task whose replacement the rolling update has prepared, or starts the
    replacement beside it if the update order allows that.

    The update's limits are checked again here. An image can take minutes to arrive, so the update may have been
    paused since it created the replacements, or other replicas may have lost their tasks.
    """
    waiting = [slot for slot in slots if slot.successor is not None]
    if not waiting or planning.paused or planning.update_waits_for:
        return
    config = rollback.config_of(planning.service)
    empty = sum(1 for slot in slots if not slot.is_running and _is_awaited(planning, slot, config))
    if any(task.networks for slot in waiting for task in slot.wanted if task.replaces):
        # A prepared successor may have taken the address that an empty slot waits for.
        is_address_awaited = any(slot.lacks_address and not slot.is_running for slot in slots)
        if is_address_awaited and empty:
            empty -= 1
    capacity = config.parallelism - empty if config.parallelism else len(waiting)
    for slot in sorted(waiting, key=lambda slot: slot.order):
        if capacity > 0 and slot.hand_over(start_first=_starts_first(planning, slot)):
            capacity -= 1


def _starts_first(planning: PlanContext, slot: PlannedSlot) -> bool:
    """Returns whether the prepared new task of a slot should start before the old task stops, for a service that
    leaves the update order to pyswarm.

    Returns False for a service with a fixed order. Otherwise the new task starts first if it takes requests, fits
    on its node while the old task runs, and neither task has anything exclusive, such as a writable mount or a
    host port. These facts are known only once the new task is prepared.
    """
    spec, successor = planning.versions.newest.spec, slot.successor
    order = rollback_order(spec) if rollback.is_going_back(planning.service) else update_order(spec)
    if order != AUTO or successor is None or takes_room(successor) or not shows_readiness(successor):
        return False
    return not any(map(why_exclusive, (successor, *slot.wanted)))


def _is_awaited(planning: PlanContext, slot: PlannedSlot, config: UpdateConfig) -> bool:
    """Returns whether the rolling update is waiting for a task to come up in this slot. The caller passes only
    slots without a running task.
    """
    if slot.is_stranded:
        return False
    return any(task.replaces for task in slot.wanted) or _in_progress(planning, slot, config)


def _in_progress(planning: PlanContext, slot: PlannedSlot, config: UpdateConfig) -> bool:
    """Returns whether the slot counts towards the rolling update's parallelism.

    A slot counts while its new task does not run yet, or has run for less than the update's delay. Replacements of
    lost or failed tasks count too, so that the update does not empty more slots while others are empty, unless the
    update has tolerated the failure. A stranded slot does not count.
    """
    if slot.is_stranded:
        return False
    if (
        slot.created is not None
        and slot.created.reason not in (*_NOT_AN_UPDATE, act.NODE_FITS)
        and not slot.is_running
    ):
        return not _failure_was_tolerated(planning, slot, config)
    if (successor := slot.successor) is not None and successor.reason == act.UPDATE:
        return True  # also if it was made before the update was paused and resumed
    for task in _made_and_wanted(planning, slot):
        if task.reason != act.UPDATE:
            if not slot.is_running and not _failure_was_tolerated(planning, slot, config):
                return True
            continue
        if not task.is_serving:
            return True
        free_s = planning.running_since_s(task) + config.delay_ns / SECOND_NS
        if planning.now_s < free_s:
            planning.wake_at(free_s)
            return True
    return False


def _failure_was_tolerated(planning: PlanContext, slot: PlannedSlot, config: UpdateConfig) -> bool:
    """Returns whether the last former task of the slot was created by the rolling update and ended by itself
    within the monitor period. As the update goes on, it has tolerated that failure.

    The update then does not wait for the slot's next attempt, which may fail as well. If the slot's former tasks
    have all been deleted, a task that is a restart counts as such an attempt.
    """
    wanted = {task.id for task in slot.wanted}
    former = [task for task in slot.tasks if task.id not in wanted]
    if former:
        return _failed_early(planning, former[-1], config)
    return any(map(_follows_failure, slot.wanted))


def _follows_failure(task: Task) -> bool:
    """Returns whether the task is a restart, and the task before it was not interrupted."""
    return task.reason == act.RESTART and not any(past.status.was_interrupted for past in task.past_failures[:1])


def _passed_monitoring(planning: PlanContext, slots: Sequence[PlannedSlot], config: UpdateConfig) -> bool:
    """Returns whether the new tasks of the rolling update are running and healthy, and the latest has run for the
    whole monitor period.

    A slot whose failure the update tolerates is not waited for, because its task may restart forever. Neither is a
    slot whose new task the restart policy does not replace.
    """
    latest_s = 0.0
    for slot in slots:
        if _has_tolerated_failure(planning, slot, config):
            continue
        if slot.created is not None and slot.created.reason not in (*_NOT_AN_UPDATE, act.NODE_FITS):
            return False
        if slot.settled or slot.gave_up or not any(_made_by_update(planning, t) for t in slot.tasks):
            continue
        running = [t for t in slot.wanted if planning.is_clean(t) and t.is_serving]
        if not running:
            return False
        latest_s = max(latest_s, *(planning.running_since_s(t) for t in running))
    held_s = latest_s + rollback.monitor_s(config)
    if planning.now_s < held_s:
        planning.wake_at(held_s)
        return False
    return True


def _has_tolerated_failure(planning: PlanContext, slot: PlannedSlot, config: UpdateConfig) -> bool:
    """Returns whether one of the rolling update's tasks has failed in this slot, and the update tolerates failures
    by its failure action ``continue`` or its ``max_failure_ratio``.

    A restarted task counts too, because the failed task may have been deleted from the store.
    """
    may_fail = config.failure_action == "continue" or config.max_failure_ratio > 0
    return may_fail and any(
        _failed(planning, task) or (_follows_failure(task) and _made_by_update(planning, task))
        for task in slot.tasks
    )


def _missed_deadline(
    planning: PlanContext, slots: Sequence[PlannedSlot], config: UpdateConfig
) -> UpdateFacts | None:
    """Returns the facts of the failure if the rolling update has made no progress for longer than the service's
    progress deadline, and otherwise None.

    The deadline counts from the latest progress in the store, for example when the update began, created a task,
    or saw one of its tasks begin to run. It also starts again under a new leader, and does not apply while the
    update waits for other services, or for the running container of a task that may start slowly. Such a task
    becomes ready or fails by its own terms, and resuming a paused update would restart it.
    """
    deadline_ns = planning.service.spec.pyswarm.progress_deadline_ns
    waiting = (slot for slot in slots if not (slot.settled or slot.gave_up or _is_updated(planning, slot)))
    first = next(waiting, None)
    if not deadline_ns or first is None or planning.update_waits_for:
        return None
    if rollback.is_going_back(planning.service) and planning.service.spec.pyswarm.depends_on:
        has_begun = any(_made_by_update(planning, task) for slot in slots for task in slot.tasks)
        if not has_begun:
            return None  # so far the rollback has only waited for its dependencies
    begun = (rollback.started_at(planning.service), planning.service.dependencies_met)
    # Times from an earlier leader may seem long ago by this leader's clock, so each leader allows the whole
    # deadline.
    last_s = max((planning.leading_since_s, *(planning.past_s(at) for at in begun if at is not None)))
    for slot in slots:
        for task in _made_and_wanted(planning, slot):
            if task.may_start_slowly and task.status.state is TaskState.STARTING and task.status.has_process:
                return None
            if task.reason == act.UPDATE:
                last_s = max(last_s, planning.past_s(task.created_at))
            elif _in_progress(planning, slot, config):
                # The replacement of a lost or failed task gets the whole deadline too.
                held_s = slot.policy.effective_delay_s if task.reason == act.RESTART else 0.0
                last_s = max(last_s, planning.past_s(task.created_at) + held_s)
            if task.status.state is TaskState.RUNNING:
                last_s = max(last_s, planning.running_since_s(task) + config.delay_ns / SECOND_NS)
    due_s = last_s + deadline_ns / SECOND_NS
    if planning.now_s < due_s:
        planning.wake_at(due_s)
        return None
    reason = f"no task came up for {go_duration(deadline_ns)}"
    return UpdateFacts(UpdateCause.NO_PROGRESS, reason, obstacle=_describe_stuck_task(planning, (first, *waiting)))


def _describe_stuck_task(planning: PlanContext, waiting: Iterable[PlannedSlot]) -> str:
    """Returns ``TASK: REASON`` for the first task that the rolling update waits for in the ``waiting`` replicas,
    or an empty string if there is none. REASON is for example the task's error.
    """
    for slot in waiting:
        if tasks := list(_made_and_wanted(planning, slot)):
            task = tasks[0]
            status, held = task.status, held_for(task)
            cause = status.err or task.waiting_for or (held and f"held for {held}") or status.message
            return f"{task.name}: {cause or status.state.value}"
    return ""


def _is_updated(planning: PlanContext, slot: PlannedSlot) -> bool:
    """Returns whether the slot has a task with the service's current spec that is running, healthy and
    not paused, or that has ended as it was meant to.
    """
    if slot.settled and planning.is_clean(slot.tasks[-1]):
        return ended_as_meant(slot.tasks[-1])
    states = (
        state_of(planning.service, t, planning.nodes.get(t.node_id)) for t in slot.wanted if planning.is_clean(t)
    )
    return ReplicaHealth.SERVING in states


def _made_and_wanted(planning: PlanContext, slot: PlannedSlot) -> Iterator[Task]:
    """Yields the tasks of the slot that were created from the service's current spec to replace another task, and
    that are not to be stopped.
    """
    return (task for task in slot.wanted if _made_by_update(planning, task))


def _made_by_update(planning: PlanContext, task: Task) -> bool:
    """Returns whether the task was created from the service's current spec to replace another task, for example by
    the rolling update or by a restart. Tasks created by scaling or rebalancing do not count.

    Tasks of a removed replica do not count either, or the course of an update would depend on when they are
    deleted from the store.
    """
    if task.desired_state is TaskState.REMOVE:
        return False
    return (
        task.reason not in _NOT_AN_UPDATE
        and task.cause is not DecisionCause.NODE_FITS
        and (task.spec_version == planning.service.spec_version or _renews_stable_task(planning.service, task))
        and planning.is_clean(task)
    )


def _renews_stable_task(service: Service, task: Task) -> bool:
    """Returns whether the present update has created the task in a slot of the stable version, for example for a
    rotated secret.
    """
    if service.canaries is None or task.reason != act.UPDATE:
        return False
    return any(event.event == KEPT and event.spec_version == service.spec_version for event in task.history)
