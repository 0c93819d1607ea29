"""Finds the restores, failovers, moves and large backups that are running, for the status. Pure.

They are notices and no problems, because they are wanted and end by themselves. An operation is
listed together with its parts. A user who sees only a part, as of a node's failover, gets that part by itself.
"""

from pyswarm.common.types.operation import RECOVERY_KINDS, Operation, OperationState
from pyswarm.common.types.status import RunningOperation
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.ownership import NO_STACK, stacks_in
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.progress import ProgressOf, running_parts, with_progress
from pyswarm.manager.volume_data.projects import restore as project_restore
from pyswarm.manager.volume_data.recovery import node_failover

_LISTED_KINDS = RECOVERY_KINDS | {"move", steps.DRAIN}
#: What users call the kinds whose own names are internal.
_WORDS = {project_restore.KIND: "restore", node_failover.KIND: "failover", "replacement": "restore"}
_MAX_LISTED = 50


def running_operations(view: View, progress_of: ProgressOf) -> tuple[RunningOperation, ...]:
    """Returns the restores, failovers, moves and large backups that are running, the oldest first."""
    running = {op.id: op for op in view.operations.values() if op.state is OperationState.RUNNING}
    listed = [op for op in running.values() if _is_listed(op) and op.spec.parent not in running]
    listed.sort(key=lambda op: (op.created_at, op.id))
    return tuple(_notice(view, op, progress_of) for op in listed[:_MAX_LISTED])


def _is_listed(op: Operation) -> bool:
    return op.spec.kind in _LISTED_KINDS or op.spec.is_large


def _notice(view: View, op: Operation, progress_of: ProgressOf) -> RunningOperation:
    with_parts = [op, *running_parts(view, op)]
    stacks = {stack for part in with_parts for stack in stacks_in(part.spec.labels)}
    shown = with_progress(view, op, progress_of)
    return RunningOperation(
        id=op.id,
        kind=op.spec.kind,
        title=f"The {_WORDS.get(op.spec.kind, op.spec.kind)} of {op.spec.name} is running",
        since=op.created_at,
        projects=tuple(sorted(stacks - {NO_STACK})),
        step=shown.operation.step,
        progress=shown.progress,
        stopped=tuple(sorted({name for part in with_parts for name in _stopped_services(view, part)})),
    )


def _stopped_services(view: View, op: Operation) -> list[str]:
    """Returns the names of the services of which the operation keeps some or all tasks stopped."""
    service_ids = list(project_restore.stopped_service_ids(op)) if op.spec.kind == project_restore.KIND else []
    for volume in filter(None, map(view.volumes.get, op.stops)):
        for claim in volume.claims:
            if any(task.is_wanted for task in view.tasks.by_slot(claim.service_id, claim.slot or volume.node_id)):
                service_ids.append(claim.service_id)
    return [service.spec.name for service in filter(None, map(view.services.get, service_ids))]
