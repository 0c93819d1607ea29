"""The operation that has one node carry out a drill, and stores the result. Pure.

It locks no volume, so backups and deployments go on meanwhile. A new leader gives the node the same order, and so
finds the job that is running. If the copy of a rehearsal fails, the node gets a second job with today's images.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common.causes import ErrorCause
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.secrets_configs import file_uses
from pyswarm.common.errors import FailedPrecondition, PyswarmError, causes_of
from pyswarm.common.types import Config, Secret
from pyswarm.common.types.backup import Backup, ReadOrder
from pyswarm.common.types.backup_store import RepositoryAccess
from pyswarm.common.types.drill import DrillResult, Rehearsal
from pyswarm.common.types.drill_order import DrillCause, DrillData, DrillOrder, DrillReport
from pyswarm.common.types.operation import Operation, OperationSpec, OperationState
from pyswarm.common.values.sizes import human_size
from pyswarm.manager.access.registries import with_login
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.tasks.deployments.earlier import file_version
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backupstores import grant
from pyswarm.manager.volume_data.drills import rehearsal, results
from pyswarm.manager.volume_data.drills.planner import PlannedDrill
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.steps import DRILL, DRILL_KINDS, REHEARSAL, Order, Run, WaitForChange
from pyswarm.proto import jobs as actions

#: The most that the secrets and configs of a drill may weigh, because the leader repeats its order every second.
MAX_FILES_BYTES = 8 * 1024**2
#: The failures of a rehearsal that the newer images may have caused.
_OF_COPY = (DrillCause.IMAGE, DrillCause.START, DrillCause.CHECK)


class _Data(records.RepositoryUser, frozen=True, kw_only=True):
    drill: PlannedDrill
    #: The backup whose restore has failed. The leader verifies it if the error points to damage.
    backup: Backup | None = None
    #: Why the node's job has ended without a report.
    error: str = ""
    noted_causes: tuple[ErrorCause, ...] = ()
    #: For a rehearsal: the key of its project. Otherwise empty.
    project_key: str = ""
    #: The report of a rehearsal's failed copy, while the copy is tried with today's images.
    failed: DrillReport | None = None


def obstacle(view: View, *, is_scheduled: bool) -> Operation | None:
    """Returns the operation that keeps a drill from beginning, or None: a failover, a restore or another drill. A
    scheduled drill is no obstacle for the drill of a user.
    """
    for op in steps.unfinished(view):
        gives_way = op.spec.is_preemptible or op.state is OperationState.ABORTING
        if steps.is_recovery(op.spec) or (op.spec.kind in DRILL_KINDS and (is_scheduled or not gives_way)):
            return op
    return None


def require_idle(view: View, visible: View) -> None:
    """Raises FailedPrecondition if an operation keeps a user's drill from beginning. The error names that
    operation only if it is in ``visible``, the user's view.
    """
    if (other := obstacle(view, is_scheduled=False)) is None:
        return
    if other.id not in visible.operations:
        raise FailedPrecondition("a drill or a recovery of other data is in progress: try again later")
    command = quoted_command("pyswarm operation wait", other.id[:12])
    raise FailedPrecondition(f"the {steps.title(other)} is in progress: retry after {command}")


def begin(tx: Transaction, drill: PlannedDrill, *, is_scheduled: bool, project_key: str = "") -> Operation:
    """Starts a drill that has no ``obstacle``, which with a ``project_key`` is a rehearsal. A scheduled drill that
    is running gives way.
    """
    steps.interrupt_drills(tx, "a drill that a user has started")
    users = [records.RepositoryUser(repository=part.backup.repository) for part in drill.restored]
    first, *others = users or [records.RepositoryUser()]
    data = _Data(repository=first.repository, others=tuple(others), drill=drill, project_key=project_key)
    kind, labels = REHEARSAL if project_key else DRILL, {STACK_LABEL: drill.project}
    spec = OperationSpec(kind=kind, name=drill.project, labels=labels, is_preemptible=is_scheduled)
    return steps.begin(tx, spec, data, f"running on {drill.shown.hostname}")


def next_step(view: View, op: Operation) -> Run | WaitForChange:
    """Returns the node's job, after which the result is stored. Returns a wait while the copy of an earlier drill
    is being removed, or while the backups are pruned.
    """
    data = steps.data_of(op, _Data)
    if data.error:
        return Run(
            [],
            lambda tx, _results: _ended(
                tx, op, data, DrillReport(error=data.error, noted_causes=data.noted_causes)
            ),
        )
    if any(other.spec.kind in DRILL_KINDS and other.id != op.id for other in steps.unfinished(view)):
        return WaitForChange("the removal of an earlier drill's copy")

    def then(tx: Transaction, replies: Sequence[bytes]) -> Operation:
        return _ended(tx, op, data, steps.result_of(actions.RUN_DRILL, replies[0]))

    def on_error(error: PyswarmError) -> Operation:
        return steps.advanced(op, op.step, replace(data, error=str(error), noted_causes=causes_of(error)))

    drill = data.drill if data.failed is None else rehearsal.with_todays_images(data.drill)
    try:
        job = Order.of(drill.node_id, actions.RUN_DRILL, _order(view, op, drill))
    except FailedPrecondition as exc:
        failed = on_error(exc)
        return Run([], lambda _tx, _results: failed)
    return records.wait_for_pruning(view, op) or Run([job], then, on_error)


def cleanup(_view: View, op: Operation) -> Sequence[Order]:
    """Returns the order that ends the node's job, which then removes the copy."""
    return [Order.of(steps.data_of(op, _Data).drill.node_id, actions.NOTHING, None)]


