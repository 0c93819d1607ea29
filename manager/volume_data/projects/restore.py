"""The operation that restores all data of a Compose project. Pure.

Its *parts* are operations that each replace one volume's data (``backups/restoring/replacement.py``), and it keeps
them in step: all restore their new data beside the old, the services stop, all swap old and new, and the services
start. A host path that is a mount point is restored after the stop. A failure before the step of swapping leaves
the old data in place, and starts the services that were stopped for it. A failure in that step leaves them
stopped, as some volumes may have been swapped and others not.

The operation also restores volumes together that belong to no single project. It then only keeps the volumes'
tasks from running during the swap, and stops their services if a swap fails.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from datetime import datetime
from itertools import takewhile

import msgspec
from msgspec.structs import replace

from pyswarm.common.causes import Stage
from pyswarm.common.command_lines import in_quotes, option, quoted_command
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.text import abridged
from pyswarm.common.types import Service
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.operation import Operation, OperationSpec, OperationState
from pyswarm.common.types.service import ServiceStop
from pyswarm.manager.consensus.state import MAX_CHANGES, Transaction, View
from pyswarm.manager.consensus.state.statuses import is_on_live_node
from pyswarm.manager.resources.volume_records.ownership import NO_STACK, stacks_in, stacks_label
from pyswarm.manager.tasks.orchestrator.features.recovery_order import start_in_order
from pyswarm.manager.tasks.orchestrator.features.stopped import started
from pyswarm.manager.tasks.orchestrator.schedule import resumed
from pyswarm.manager.volume_data.backups.restoring import replacement
from pyswarm.manager.volume_data.backups.restoring.replacement_plan import ReplacementPlan
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.steps import Order, Run, WaitForChange
from pyswarm.manager.volume_data.projects import data

KIND = "project-restore"
#: How many services one transaction starts. It also needs room for the changes that put their starts in order.
_MAX_STARTED = MAX_CHANGES // 4


class _State(msgspec.Struct, frozen=True, kw_only=True):
    """The state that a project's restore stores between its steps."""

    part_ids: tuple[str, ...] = ()
    stays_stopped: bool
    #: The services that it has stopped and is to start again, in the order of their stop.
    stopped_ids: tuple[str, ...] = ()
    #: Why nothing was swapped.
    error: str = ""


def begin(
    tx: Transaction,
    project: str,
    plans: Sequence[ReplacementPlan],
    replaced: str,
    *,
    stays_stopped: bool,
) -> Operation:
    """Starts the restore of a project, with an operation that replaces one volume's data for each of the
    ``plans``. A volume is skipped if a failed earlier attempt has already given it the planned data.

    The former data is kept under names that end in a timestamp, which is the operation's result. If the plans
    bring such data back, ``replaced`` is its timestamp, and else empty. With ``stays_stopped``, the services are
    not started after a successful restore.
    """
    # This name locks the project as a volume's ID does the volume.
    spec = OperationSpec(kind=KIND, name=project, labels={STACK_LABEL: project}, volumes=(f"project {project}",))
    state = _State(stays_stopped=stays_stopped)
    return _begin(tx, spec, state, plans, replaced, _failed_swaps(tx.view, project))


def begin_without_project(tx: Transaction, plans: Sequence[ReplacementPlan]) -> Operation:
    """Starts the restore of volumes whose services are in several projects, or in none."""
    stacks = (stack for planned in plans for stack in stacks_in(planned.volume.spec.labels) or {NO_STACK})
    # No project has such a name, because it contains a slash.
    name = abridged([data.shown(tx.view, planned.volume) for planned in plans])
    spec = OperationSpec(kind=KIND, name=name, labels=stacks_label(stacks))
    return _begin(tx, spec, _State(stays_stopped=False), plans, "", ())


