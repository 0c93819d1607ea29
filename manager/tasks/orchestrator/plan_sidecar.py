"""Keeps a sidecar's tasks with the tasks of its owner, the service whose network namespace it uses. Pure.

These steps come before all other steps of the service. They ignore its restart policy, because the sidecar's task
has not failed.
"""

from collections.abc import Iterator, Sequence

from pyswarm.common.services.stop_reasons import NETWORK_ENDED
from pyswarm.common.types import Service, Task, TaskState
from pyswarm.manager.resources.volume_records.sidecars import has_network
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.actions import Step
from pyswarm.manager.tasks.orchestrator.plan_slots import grouped


def plan_sidecar(service: Service, tasks: Sequence[Task], owners: Sequence[Task]) -> tuple[Step, ...]:
    """Returns the steps that replace a sidecar's tasks which lost their owner's network, or are in the wrong slot.

    The owner is the service whose network namespace the sidecar uses. ``owners`` are the tasks of every service
    whose namespace the sidecar's spec or one of its tasks names.
    """
    if service.stopped is not None:
        return ()
    wanted = [task for task in tasks if task.is_wanted]
    return tuple(_replace_cut_off(service, wanted, owners)) or tuple(_follow_slots(service, tasks, owners))


def _replace_cut_off(service: Service, wanted: Sequence[Task], owners: Sequence[Task]) -> Iterator[Step]:
    """Yields a step for each slot that stops the tasks whose network namespace is gone, and refills an empty
    slot.
    """
    alive = {task.id for task in owners if has_network(task)}
    slots: dict[int | str, list[Task]] = {}
    for task in wanted:
        slots.setdefault(task.slot_key, []).append(task)
    for tasks in slots.values():
        if not (cut_off := [task for task in tasks if _is_cut_off(task, alive)]):
            continue
        last, detail = cut_off[-1], f"task {cut_off[-1].network_task_id}"
        actions: list[act.Action] = [
            act.ChangeTask(task, TaskState.SHUTDOWN, NETWORK_ENDED, detail) for task in cut_off
        ]
        # A global service fills its slots by itself, on the nodes that still fit.
        if len(cut_off) == len(tasks) and last.slot:
            actions.append(_successor(service, last.slot, last, detail))
        yield Step(service, tuple(actions))


def _is_cut_off(task: Task, alive: set[str]) -> bool:
    """Returns whether a sidecar's task has lost its network. ``alive`` are the IDs of the tasks that provide
    one.
    """
    state = task.status.state
    # The agent shuts the task down without waiting for the managers.
    is_lost = state is TaskState.SHUTDOWN or (not state.ended and task.network_task_id not in alive)
    return bool(task.network_container) and is_lost


def _follow_slots(service: Service, tasks: Sequence[Task], owners: Sequence[Task]) -> Iterator[Step]:
    """Yields steps that move a sidecar from slot numbers that its owner service lacks to numbers that the owner
    has.

    Scaling down may remove any slots, so the two services can end up with different slot numbers.
    """
    if service.spec.mode.is_job or service.spec.mode.is_global:
        return
    slots = grouped(task for task in tasks if task.desired_state is not TaskState.REMOVE)
    name = service.spec.task_template.pyswarm.network_service
    theirs = {task.slot for task in owners if task.is_wanted and task.slot and task.service_name == name}
    known = {task.slot for task in owners if task.desired_state is not TaskState.REMOVE}
    stray = [n for n in sorted(slots.keys() - known) if any(task.is_wanted for task in slots[n])]
    for old, new in zip(stray, sorted(theirs - slots.keys()), strict=False):
        removals = [act.ChangeTask(t, TaskState.REMOVE, t.stop_reason or NETWORK_ENDED) for t in slots[old]]
        yield Step(service, (*removals, _successor(service, new, slots[old][-1], f"{name} has no slot {old}")))


def _successor(service: Service, slot: int, last: Task, detail: str) -> act.CreateTask:
    """Returns the action that creates a task in ``slot``, held until the task ``last`` has stopped."""
    return act.CreateTask(
        slot,
        TaskState.READY,
        NETWORK_ENDED,
        detail=detail,
        held_for=f"task {last.id}, which stops",
        restarts=last.restarts if last.spec_version == service.spec_version else 0,
    )