def _order(view: View, op: Operation, drill: PlannedDrill) -> DrillOrder:
    """Returns the order for the node, with all that is secret and so is not stored with the operation."""
    parts = {mount.data: DrillData(name=mount.data) for service in drill.services for mount in service.mounts}
    for name, backup, is_file in drill.restored:
        access = grant(view, backup.repository, drill.node_id, RepositoryAccess.READ, op.id)
        parts[name] = DrillData(name=name, backup=ReadOrder(backup=backup, grant=access), is_file=is_file)
    files = _files(view, drill)
    return DrillOrder(
        data=tuple(parts.values()),
        services=tuple(replace(copy, task=with_login(view, copy.task)) for copy in drill.services),
        secrets=tuple(file for file in files if isinstance(file, Secret)),
        configs=tuple(file for file in files if isinstance(file, Config)),
    )


def _files(view: View, drill: PlannedDrill) -> list[Secret | Config]:
    """Returns the secrets and configs of the copies. Raises FailedPrecondition if one is gone, or if they are too
    large.
    """
    uses = {use.key: use for service in drill.services for use in file_uses(service.task.spec.container_spec)}
    files = []
    for use in uses.values():
        if (file := file_version(view, drill.project, use.kind, use.id)) is None:
            raise FailedPrecondition(f"{use.kind} {use.name} was removed during the drill")
        files.append(file)
    if sum(len(file.spec.data) for file in files) > MAX_FILES_BYTES:
        raise FailedPrecondition(f"the secrets, configs and mounted files exceed {human_size(MAX_FILES_BYTES)}")
    return files


def _ended(tx: Transaction, op: Operation, data: _Data, report: DrillReport) -> Operation:
    """Stores the drill's result, and returns the operation as completed or failed. A rehearsal whose copy has
    failed goes on to its second job instead. Its failure is stored before, as that job may be cancelled.
    """
    drill = data.drill
    report = results.judged(tx.view, drill, results.bounded(report, drill.shown))
    plan = replace(drill.shown, operation_id=op.id)
    report, baseline = (report, None) if data.failed is None else (data.failed, report)
    result = DrillResult(at=tx.now, plan=plan, report=report)
    if data.project_key:
        outcome = Rehearsal(id=drill.project, result=result, baseline=baseline, project_key=data.project_key)
        rehearsal.record(tx, replace(outcome, is_scheduled=op.spec.is_preemptible))
        if baseline is None and report.cause in _OF_COPY:
            return steps.advanced(op, f"trying today's images on {plan.hostname}", replace(data, failed=report))
    else:
        results.record(tx, drill.project, result)
    if not report.error:
        return steps.completed(op, report.level.value)
    for name, backup, _ in drill.restored:
        if name == report.failed_data:
            op = steps.advanced(op, op.step, replace(data, backup=backup))
    return steps.aborted(op, report.error, report.noted_causes)
