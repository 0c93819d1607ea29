"""The operation that waits until both hosts of a volume with a synchronous standby (a DRBD replica) have grown it
to the size in its settings. Pure.
"""

from collections.abc import Sequence

import msgspec

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Volume
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.common.types.sync_status import Condition
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.steps import Order, Run, WaitForChange
from pyswarm.manager.volume_data.operations.switchover import is_working, status_of

KIND = "growth"


class _Growth(msgspec.Struct, frozen=True):
    volume_id: str


def begin(tx: Transaction, volume: Volume) -> Operation:
    """Starts the operation that waits for a volume that DRBD replicates to grow to its new size. It cannot be
    cancelled, as the two hosts follow the volume's settings in any case.
    """
    name = f"{hostname_of(tx.view, volume)}/{volume.spec.name}"
    spec = OperationSpec(kind=KIND, name=name, labels=volume.spec.labels)
    op = steps.begin(tx, spec, _Growth(volume.id), "growing on both hosts")
    tx.update(steps.advanced(op, op.step, is_committed=True))
    return tx.view.operations.find(op.id)


def next_step(view: View, op: Operation) -> Run | WaitForChange:
    """Returns the step that completes the growth of a DRBD volume once its primary host has reported the new size,
    and a wait until then. Raises FailedPrecondition if the volume cannot grow now.
    """
    volume = view.volumes.get(steps.data_of(op, _Growth).volume_id)
    if volume is None or not volume.is_on_drbd:
        raise FailedPrecondition("the volume was moved, removed or changed meanwhile: see 'pyswarm volume ls'")
    status = status_of(volume)
    if status.size_bytes >= volume.settings.size_bytes:
        return Run((), lambda _tx, _results: steps.completed(op))
    if not is_working(view, volume) or (status.condition is Condition.CURRENT and status.detail):
        why = status.detail or f"its state is {status.condition.value}"
        raise FailedPrecondition(f"{why}; the size stays set, and the volume grows once that is resolved")
    return WaitForChange("the resynchronization" if status.condition is Condition.RESYNCHRONIZING else "its hosts")


def cleanup(_view: View, _op: Operation) -> Sequence[Order]:
    """Returns no cleanup jobs, as the growth of a volume is never undone."""
    return ()
