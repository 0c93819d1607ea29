"""Writes the orchestrator's planned changes of tasks and services to the store, many in one transaction.

The changes come in steps, which are groups that belong together. A step is skipped if one of its tasks, or for
example its service's spec, has changed since the step was planned.
"""

from collections.abc import Iterable, Sequence
from functools import partial

from msgspec.structs import replace

from pyswarm.common.causes import caused
from pyswarm.common.compatibility.previous_release import NEW_FORMAT
from pyswarm.common.ids import new_id
from pyswarm.common.services.domain_bypass import forbidden_image_ports
from pyswarm.common.services.service_versions import ServiceVersion, versions_of
from pyswarm.common.types import (
    RegistryAuth,
    Service,
    Task,
    TaskEvent,
    TaskState,
    TaskStatus,
)
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.service import ServiceRecovery
from pyswarm.manager.consensus.state import MAX_CHANGES, Store, Transaction, View
from pyswarm.manager.consensus.state.containment import owner_of
from pyswarm.manager.consensus.state.retries import ObjectRetries
from pyswarm.manager.consensus.state.taskhistory import (
    HELD,
    KEPT,
    MADE,
    RELEASED,
    STOPPED,
    given_up,
    with_history_event,
)
from pyswarm.manager.resources.fileversions.following import followed_by, following_specs
from pyswarm.manager.resources.fileversions.present import with_newest
from pyswarm.manager.resources.volume_records.image_mounts import with_image_volumes
from pyswarm.manager.tasks.orchestrator.actions import (
    CREATED,
    HELD_NO_MORE,
    JOB_RUNS,
    SCALE,
    UPDATE,
    ChangeTask,
    CreateTask,
    DeleteTask,
    MeetDependencies,
    NoteVersion,
    OrphanTask,
    RollBack,
    ServiceAction,
    SetCanaries,
    SetDomainPort,
    SetJobStatus,
    Step,
    TaskAction,
    WaitFor,
)
from pyswarm.manager.tasks.orchestrator.dirty import domain_port_of
from pyswarm.manager.tasks.orchestrator.old_settings import with_settings_for_pause
from pyswarm.manager.tasks.orchestrator.past_failures import failures_up_to
from pyswarm.manager.tasks.orchestrator.predecessors import with_facts_of_predecessor, without_excuse
from pyswarm.manager.tasks.orchestrator.rollback import note_version, roll_back
from pyswarm.manager.tasks.orchestrator.start_terms import (
    inherited_ports,
    may_start_slowly,
    must_listen,
    released_from_ports,
)
from pyswarm.manager.tasks.orchestrator.transitions import with_update_status


async def commit_steps(
    store: Store, steps: Sequence[Step], reason: str, retries: ObjectRetries | None = None
) -> Sequence[Step]:
    """Writes steps (groups of planned changes to tasks and services) to the store in batches, and returns the
    steps that were skipped because their service or tasks have changed since planning.

    With ``retries``, a step that raises keeps out only the steps of its own service.
    """
    update_each = store.update_each if retries is None else partial(retries.update_each, _object_of)
    void: list[Step] = []
    for batch in _batches(steps):
        void += await update_each(batch, carry_out, reason=reason, instead=_split_step)
    return void


def tasks_of(step: Step) -> list[Task]:
    """Returns the existing tasks that a step changes or deletes, as the planner saw them."""
    return [a.task for a in step.actions if isinstance(a, TaskAction)]


def _object_of(step: Step) -> FailedObject:
    return FailedObject("service", step.service.id) if step.service is not None else owner_of(tasks_of(step)[0])


def _batches(steps: Iterable[Step]) -> Iterable[list[Step]]:
    """Yields the steps (groups of planned changes) in lists with at most ``MAX_CHANGES`` changes in total, each
    for one transaction. A larger step gets a list to itself.
    """
    batch: list[Step] = []
    changes = 0
    for step in steps:
        if batch and changes + len(step.actions) > MAX_CHANGES:
            yield batch
            batch, changes = [], 0
        batch.append(step)
        changes += len(step.actions)
    if batch:
        yield batch


def _split_step(step: Step) -> Sequence[Step]:
    """Splits a step that is too large for one transaction into smaller steps. Returns an empty list if it cannot
    be split.

    A step can be that large because each change of a task carries the task's whole spec. A plan stops a replica's
    tasks before it creates the next task, so the state after the first half is valid. If the second half is not
    carried out, the replica is planned again. A rollback is split into one step for each secret or config that it
    may write to, and the rollback itself.
    """
    first, service = step.actions[0], step.service
    if isinstance(first, RollBack) and not first.is_noted and service is not None:
        # Each change of a secret or config carries its content, so each gets a step of its own.
        files = followed_by(following_specs(service))
        notes = [Step(service, (NoteVersion(file, first.facts),)) for file in files]
        return [*notes, Step(service, (replace(first, is_noted=True),))]
    middle = len(step.actions) // 2
    halves = step.actions[:middle], step.actions[middle:]
    return [Step(service, half) for half in halves] if middle else []


