"""Plans the stop of a service that a user has stopped, and its later start. Pure.

The service's tasks end, but stay in the store with their containers, so that their logs and exit codes can be
read.
"""

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from pyswarm.common.types import Service, Task, TaskState
from pyswarm.common.types.service import ServiceStop
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.actions import Plan, Step
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_unfinished


def plan_stopped(service: Service, stop: ServiceStop, tasks: Sequence[Task]) -> Plan:
    """Returns the plan that shuts down all tasks of a stopped service, and drops the status of an unfinished
    update.

    The update is not needed, because every task has the current spec when the service starts again. Only
    canaries outlast the stop. The completed tasks of a job are left alone.
    """
    actions: list[act.Action] = [
        act.ChangeTask(task, TaskState.SHUTDOWN, act.SERVICE_STOPPED, grace_ns=stop.grace_ns)
        for task in tasks
        if task.is_wanted and not (service.spec.mode.is_job and task.status.state is TaskState.COMPLETE)
    ]
    if service.update_status is not None and is_unfinished(service):
        actions.append(act.SetUpdateStatus(None))
    return Plan(tuple(Step(service, (action,)) for action in actions))


def restart_steps(service: Service, tasks: Sequence[Task]) -> list[Step]:
    """Returns the steps that give a new task to each slot whose last task has ended and was not replaced because
    of the restart policy.

    The steps only change the stop reason of those tasks, and the orchestrator then fills the slots. There are no
    steps for a scheduled job.
    """
    if service.schedule is not None:
        return []
    newest = {task.slot_key: task for task in sorted(tasks, key=lambda task: (task.created_at, task.id))}
    return [
        Step(service, (act.ChangeTask(task, TaskState.SHUTDOWN, act.SERVICE_STARTED),))
        for task in newest.values()
        if act.is_given_up(task)
    ]


def started(service: Service, by_name: Callable[[str], Service | None]) -> Service:
    """Returns a service that a user has stopped as no longer stopped, so that it gets tasks again. Any other
    service is returned unchanged.

    The service waits for its dependencies again, unless one of them is stopped or removed: then the user has
    chosen to start the service alone.
    """
    if service.stopped is None:
        return service
    needed = (by_name(dependency.service) for dependency in service.spec.pyswarm.depends_on)
    waits = all(other is not None and other.stopped is None for other in needed)
    met = None if waits else service.dependencies_met or service.stopped.at
    return replace(service, stopped=None, dependencies_met=met)
