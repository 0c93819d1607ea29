"""Keeps the tasks of a sidecar (a service that runs in another service's network namespace) with the tasks of that
other service, its *owner*. Pure.

These changes come before all other changes of the sidecar's tasks. They ignore its restart policy, because the
sidecar's task has not failed.
"""

from collections.abc import Iterator, Sequence

from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.services.sidecars import has_network, owner_name
from pyswarm.common.types import Service, Task, TaskState
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.actions import Step
from pyswarm.manager.tasks.orchestrator.plan_slots import grouped


def owner_names(service: Service, tasks: Sequence[Task]) -> set[str]:
    """Returns the names of the services whose network namespace the service or its wanted tasks use."""
    used = (task.spec.pyswarm.network_service for task in tasks if task.is_wanted)
    return {*(owner_name(version.spec) for version in versions_of(service).running), *used} - {""}


def plan_sidecar(service: Service, tasks: Sequence[Task], owners: Sequence[Task]) -> tuple[Step, ...]:
    """Returns the steps that replace tasks of a sidecar.

    A task is replaced if the owner's task whose namespace it uses is gone, or if it has a slot number that the
    owner lacks while the owner has a number that the sidecar lacks. ``owners`` are the tasks of every service
    whose namespace the sidecar's spec or one of its tasks names. There are no steps for a stopped service.
    """
    if service.stopped is not None:
        return ()
    wanted = [task for task in tasks if task.is_wanted]
    return tuple(_replace_cut_off(service, wanted, owners)) or tuple(_follow_slots(service, tasks, owners))


def _replace_cut_off(service: Service, wanted: Sequence[Task], owners: Sequence[Task]) -> Iterator[Step]:
    """Yields a step for each slot of a sidecar that has tasks whose shared network namespace is gone. The step
    stops these tasks, and creates a new task if none is left and the service is not global.

    ``wanted`` are the sidecar's tasks that are to run, and ``owners`` are the tasks whose namespaces they may use.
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
            act.ChangeTask(task, TaskState.SHUTDOWN, act.NETWORK_ENDED, detail) for task in cut_off
        ]
        # A global service fills its slots by itself, on the nodes that still fit.
        if len(cut_off) == len(tasks) and last.slot:
            actions.append(_successor(service, last.slot, last, detail))
        yield Step(service, tuple(actions))


def _is_cut_off(task: Task, alive: set[str]) -> bool:
    """Returns whether a sidecar's task has lost the network namespace that it shares with another service's task.
    ``alive`` are the IDs of the tasks whose namespace can still be used.
    """
    state = task.status.state
    # The agent shuts the task down without waiting for the managers.
    is_lost = state is TaskState.SHUTDOWN or (not state.ended and task.network_task_id not in alive)
    return bool(task.network_container) and is_lost


def _follow_slots(service: Service, tasks: Sequence[Task], owners: Sequence[Task]) -> Iterator[Step]:
    """Yields steps that renumber the slots of a sidecar to match those of its owner: each step removes a slot that
    the owner lacks, and fills in its place a slot that only the owner has. Jobs and global services get no steps.

    Scaling down may remove any slots, so the two services can end up with different slot numbers. ``owners`` are
    the owner's tasks.
    """
    if service.spec.mode.is_job or service.spec.mode.is_global:
        return
    slots = grouped(task for task in tasks if task.desired_state is not TaskState.REMOVE)
    name = versions_of(service).stable.template.pyswarm.network_service
    theirs = {task.slot for task in owners if task.is_wanted and task.slot and task.service_name == name}
    known = {task.slot for task in owners if task.desired_state is not TaskState.REMOVE}
    stray = [n for n in sorted(slots.keys() - known) if any(task.is_wanted for task in slots[n])]
    for old, new in zip(stray, sorted(theirs - slots.keys()), strict=False):
        removals = [
            act.ChangeTask(t, TaskState.REMOVE, act.stop_reason_or(t, act.NETWORK_ENDED)) for t in slots[old]
        ]
        yield Step(service, (*removals, _successor(service, new, slots[old][-1], f"{name} has no slot {old}")))


def _successor(service: Service, slot: int, last: Task, detail: str) -> act.CreateTask:
    """Returns the action that creates a sidecar's next task in ``slot``, to replace the task ``last``. The new
    task has the desired state READY, so that it does not start before a later plan allows that.
    """
    return act.CreateTask(
        slot,
        TaskState.READY,
        act.NETWORK_ENDED,
        detail=detail,
        held_for=f"task {last.id}, which stops",
        restarts=last.restarts if last.spec_version == versions_of(service).for_slot(slot).number else 0,
    )