def _begin(
    tx: Transaction,
    spec: OperationSpec,
    state: _State,
    plans: Sequence[ReplacementPlan],
    replaced: str,
    failed: Sequence[Operation],
) -> Operation:
    """Stores the operation that restores several volumes together, and for each plan an operation that replaces
    one volume's data. Returns the former. A volume is skipped if one of the ``failed`` earlier restores has
    already given it the planned data.
    """
    op, part_ids = steps.begin(tx, spec, state, Stage.RESTORING_PARTS), []
    for planned in plans:
        earlier = next(
            (attempt for attempt in failed if _has_planned_data(tx.view, planned, attempt, replaced)), None
        )
        if earlier is not None:
            # A second swap would put its replaced data back, or give the restored data that name.
            text = f"{data.shown(tx.view, planned.volume)} was swapped by an earlier attempt"
            replaced_option = option("--replaced", earlier.result)
            restore = in_quotes(data.project_command(tx.view, op.spec.name, "restore", replaced_option))
            way_back = "" if replaced else f": {restore} brings its data back"
            op = replace(op, warnings=(*op.warnings, text + way_back))
            continue
        part = replacement.begin(tx, planned, plans)
        tx.update(replace(part, spec=replace(part.spec, parent=op.id, labels=spec.labels)))
        part_ids.append(part.id)
    time = replaced or replacement.time_in_name(tx.now)
    tx.update(steps.advanced(op, Stage.RESTORING_PARTS, replace(state, part_ids=tuple(part_ids)), result=time))
    return tx.view.operations.find(op.id)


def _ended_restores(view: View, project: str) -> list[Operation]:
    """Returns the project's ended restores that are still stored, the latest first."""
    own = (op for op in view.operations.values() if (op.spec.kind, op.spec.name) == (KIND, project))
    return sorted((op for op in own if op.state.ended), key=lambda op: op.created_at, reverse=True)


def _failed_swaps(view: View, project: str) -> list[Operation]:
    """Returns the project's restores that failed while swapping the volumes' old data for the new, and so may have
    left only some volumes swapped. Only restores after the last completed one count, and only if the services have
    been stopped ever since.
    """
    stops = [service.stopped for service in data.services_of(view, project) if _is_restarted(service)]
    failed = takewhile(lambda op: op.state is not OperationState.COMPLETED, _ended_restores(view, project))

    def is_stopped_since(op: Operation) -> bool:
        return all(stop and stop.at <= op.updated_at for stop in stops)

    return [op for op in failed if op.stage is Stage.SWAPPING and is_stopped_since(op)]


def _has_planned_data(view: View, planned: ReplacementPlan, op: Operation, replaced: str) -> bool:
    """Returns whether the failed restore ``op`` has already given the volume the data that is planned for it."""
    source, last = planned.source, planned.volume.replacement
    if last is None or not op.created_at <= last.at <= op.updated_at:
        return False
    if not isinstance(source, Backup):
        return not last.backup_id and op.result == replaced
    # A later backup has the same data only if it is of the volume, or of the unsent data that the volume has got.
    origins = {planned.volume.uid}
    origins.update(b.repository.volume_id for b in view.backups.values() if b.original_id == last.backup_id)
    is_later_backup = source.started_at >= last.at and source.repository.volume_id in origins
    return source.original_id == last.backup_id or is_later_backup


def done_since(view: View, project: str, since: datetime, backup_ids: Collection[str]) -> str:
    """Returns the timestamp in the names of the data that the project's last ended restore has set aside, if that
    restore began at or after ``since``, has completed, and has put only backups from ``backup_ids`` in place.
    Otherwise returns an empty text.
    """
    ended = _ended_restores(view, project)
    if not ended:
        return ""
    last = ended[0]
    swaps = (volume.replacement for volume in data.volumes_of(view, project))
    restored_ids = {swap.backup_id for swap in swaps if swap is not None and swap.at >= last.created_at}
    has_completed = last.state is OperationState.COMPLETED and last.created_at >= since
    return last.result if has_completed and restored_ids and restored_ids.issubset(backup_ids) else ""


def running_for(view: View, project: str) -> Operation | None:
    """Returns the project's restore that is in progress, or None."""
    return steps.running_on(view, f"project {project}")


def stopped_service_ids(op: Operation) -> tuple[str, ...]:
    """Returns the IDs of the services that a running restore has stopped, and has not started again."""
    return steps.data_of(op, _State).stopped_ids


