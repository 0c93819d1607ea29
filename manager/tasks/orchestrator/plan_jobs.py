"""Plans a job service, whose tasks run once and complete.

A job without a schedule usually runs again when it is updated. The tasks of its earlier runs stay in the store for
their logs, up to the task history limit. A slot (replica) of the new run waits until its task of an earlier run
has stopped. The slots of a replicated job are numbered from 1 to the number of completions that are wanted, and
each completes once.
"""

from collections.abc import Iterator, Sequence

from pyswarm.common.types import Service, Task, TaskState
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.actions import Plan, Step
from pyswarm.manager.tasks.orchestrator.plan_context import PlanContext
from pyswarm.manager.tasks.orchestrator.plan_global import plan_global_job
from pyswarm.manager.tasks.orchestrator.plan_slots import PlannedSlot, grouped, steps_of


def plan_job(planning: PlanContext, tasks: Sequence[Task]) -> Plan:
    """Returns the plan that ends a job's earlier runs, and advances its current run."""
    present, former = by_run(planning.service, tasks)
    return Plan((*retiring_steps(planning, former), *run_steps(planning, present, former)), planning.wake_at_s)


def retiring_steps(planning: PlanContext, former: Sequence[Task]) -> Iterator[Step]:
    """Yields the steps that shut down the tasks of a job's earlier runs (``former``), which then stay as history.

    A task whose slot no longer exists is removed instead, because no later run would push it out of the history.
    """
    service, spec = planning.service, planning.service.spec
    for task in former:
        has_slot = task.node_id in planning.nodes if spec.mode.is_global else task.slot <= spec.completions
        if not has_slot and task.desired_state is not TaskState.REMOVE:
            yield Step(service, (act.ChangeTask(task, TaskState.REMOVE, act.stop_reason_or(task, act.NEXT_RUN)),))
        elif task.is_wanted:
            yield Step(service, (act.ChangeTask(task, TaskState.SHUTDOWN, act.NEXT_RUN),))


def by_run(service: Service, tasks: Sequence[Task]) -> tuple[list[Task], list[Task]]:
    """Splits a job's tasks into the tasks of its current run and the tasks of earlier runs."""
    iteration = service.job_status.job_iteration.index if service.job_status is not None else 0
    present = [t for t in tasks if (t.job_iteration or 0) == iteration]
    return present, [t for t in tasks if (t.job_iteration or 0) != iteration]


def run_steps(planning: PlanContext, present: Sequence[Task], former: Sequence[Task]) -> tuple[Step, ...]:
    """Returns the changes, such as tasks to create or restart, that advance a job service's current run.
    ``present`` are the tasks of that run, and ``former`` those of earlier runs.
    """
    plan_slots = plan_global_job if planning.service.spec.mode.is_global else _replicated_job
    return steps_of(planning.service, plan_slots(planning, present, former))


def _replicated_job(planning: PlanContext, tasks: Sequence[Task], former: Sequence[Task]) -> Sequence[PlannedSlot]:
    """Plans the current run of a replicated job, and returns its slots with the changes planned for them. A slot
    whose only task has completed is left out.

    New tasks fill the lowest slots that have not completed, as many at once as ``max_concurrent`` allows.
    ``former`` are the tasks of earlier runs.
    """
    spec = planning.service.spec
    earlier = grouped(former)
    slots: dict[int, PlannedSlot] = {}
    #: The numbers of the slots whose only task has completed. In a job with many completions these are most slots,
    #: and they need no decision.
    completed: set[int] = set()
    for number, members in grouped(tasks).items():
        if len(members) == 1 and members[0].status.state is TaskState.COMPLETE:
            completed.add(number)
        else:
            slots[number] = PlannedSlot(planning, number, members, former=earlier.get(number, ()))
    active = sum(1 for slot in slots.values() if slot.wanted or slot.created is not None)
    over = len(completed) + sum(1 for slot in slots.values() if slot.done or slot.settled)
    missing = min(spec.max_concurrent - active, spec.completions - over - active)
    for number in range(1, spec.completions + 1):
        if missing <= 0:
            break
        if number in completed:
            continue
        slot = slots.get(number)
        if slot is None:
            slot = slots[number] = PlannedSlot(planning, number, former=earlier.get(number, ()))
        if not slot.alive and not slot.done:
            slot.create(act.SCALE)
            missing -= 1
    for slot in slots.values():
        slot.promote()
    return list(slots.values())
