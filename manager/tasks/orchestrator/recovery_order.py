"""Starts the services that a recovery brings back in the order of their dependencies. Pure.

A recovery gates a service again, so that its new tasks are held as at its first start (``plan_dependencies.py``).
Running tasks are left alone.

1. The service waits only for the dependencies that a recovery brings back too, also through other services: a web
   server that depends on a completed migration waits for the migration's database.
2. It waits while an operation recovers such a dependency's data, and then until the dependency meets its
   condition.
3. It does not wait for a dependency that is stopped, whose tasks are no longer restarted, or that has had
   ``MAX_START`` to start.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.compatibility import features
from pyswarm.common.types import Dependency, Service, Task, TaskState, Volume
from pyswarm.common.types.operation import RECOVERY_KINDS, OperationState
from pyswarm.common.types.service import ServiceRecovery
from pyswarm.manager.access.users.isolation import find_dependency
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.copies import has_current_standby, is_lost
from pyswarm.manager.tasks.orchestrator.actions import OF_ITS_VOLUME, ChangeTask, CreateTask, Step
from pyswarm.manager.tasks.orchestrator.commit import carry_out
from pyswarm.manager.tasks.orchestrator.plan_dependencies import describe_unmet, waits_after_recovery

#: For how long a recovered service may try to start before the services that depend on it start without it.
MAX_START = timedelta(minutes=10)


def start_in_order(tx: Transaction, service_ids: Iterable[str]) -> None:
    """Records that a recovery starts these services, so that their new tasks wait for their dependencies. Call it
    in the transaction that lets the tasks run again.
    """
    if not tx.can_store(features.RECOVERY_ORDER):
        return
    for service_id in sorted(set(service_ids)):
        service = tx.view.services.get(service_id)
        if service is None or service.spec.mode.is_job:
            continue
        is_waiting = bool(service.spec.pyswarm.depends_on)
        tx.update(replace(service, recovery=ServiceRecovery(at=tx.now, is_waiting=is_waiting)))
        if is_waiting:
            for task in list(tx.view.tasks.by_service(service_id)):
                if task.desired_state is TaskState.RUNNING and not task.is_placed and not task.status.state.ended:
                    _hold(tx, task)


def _hold(tx: Transaction, task: Task) -> None:
    """Replaces a task that would start as soon as it has a node by a held task. A task's desired state cannot go
    back to READY.
    """
    stop = ChangeTask(task, TaskState.SHUTDOWN, f"recovery{OF_ITS_VOLUME}")
    node_id = "" if task.slot else task.node_id
    start = CreateTask(
        task.slot, TaskState.READY, task.reason, node_id, held_for="its dependencies", restarts=task.restarts
    )
    carry_out(tx, Step(tx.view.services.find(task.service_id), (stop, start)))


def waits_for_recovery(view: View, service: Service, now: datetime) -> str:
    """Returns a text such as ``waiting for db to be healthy (0 of 1 tasks)`` for a service that a recovery has
    gated, or an empty string if its tasks may start.
    """
    # The agent holds a sidecar for its owner, whose task may not run before the sidecar listens on its port.
    owner = service.spec.task_template.pyswarm.network_service
    missing = {}
    for dependency, needed in _all_dependencies(view, service):
        if dependency.service == owner or needed.stopped is not None or needed.spec.mode.is_job:
            continue
        tasks = view.tasks.by_service(needed.id)
        if _is_data_on_its_way(view, service, needed, now):
            missing[needed.id] = f"the data of {dependency.service} to be recovered"
        elif _is_starting(needed, tasks, now) and (text := describe_unmet(dependency, needed, tasks, now)):
            missing[needed.id] = text
    return f"waiting for {', '.join(missing.values())}" if missing else ""


def _all_dependencies(view: View, service: Service) -> Iterator[tuple[Dependency, Service]]:
    """Yields the service's direct and indirect dependencies that exist, each with the service that it names."""
    seen_ids, unvisited = {service.id}, [service]
    while unvisited:
        for dependency in unvisited.pop().spec.pyswarm.depends_on:
            # The first service's spec decides what is hidden, because its tasks show the result.
            needed = find_dependency(view, service.spec, dependency.service)
            if needed is None:
                continue
            yield dependency, needed
            if needed.id not in seen_ids:
                seen_ids.add(needed.id)
                unvisited.append(needed)


def _is_data_on_its_way(view: View, service: Service, needed: Service, now: datetime) -> bool:
    """Returns whether a volume of ``needed``, on which ``service`` depends, is being recovered."""
    for volume in view.volumes.values():
        if all(claim.service_id != needed.id for claim in volume.claims):
            continue
        # A synchronous standby takes over without an operation, at about the same time as other standbys.
        takes_over = is_lost(view, volume) and has_current_standby(volume) and _is_recent(service, now)
        if takes_over or _has_running_recovery(view, volume):
            return True
    return False


def _has_running_recovery(view: View, volume: Volume) -> bool:
    for op in view.operations.values():
        if op.state is not OperationState.RUNNING or op.spec.kind not in RECOVERY_KINDS:
            continue
        # The failover of a node locks the node's ID, and begins its volumes' own operations one after the other.
        is_locked = volume.id in op.spec.volumes or volume.node_id in op.spec.volumes
        if volume.id in op.stops or (is_locked and is_lost(view, volume)):
            return True
    return False


def _is_starting(service: Service, tasks: Iterable[Task], now: datetime) -> bool:
    """Returns whether a recovery has brought the service back, and one of its tasks may still come up."""
    if not waits_after_recovery(service) and not _is_recent(service, now):
        return False
    return any(task.is_wanted and not task.is_serving for task in tasks)


def _is_recent(service: Service, now: datetime) -> bool:
    return service.recovery is not None and abs(now - service.recovery.at) < MAX_START
