"""The operation that carries a project's rollback with data through, so that it needs no client. Pure.

1. It waits for the restore of the data (``restore.py``), which leaves the services stopped. An earlier attempt may
   have made that restore already.
2. The leader then gives the services their earlier specs, and starts them (``control/projects/rollback.py``).

The operation fails with its restore, and is cancelled only through that restore, which knows until when the
services can go on with their present data.
"""

from collections.abc import Sequence
from datetime import datetime

import msgspec
from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.security.origin import Origin
from pyswarm.common.types.operation import Operation, OperationSpec, OperationState
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.steps import LeaderWork, Order, Run, WaitForChange
from pyswarm.manager.volume_data.projects import restore

KIND = "rollback"


class ConfirmedRollback(msgspec.Struct, frozen=True, kw_only=True):
    """What a user has asked for, as the operation stores it."""

    #: The deployment to which the project returns.
    number: int
    #: The token of the lock under which the rollback has begun.
    token: str
    #: The user, whose rights apply to each change.
    origin: Origin
    #: The node ID of the manager that has forwarded the request, if any.
    forwarded_by: str = ""
    #: The operation that restores the data. It is empty if an earlier attempt has done that.
    restore_id: str = ""


def begin(tx: Transaction, project: str, confirmed: ConfirmedRollback) -> Operation:
    """Stores the operation of a project's rollback, and returns it."""
    spec = OperationSpec(kind=KIND, name=project, labels={STACK_LABEL: project}, volumes=(_lock_name(project),))
    op = steps.begin(tx, spec, confirmed, "rolling the services back")
    tx.update(replace(op, is_committed=True))
    return op


def confirmed_of(op: Operation) -> ConfirmedRollback:
    """Returns the request that a running rollback carries out."""
    return steps.data_of(op, ConfirmedRollback)


def under_way(view: View, project: str) -> Operation | None:
    """Returns the operation that is still going to roll the project back, or None."""
    op = steps.running_on(view, _lock_name(project))
    if op is None or op.state is not OperationState.RUNNING:
        return None
    restoring = view.operations.get(confirmed_of(op).restore_id)
    return None if restoring is not None and _has_failed(restoring) else op


def to_cancel(view: View, op: Operation) -> Operation:
    """Returns the operation that the cancellation of ``op`` applies to. That is ``op`` itself, or the restore for
    which a rollback waits.
    """
    if op.spec.kind != KIND or op.state is not OperationState.RUNNING:
        return op
    restoring = view.operations.get(confirmed_of(op).restore_id)
    return op if restoring is None or restoring.state.ended else restoring


def begun_since(view: View, project: str, since: datetime) -> tuple[str, ...]:
    """Returns the IDs of the project's restore, if any, and then of its rollback, if a rollback has begun at or
    after ``since``. Otherwise the result is empty.
    """
    recent = [op for op in view.operations.values() if op.spec.name == project and op.created_at >= since]
    rollback_ids = [op.id for op in recent if op.spec.kind == KIND]
    restore_ids = [op.id for op in recent if op.spec.kind == restore.KIND]
    return (*restore_ids[-1:], rollback_ids[-1]) if rollback_ids else ()


def next_step(view: View, op: Operation) -> Run | LeaderWork | WaitForChange:
    """Returns the next step of a project's rollback, or what it waits for."""
    if restore_id := confirmed_of(op).restore_id:
        restoring = view.operations.find(restore_id)
        if restoring.state is OperationState.RUNNING:
            return WaitForChange(f"the {steps.title(restoring)}")
        if _has_failed(restoring):
            return Run((), lambda _tx, _results: steps.aborted(op, restoring.error))
    return LeaderWork(lambda warnings: steps.completed(replace(op, warnings=tuple(warnings))))


def cleanup(_view: View, _op: Operation) -> Sequence[Order]:
    """Returns no cleanup jobs, as a rollback gives nodes no jobs of its own."""
    return ()


def _has_failed(restoring: Operation) -> bool:
    return restoring.state not in (OperationState.RUNNING, OperationState.COMPLETED)


def _lock_name(project: str) -> str:
    """Returns the name that keeps a second rollback from beginning, as a volume's ID does for other operations."""
    return f"rollback {project}"