def next_step(view: View, op: Operation) -> Run | WaitForChange:
    """Returns the next step of a project's restore, or what it waits for. Each step only changes the swarm's
    stored objects, as a separate operation for each volume gives nodes their jobs.
    """
    state = steps.data_of(op, _State)
    if op.stage is Stage.STARTING_SERVICES:
        return _change(lambda tx: _start(tx, op, state))
    parts = [view.operations.find(part_id) for part_id in state.part_ids]
    failed = [part for part in parts if part.state is not OperationState.RUNNING]
    if op.stage is Stage.SWAPPING:
        if waited := [part for part in parts if part not in failed and part.stage is not Stage.STARTING_TASKS]:
            return WaitForChange(f"the {steps.title(waited[0])}")
        if failed and not _is_of_project(op) and (stop := _stop(view, op, state, _users(view, parts))):
            return stop
        return _change(lambda tx: _swapped(tx, op, state, parts))
    if failed:
        return _change(lambda tx: _give_up(tx, op, state, _error_of(failed[0])))
    if op.stage is Stage.STOPPING_SERVICES:
        stop = _stop(view, op, state, data.services_of(view, op.spec.name))
        return stop or _change(lambda tx: _continue_parts(tx, op, state, Stage.CHECKING_PARTS))
    awaited = Stage.STAGED if op.stage is Stage.RESTORING_PARTS else Stage.CHECKED
    if waited := [part for part in parts if part.stage is not awaited]:
        return WaitForChange(f"the {steps.title(waited[0])}")
    if op.stage is Stage.RESTORING_PARTS:
        # A cancellation from here on would leave the services stopped.
        return _change(lambda _tx: steps.advanced(op, Stage.STOPPING_SERVICES, is_committed=True))
    return _change(lambda tx: _continue_parts(tx, op, state, Stage.SWAPPING))


def cleanup(_view: View, _op: Operation) -> Sequence[Order]:
    """Returns no cleanup jobs for a project's failed restore, as the operation that replaces each volume's data
    cleans up after itself.
    """
    return ()


def _change(change: Callable[[Transaction], Operation]) -> Run:
    return Run((), lambda tx, _results: change(tx))


def _error_of(part: Operation) -> str:
    return f"{part.spec.name}: {part.error or 'cancelled'}"


def _running_parts(view: View, state: _State) -> Iterator[Operation]:
    parts = map(view.operations.get, state.part_ids)
    return (part for part in parts if part is not None and part.state is OperationState.RUNNING)


def _is_of_project(op: Operation) -> bool:
    """Returns whether the restore is that of one project, which it has then locked."""
    return bool(op.spec.volumes)


def _users(view: View, parts: Sequence[Operation]) -> list[Service]:
    """Returns the services that keep data in the volumes of these operations, sorted by name."""
    volumes = (view.volumes.get(volume_id) for part in parts for volume_id in part.spec.volumes)
    ids = {claim.service_id for volume in volumes if volume is not None for claim in volume.claims}
    return sorted(filter(None, map(view.services.get, ids)), key=lambda service: service.spec.name)


def _stop(view: View, op: Operation, state: _State, services: Sequence[Service]) -> Run | WaitForChange | None:
    """Returns the step of a restore that stops the next of the ``services``, a wait for their tasks to end, or
    None once all have stopped. As in ``compose stop``, a service stops once the services that depend on it have
    ended.
    """
    for service in services:
        if service.stopped is not None and _has_tasks(view, service):
            return WaitForChange(f"service {service.spec.name} to stop")
    unstopped = (service for service in services if service.stopped is None)
    running = [service for service in unstopped if _is_restarted(service) or _has_tasks(view, service)]
    if not running:
        return None
    needed = {dependency.service for service in running for dependency in service.spec.pyswarm.depends_on}
    batch = [service.id for service in running if service.spec.name not in needed][: MAX_CHANGES - 1]

    def stop(tx: Transaction) -> Operation:
        found = [service for service in map(tx.view.services.get, batch) if service is not None]
        for service in found:
            tx.update(replace(service, stopped=ServiceStop(at=tx.now)))
        stopped_ids = (*state.stopped_ids, *(service.id for service in found if _is_restarted(service)))
        return steps.advanced(op, op.step, replace(state, stopped_ids=stopped_ids))

    return _change(stop)


