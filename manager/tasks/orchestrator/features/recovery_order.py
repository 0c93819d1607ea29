"""Starts the services that a recovery brings back in the order of their dependencies. Pure.

A recovery gates a service again, so that its new tasks are held as at its first start (``dependencies.py``).
Running tasks are left alone.

1. The service waits only for the dependencies that a recovery brings back too, also through other services: a web
   server that depends on a completed migration waits for the migration's database.
2. It waits while an operation recovers such a dependency's data, and then until the dependency meets its
   condition.
3. It does not wait for a dependency that is stopped, whose tasks are no longer restarted, or that has had
   ``MAX_START`` to start.
4. A service without data that depends on a recovered service, and has no serving task, is brought back too. Its
   replicas get new tasks with a fresh count of restarts. Stopped services, jobs, and completed or paused tasks are
   left alone. The orchestrator finds these services afterwards, as one transaction may not hold them all.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Dependency, Service, Task, TaskState, Volume
from pyswarm.common.types.operation import RECOVERY_KINDS, OperationState
from pyswarm.common.types.service import ServiceRecovery
from pyswarm.manager.access.users.confined_stacks import find_dependency
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.dataset import Dataset, has_current_standby
from pyswarm.manager.resources.volume_records.mounts import named_volumes
from pyswarm.manager.tasks.orchestrator.actions import (
    DEPENDENCY_RECOVERED,
    OF_ITS_VOLUME,
    ChangeTask,
    Step,
    held_successor,
    is_given_up,
)
from pyswarm.manager.tasks.orchestrator.commit import carry_out
from pyswarm.manager.tasks.orchestrator.features.dependencies import describe_unmet
from pyswarm.manager.tasks.orchestrator.gates import waits_after_recovery

#: For how long a recovered service may try to start before the services that depend on it start without it.
MAX_START = timedelta(minutes=10)


def start_in_order(tx: Transaction, service_ids: Iterable[str]) -> None:
    """Records that a recovery starts these services, so that their new tasks wait for their dependencies. Call it
    in the transaction that lets the tasks run again.
    """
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
    start = held_successor(task, task.reason, "its dependencies", task.restarts)
    carry_out(tx, Step(tx.view.services.find(task.service_id), (stop, start)))


def is_new_recovery(old: Service | None, new: Service, now: datetime) -> bool:
    """Returns whether a recovery has brought the service back since it was ``old``. That is None for a new leader,
    whose predecessor may not have found the dependents of a recent recovery.
    """
    if old is None:
        return _is_recent(new, now)
    # The end of the wait changes the record too.
    has_wait_ended = waits_after_recovery(old) and not waits_after_recovery(new)
    return new.recovery != old.recovery and not has_wait_ended


def is_failing_dependent(view: View, service: Service, recovered_ids: Collection[str]) -> bool:
    """Returns whether rule 4 has yet to bring the service back, after the recovery of one of these services."""
    if service.dependencies_met is None or waits_after_recovery(service):
        return False
    for _, needed in _all_dependencies(view, service):
        if needed.id not in recovered_ids or needed.recovery is None or needed.stopped is not None:
            continue
        if service.recovery is None or service.recovery.at < needed.recovery.at:
            return bool(_tasks_to_renew(view, service))
    return False


def gate_dependent(tx: Transaction, service_id: str, recovered_ids: Collection[str]) -> bool:
    """Gates a service, so that its tasks are renewed. Returns False if it is no longer a failing dependent."""
    service = tx.view.services.get(service_id)
    if service is None or not is_failing_dependent(tx.view, service, recovered_ids):
        return False
    tx.update(replace(service, recovery=ServiceRecovery(at=tx.now, is_waiting=True)))
    return True


def _tasks_to_renew(view: View, service: Service) -> list[Task]:
    """Returns the newest task of each replica that rule 4 brings back, if a dependency is recovered."""
    # A sidecar gets new tasks together with its owner.
    is_sidecar = bool(versions_of(service).newest.template.pyswarm.network_service)
    if service.stopped is not None or service.spec.mode.is_job or is_sidecar:
        return []
    tasks = view.tasks.by_service(service.id)
    if any(task.is_serving or (task.is_wanted and task.status.is_paused) for task in tasks):
        return []
    newest = _newest_tasks(tasks)
    if any(named_volumes(task) for task in newest):
        return []
    unfinished = (task for task in newest if task.status.state is not TaskState.COMPLETE)
    return [task for task in unfinished if task.is_wanted or is_given_up(task)]


def renewal_steps(view: View, service: Service, now: datetime) -> list[Step]:
    """Returns the steps that replace the tasks which a gated service without data had before the recovery by held
    tasks with a fresh count of restarts.
    """
    # While the clock is behind, the new tasks would seem to be older than the recovery too.
    if service.recovery is None or now < service.recovery.at:
        return []
    steps = []
    for task in _tasks_to_renew(view, service):
        is_fresh = task.desired_state is TaskState.READY and not task.restarts
        if is_fresh or task.created_at >= service.recovery.at:
            continue
        in_slot = view.tasks.by_slot(service.id, task.slot_key)
        old = (other for other in in_slot if other.is_wanted or other.id == task.id)
        stops = [ChangeTask(other, TaskState.SHUTDOWN, DEPENDENCY_RECOVERED) for other in old]
        start = held_successor(task, DEPENDENCY_RECOVERED, "its dependencies")
        steps.append(Step(service, (*stops, start)))
    return steps


def _newest_tasks(tasks: Iterable[Task]) -> list[Task]:
    """Returns the newest task of each replica."""
    ordered = sorted(tasks, key=lambda task: (task.created_at, task.is_wanted, task.id))
    return list({task.slot_key: task for task in ordered}.values())


def waits_for_recovery(view: View, service: Service, now: datetime) -> str:
    """Returns a text such as ``waiting for db to be healthy (0 of 1 tasks)`` for a service that a recovery has
    gated, or an empty string if its tasks may start.
    """
    # The agent holds a sidecar for its owner, whose task may not run before the sidecar listens on its port.
    owner = versions_of(service).newest.template.pyswarm.network_service
    dependencies = list(_all_dependencies(view, service))
    recovering_ids = _ids_awaiting_data(view, service, {needed.id for _, needed in dependencies}, now)
    missing = {}
    for dependency, needed in dependencies:
        if dependency.service == owner or needed.stopped is not None or needed.spec.mode.is_job:
            continue
        tasks = view.tasks.by_service(needed.id)
        if needed.id in recovering_ids:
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


def _ids_awaiting_data(view: View, service: Service, needed_ids: set[str], now: datetime) -> set[str]:
    """Returns the IDs of those dependencies of ``service`` that have a volume which is being recovered."""
    awaiting_ids: set[str] = set()
    for volume in view.volumes.values():
        user_ids = needed_ids.intersection(claim.service_id for claim in volume.claims)
        if not user_ids:
            continue
        # A synchronous standby takes over without an operation, at about the same time as other standbys.
        takes_over = Dataset(volume).is_lost(view) and has_current_standby(volume) and _is_recent(service, now)
        if takes_over or _has_running_recovery(view, volume):
            awaiting_ids |= user_ids
    return awaiting_ids


def _has_running_recovery(view: View, volume: Volume) -> bool:
    for op in view.operations.values():
        if op.state is not OperationState.RUNNING or op.spec.kind not in RECOVERY_KINDS:
            continue
        # The failover of a node locks the node's ID, and begins its volumes' own operations one after the other.
        is_locked = volume.id in op.spec.volumes or volume.node_id in op.spec.volumes
        if volume.id in op.stops or (is_locked and Dataset(volume).is_lost(view)):
            return True
    return False


def _is_starting(service: Service, tasks: Sequence[Task], now: datetime) -> bool:
    """Returns whether a recovery has brought the service back, and one of its tasks may still come up."""
    if not waits_after_recovery(service) and not _is_recent(service, now):
        return False
    if not any(task.is_wanted for task in tasks):
        # A service that a restore has just started gets its tasks a moment later.
        return not any(is_given_up(task) for task in _newest_tasks(tasks))
    return any(task.is_wanted and not task.is_serving for task in tasks)


def _is_recent(service: Service, now: datetime) -> bool:
    return service.recovery is not None and abs(now - service.recovery.at) < MAX_START