def carry_out(tx: Transaction, step: Step) -> bool:
    """Applies a step to the transaction, and returns True.

    Returns False, and changes nothing, if one of the step's tasks has changed since planning, or if its service
    was removed, updated, stopped, started or recovered, or has another job status.
    """
    service = None
    if step.service is not None:
        service = tx.view.services.get(step.service.id)
        if service is None or _requested_state(service) != _requested_state(step.service):
            return False
    if not all(_is_unchanged(tx.view, task) for task in tasks_of(step)):
        return False
    for action in step.actions:
        if isinstance(action, TaskAction):
            _change_task(tx, action)
        elif service is None:
            continue
        elif isinstance(action, CreateTask):
            create_task(tx, service, action)
        else:
            service = _changed_service(tx, service, action)
            tx.update(service)
    _end_demands_for_ports(tx, step)
    _end_excuses(tx, step)
    return True


def create_task(tx: Transaction, service: Service, action: CreateTask) -> Task:
    """Creates a task of the service, and returns it as it is stored."""
    versions = versions_of(service)
    version = versions.for_slot(action.slot or action.node_id)
    task = _new_task(tx, service, version, action)
    if version is not versions.newest:
        why = "the stable version, because the update is not promoted"
        task = with_history_event(
            task, TaskEvent(at=tx.now, event=KEPT, why=why, spec_version=service.spec_version)
        )
        # The task requires the same of a node as the slot's old task did.
        task = replace(task, may_lack_node=True)
    task = with_image_volumes(tx.view.volumes.values(), task)
    tx.create(task)
    return tx.view.tasks.get(task.id) or task


def _end_demands_for_ports(tx: Transaction, step: Step) -> None:
    """Spares new tasks the ports of the old tasks that the step has told to stop."""
    for action in step.actions:
        if isinstance(action, ChangeTask) and action.task.status.has_listened:
            for task in released_from_ports(tx.view.tasks.by_slot(action.task.service_id, action.task.slot_key)):
                tx.update(task)


def _end_excuses(tx: Transaction, step: Step) -> None:
    """Makes the update wait for each slot in which the step has stopped a task that had a node."""
    for action in step.actions:
        if isinstance(action, ChangeTask) and action.stop_reason == UPDATE and action.task.is_placed:
            for task in without_excuse(tx.view.tasks.by_slot(action.task.service_id, action.task.slot_key)):
                tx.update(task)


def _requested_state(service: Service) -> tuple[object, ...]:
    """Returns the fields of a service that must not change between planning a step and committing it.

    The spec's version is among them, because a user may send the same spec again.
    """
    is_started = service.stopped is None
    return service.spec, service.spec_version, is_started, service.job_status, service.recovery, service.canaries


def _is_unchanged(view: View, task: Task) -> bool:
    """Returns whether the task is still in the store, and has not changed."""
    current = view.tasks.get(task.id)
    return current is not None and current.version == task.version


def _changed_service(tx: Transaction, service: Service, action: ServiceAction) -> Service:
    """Returns the service with the planned change ``action`` applied.

    A ``RollBack`` or a ``NoteVersion`` also changes other objects in ``tx``, such as the secret and config
    versions that the service gives up.
    """
    if isinstance(action, RollBack):
        return roll_back(tx, service, action)
    if isinstance(action, NoteVersion):
        note_version(tx, service, action)
        return service
    if isinstance(action, MeetDependencies):
        recovery = service.recovery
        if recovery is not None and recovery.is_waiting:
            recovery = ServiceRecovery(at=tx.now)
        return replace(service, dependencies_met=tx.now, recovery=recovery)
    if isinstance(action, SetCanaries):
        return replace(service, canaries=service.canaries and replace(service.canaries, slots=action.slots))
    if isinstance(action, SetJobStatus):
        if _iteration(service) != action.status.job_iteration.index:
            service = replace(service, spec=with_newest(tx.view, service.spec), dependencies_met=None)
        return replace(service, job_status=action.status)
    return with_update_status(service, action.status)


def _change_task(tx: Transaction, action: TaskAction) -> None:
    task = action.task
    if isinstance(action, DeleteTask):
        tx.delete(task)
    elif isinstance(action, OrphanTask):
        tx.update(given_up(task, tx.now, action.message))
    elif isinstance(action, SetDomainPort):
        tx.update(replace(task, domain_port=action.port, domain_target=action.target))
    elif isinstance(action, WaitFor):
        if not task.waiting_for:
            task = with_history_event(task, TaskEvent(at=tx.now, event=HELD, why=action.text))
        tx.update(replace(task, waiting_for=action.text))
    else:
        tx.update(_with_desired_state(tx, task, action))