def _is_restarted(service: Service) -> bool:
    """Returns whether a service that its project's restore stops is of a kind that is started again afterwards:
    any service but a job service without a schedule. Such a job, like a migration, must not run again on the
    restored data.
    """
    return not service.spec.mode.is_job or service.schedule is not None


def _has_tasks(view: View, service: Service) -> bool:
    tasks = (task for task in view.tasks.by_service(service.id) if not task.status.state.ended)
    return any(task.is_wanted or (task.is_placed and is_on_live_node(view, task)) for task in tasks)


def _continue_parts(tx: Transaction, op: Operation, state: _State, step: str) -> Operation:
    """Advances the parts of a project's restore (the waiting operations that each replace one volume's data) to
    their next step, and returns the restore at ``step``. If a part is no longer running, none is advanced, and the
    restore stays at its present step.

    The restore keeps the tasks of all volumes stopped too, so that not even ``compose start`` runs a task
    meanwhile.
    """
    parts = [replacement.continued(part) for part in _running_parts(tx.view, state)]
    if len(parts) < len(state.part_ids):
        return steps.advanced(op, op.step)
    for part in parts:
        tx.update(part)
    return steps.advanced(op, step, stops=tuple(volume_id for part in parts for volume_id in part.stops))


def _give_up(tx: Transaction, op: Operation, state: _State, error: str) -> Operation:
    """Cancels the still running operations that replace the data of a project's volumes, and returns the project's
    restore at the step that starts the services on their old data.
    """
    for part in list(_running_parts(tx.view, state)):
        tx.update(steps.aborted(part, ""))
    return steps.advanced(
        op, Stage.STARTING_SERVICES, replace(state, error=f"{error}; no data was changed"), stops=()
    )


def _swapped(tx: Transaction, op: Operation, state: _State, parts: Sequence[Operation]) -> Operation:
    """Completes the ``parts`` of a project's restore (one operation for each volume) that have swapped the old
    data for the new, and returns the restore at its next step or as completed. If any part has failed, the restore
    fails, and the services stay stopped.
    """
    op = replace(op, warnings=(*op.warnings, *(warning for part in parts for warning in part.warnings)))
    for part in list(_running_parts(tx.view, state)):
        tx.update(steps.completed(part, part.result))
    if failed := [part for part in parts if part.state is not OperationState.RUNNING]:
        if _is_of_project(op) and (state.stays_stopped or not data.is_stack(tx.view, op.spec.name)):
            compose_start = quoted_command("pyswarm compose", option("-p", op.spec.name), "start")
            commands = [] if state.stays_stopped else [compose_start]
        else:
            # An update starts a stopped service.
            names = (service.spec.name for service in _users(tx.view, parts) if _is_restarted(service))
            commands = [quoted_command("pyswarm service update --force", name) for name in names]
        start = f", and then run {' and '.join(commands)}" if commands else ""
        remedy = f"the services stay stopped: repeat the command{start}"
        return steps.aborted(op, f"{_error_of(failed[0])}; {remedy}")
    return (
        steps.completed(op, op.result)
        if state.stays_stopped
        else steps.advanced(op, Stage.STARTING_SERVICES, stops=())
    )


def _start(tx: Transaction, op: Operation, state: _State) -> Operation:
    """Starts as many of the services that a project's restore has stopped as fit into the transaction, and returns
    the operation, which ends after the last service. Dependencies start first, or the services that need them
    would not wait for them.
    """
    left, started_ids = list(state.stopped_ids), []
    for _ in range(min(len(left), _MAX_STARTED)):
        if (service := tx.view.services.get(left.pop())) is not None and service.stopped is not None:
            changed = started(resumed(service, tx.now), tx.view.services.by_name)
            if not service.spec.mode.is_job:
                # The wait of a first start has no time limit, so the service waits as after any recovery.
                changed = replace(changed, dependencies_met=service.dependencies_met or changed.dependencies_met)
            tx.update(changed)
            started_ids.append(service.id)
    start_in_order(tx, started_ids)
    if left:
        return steps.advanced(op, Stage.STARTING_SERVICES, replace(state, stopped_ids=tuple(left)))
    return steps.aborted(op, state.error) if state.error else steps.completed(op, op.result)
