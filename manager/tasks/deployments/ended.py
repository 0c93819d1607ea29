"""Finds the services that are meant to end although they have no job's mode, such as the migration of a stack. A
rollback does not run them, as it runs no job. Pure.

What counts is how a service has run in the deployment to which the rollback returns. Its present tasks do not
tell: a broken server may exit with 0, and a broken migration fails.

The rollback stops such a service, updates it, and gives each replica a completed task that has never run. So the
service is up to date, and a deployment of the same spec does not run it either.
"""

from msgspec.structs import replace

from pyswarm.common.types import Service, ServiceSpec, Task, TaskState, TaskStatus
from pyswarm.common.types.deployment import Deployment
from pyswarm.common.types.service import ServiceStop
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.commit import create_task

_SKIPPED = "a rollback has skipped this run"


def ended_in(view: View, deployment: Deployment) -> tuple[str, ...]:
    """Returns the names of the services that have run to their end in the deployment that is still in effect. For
    a service that is stopped or removed, what the deployment has recorded stays valid.
    """
    names = []
    for spec in deployment.spec.services:
        service = view.services.by_name(spec.name)
        is_idle = service is None or service.stopped is not None
        if (is_idle and spec.name in deployment.ended) or (service and _has_ended(view, service, spec)):
            names.append(spec.name)
    return tuple(names)


def record_ended(tx: Transaction, project: str) -> None:
    """Stores which services have run to their end in the deployment that the project's newest entry replaces."""
    for previous in history_of(tx.view, project)[-2:-1]:
        tx.update(replace(previous, ended=ended_in(tx.view, previous)))


def stop(tx: Transaction, name: str) -> None:
    """Stops a service, so that its update starts no task."""
    service = tx.view.services.find(name)
    tx.update(replace(service, stopped=service.stopped or ServiceStop(at=tx.now), update_status=None))


def last_tasks(view: View, name: str) -> list[Task]:
    """Returns the last task that had a node of each of the service's replicas."""
    service = view.services.find(name)
    tasks = sorted(view.tasks.by_service(service.id), key=lambda task: task.created_at)
    last = {task.slot_key: task for task in tasks if task.is_placed and task.desired_state is not TaskState.REMOVE}
    return [task for task in last.values() if task.slot <= service.spec.replicas]


def skip_run(tx: Transaction, last: Task) -> bool:
    """Ends the tasks in the slot of ``last``, and adds a completed task with the service's present spec. Returns
    True for ``update_each``.
    """
    service = tx.view.services.find(last.service_id)
    for task in [task for task in tx.view.tasks.by_slot(service.id, last.slot_key) if task.is_wanted]:
        tx.update(replace(task.with_stop_reason(act.SERVICE_STOPPED), desired_state=TaskState.SHUTDOWN))
    # An ended task without a node would be deleted.
    action = act.CreateTask(last.slot, TaskState.SHUTDOWN, act.UPDATE, last.node_id, detail=_SKIPPED)
    task = create_task(tx, service, action)
    status = TaskStatus(timestamp=tx.now, state=TaskState.COMPLETE, message="skipped", ended_at=tx.now)
    tx.update(replace(task.with_stop_reason(act.not_restarted(_SKIPPED)), status=status))
    return True


def start(tx: Transaction, name: str) -> None:
    """Ends the stop of a service whose runs are skipped."""
    tx.update(replace(tx.view.services.find(name), stopped=None, update_status=None))


def _has_ended(view: View, service: Service, spec: ServiceSpec) -> bool:
    """Returns whether the last task of each replica that has run the image of ``spec`` has exited with 0, and is
    not restarted. A service with a port or a domain is a server, however its tasks end.
    """
    is_server = service.endpoint.ports or service.endpoint.domains
    if is_server or spec.mode.is_job or spec.task_template.restart_policy.condition == "any":
        return False
    last = {
        task.slot_key: task.status.state
        for task in sorted(view.tasks.by_service(service.id), key=lambda task: task.created_at)
        if task.spec.container_spec.image == spec.image and (task.status.has_process or task.status.state.ended)
    }
    return set(last.values()) == {TaskState.COMPLETE}
