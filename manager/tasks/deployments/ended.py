"""Finds the services that are meant to end although they have no job's mode, such as the migration of a stack. A
rollback does not run them, as it runs no job. Pure.

What counts is how a service has run in the deployment to which the rollback returns. Its present tasks do not
tell: a broken server may exit with 0, and a broken migration fails.

The rollback stops and updates such a service, or creates it stopped. It then gives each replica a completed task
that has never run. So the service is up to date, and a deployment of the same spec does not run it either.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common.services.replicas import is_meant_to_end
from pyswarm.common.types import Service, ServiceSpec, TaskState, TaskStatus
from pyswarm.common.types.deployment import Deployment
from pyswarm.common.types.service import ServiceStop
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.commit import create_task
from pyswarm.manager.tasks.orchestrator.fitness import Fitness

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


def record_ended(tx: Transaction, project: str, removed: Sequence[str] = ()) -> None:
    """Stores which services have run to their end in the deployment that the project's newest entry replaces.
    ``removed`` are such services that the new entry's first change has removed already.
    """
    for previous in history_of(tx.view, project)[-2:-1]:
        tx.update(replace(previous, ended=tuple(sorted({*ended_in(tx.view, previous), *removed}))))


def stop(tx: Transaction, name: str) -> Service:
    """Stops a service, so that it starts no task, and returns the service."""
    service = tx.view.services.find(name)
    tx.update(replace(service, stopped=service.stopped or ServiceStop(at=tx.now), update_status=None))
    return tx.view.services.find(name)


def places_of(view: View, name: str) -> list[tuple[int, str]]:
    """Returns the slot number and a node's ID for each of the service's replicas. That is the node of the
    replica's last task, or else a node that suits the service.
    """
    service = view.services.find(name)
    fitting = [node.id for node in filter(Fitness(service, {}).is_open, view.nodes.values())]
    tasks = sorted(view.tasks.by_service(service.id), key=lambda task: task.created_at)
    last = {t.slot_key: t.node_id for t in tasks if t.is_placed and t.desired_state is not TaskState.REMOVE}
    if service.spec.mode.is_global:
        return [(0, node_id) for node_id in sorted({*last.values(), *fitting})]
    spare_id = min(fitting or (node.id for node in view.nodes.values()))
    return [(slot, last.get(slot, spare_id)) for slot in range(1, service.spec.replicas + 1)]


def skip_run(tx: Transaction, place: tuple[int, str], name: str) -> bool:
    """Ends the tasks of one of a service's replicas, and adds a completed task with the service's present spec.
    ``place`` is an item of ``places_of``. Returns True for ``update_each``.
    """
    service, (slot, node_id) = tx.view.services.find(name), place
    for task in [task for task in tx.view.tasks.by_slot(service.id, slot or node_id) if task.is_wanted]:
        tx.update(replace(task.with_stop_reason(act.SERVICE_STOPPED), desired_state=TaskState.SHUTDOWN))
    # An ended task without a node would be deleted.
    action = act.CreateTask(slot, TaskState.SHUTDOWN, act.UPDATE, node_id, detail=_SKIPPED)
    task = create_task(tx, service, action)
    status = TaskStatus(timestamp=tx.now, state=TaskState.COMPLETE, message="skipped", ended_at=tx.now)
    tx.update(replace(task.with_stop_reason(act.not_restarted(_SKIPPED)), status=status))
    return True


def start(tx: Transaction, name: str) -> None:
    """Ends the stop of a service whose runs are skipped."""
    tx.update(replace(tx.view.services.find(name), stopped=None, update_status=None))


def _has_ended(view: View, service: Service, spec: ServiceSpec) -> bool:
    """Returns whether the last task of each replica that has run the image of ``spec`` has exited with 0, and is
    meant to end.
    """
    if spec.mode.is_job or not is_meant_to_end(service, spec.task_template):
        return False
    last = {
        task.slot_key: task.status.state
        for task in sorted(view.tasks.by_service(service.id), key=lambda task: task.created_at)
        if task.spec.container_spec.image == spec.image and (task.status.has_process or task.status.state.ended)
    }
    return set(last.values()) == {TaskState.COMPLETE}