def _with_desired_state(tx: Transaction, task: Task, action: ChangeTask) -> Task:
    """Returns the task with the action's desired state and stop reason. A permission to start, or a new stop
    reason, is noted in the task's history.

    The text that says for which services the task waits (``waiting_for``) is cleared.
    """
    former_reason = task.stop_reason
    if action.stop_reason:
        task = task.with_stop_reason(action.stop_reason)
    if action.desired.rank <= TaskState.COMPLETE.rank:
        task = with_history_event(
            task, TaskEvent(at=tx.now, event=RELEASED, why=HELD_NO_MORE, detail=action.detail)
        )
    elif task.stop_reason != former_reason:
        task = with_history_event(
            task, TaskEvent(at=tx.now, event=STOPPED, why=task.stop_reason, detail=action.detail)
        )
    if action.grace_ns is not None:
        task = replace(task, stop_grace_ns=action.grace_ns)
    return replace(task, desired_state=action.desired, waiting_for="")


def _new_task(tx: Transaction, service: Service, version: ServiceVersion, action: CreateTask) -> Task:
    made = TaskEvent(
        at=tx.now,
        event=MADE,
        why=_made_because(version, action),
        detail=action.detail,
        spec_version=version.number,
    )
    extras = version.spec.pyswarm
    reason, cause = caused(action.reason)
    task = Task(
        id=new_id(),
        service_id=service.id,
        service_name=version.spec.name,
        service_labels=version.spec.labels,
        slot=action.slot,
        node_id=action.node_id,
        spec=version.template,
        status=TaskStatus(timestamp=tx.now, state=TaskState.NEW, message="created"),
        desired_state=action.desired,
        ports=version.endpoint.ports,
        mesh_network_id=version.endpoint.mesh_network_id,
        domain_port=domain_port_of(version),
        domain_target=version.endpoint.domain_target,
        reason=reason,
        cause=cause,
        log_driver=cluster.spec.log_driver if (cluster := tx.view.cluster) is not None else None,
        spec_version=version.number,
        job_iteration=_iteration(service),
        waiting_for=action.waiting_for,
        restarts=action.restarts,
        image_key=extras.image_key,
        build_architecture=extras.build_architecture,
        paths=service.paths,
        replaces=action.replaces,
        history=(made,),
    )
    if version.pull_auth.value:
        task = replace(task, pull_auth=RegistryAuth(value=version.pull_auth.value))
    task = with_settings_for_pause(tx.view, service, version, task, tx.now)
    task = _with_start_terms(tx, service, version, task)
    if task.ports and service.endpoint.domain_options.is_protected and tx.can_store(NEW_FORMAT):
        others = tx.view.tasks.by_service(service.id)
        task = replace(task, forbidden_image_ports=forbidden_image_ports(service, task, others))
    return (
        with_history_event(task, TaskEvent(at=tx.now, event=HELD, why=action.held_for))
        if action.held_for
        else task
    )


def _with_start_terms(tx: Transaction, service: Service, version: ServiceVersion, task: Task) -> Task:
    """Returns a new task with the terms of its start, and with the failures that came before it."""
    view = tx.view
    in_slot = view.tasks.by_slot(service.id, task.slot_key)
    earlier = sorted(in_slot, key=lambda other: other.created_at, reverse=True)
    if task.spec_version != version.number:
        # The task has kept the old settings, so the attempts of the new release say nothing about it.
        earlier = [other for other in earlier if other.spec_version == task.spec_version]
    task = with_facts_of_predecessor(view, service, task, earlier)
    task = replace(task, must_listen=must_listen(view, version, task, earlier))
    return replace(
        task,
        inherited_ports=inherited_ports(view, service, task, earlier),
        may_start_slowly=may_start_slowly(service, task),
        past_failures=failures_up_to(earlier[0]) if earlier else (),
    )


def _made_because(version: ServiceVersion, action: CreateTask) -> str:
    """Returns the reason for a new task as its history shows it. That is the action's reason, except that
    ``scale`` becomes ``job runs`` for a job, and ``service created`` for a service that was never updated.
    """
    if action.reason != SCALE:
        return caused(action.reason).text
    if version.spec.mode.is_job:
        return JOB_RUNS
    return SCALE if version.number else CREATED


def _iteration(service: Service) -> int | None:
    """Returns the number of a job's current run, or None if the service is not a job."""
    return (service.job_run or 0) if service.spec.mode.is_job else None
