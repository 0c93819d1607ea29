"""The operation that waits until a volume has got a synchronous standby (a DRBD replica on another node), or has
given it up. Pure.

``manager.volume_data.synchronous`` does the work, even after this operation has failed. So the operation locks no
volume.
"""

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, NotFound
from pyswarm.common.types import Volume
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.common.types.sync_status import Condition, SyncStatus
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.values.sizes import human_bytes
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.steps import Order, Run, WaitForChange

KIND = "standby-change"
_PASSING = (Condition.PENDING, Condition.RESYNCHRONIZING, Condition.CURRENT, Condition.FAILING_OVER)
_OF_STANDBY = (Condition.NO_HOST, Condition.DEGRADED, Condition.STANDBY_ERROR)


class _Change(msgspec.Struct, frozen=True):
    uid: str
    is_synchronous: bool
    former: VolumeSettings


def begin(tx: Transaction, volume: Volume, former: VolumeSettings) -> Operation:
    """Starts the operation that waits until a volume's synchronous standby is set up or removed, after its
    settings were changed from ``former``.
    """
    name = f"{hostname_of(tx.view, volume)}/{volume.spec.name}"
    spec = OperationSpec(kind=KIND, name=name, labels=volume.spec.labels)
    stored = tx.view.volumes.find(volume.id)
    status = stored.replication.sync_status
    if status is not None and status.condition is Condition.PRIMARY_ERROR and not volume.settings.is_synchronous:
        # Going back may end the error, which would otherwise fail the operation at once.
        tx.update(replace(stored, replication=replace(stored.replication, sync_status=SyncStatus(since=tx.now))))
    return steps.begin(tx, spec, _change(volume, former), _step(volume))


def continued(op: Operation, volume: Volume, former: VolumeSettings) -> Operation:
    """Returns ``op``, such as the conversion of a volume to a file system of its own, turned into an operation
    that waits for the volume's DRBD standby to be set up or removed. So its user waits for that too.
    """
    spec = replace(op.spec, kind=KIND, volumes=())
    return steps.advanced(op, _step(volume), _change(volume, former), spec=spec, stops=(), is_committed=False)


def undo(tx: Transaction, op: Operation) -> None:
    """Gives the volume its former standby settings (none, asynchronous or synchronous) again when the operation
    ``op``, which waits for their change, is cancelled. Does nothing if the volume was removed or switched back
    meanwhile.
    """
    change = steps.data_of(op, _Change)
    volume, former = _volume(tx.view, change), change.former
    if volume is not None and volume.settings.is_synchronous == change.is_synchronous:
        settings = replace(volume.settings, standby=former.standby, is_synchronous=former.is_synchronous)
        tx.update(replace(volume, settings=settings))


def next_step(view: View, op: Operation) -> Run | WaitForChange:
    """Returns the step that completes the operation once the volume's new DRBD standby has all its data, or once
    the volume has given it up, and a wait until then. Raises FailedPrecondition if the hosts are stuck or the
    setting was changed again, and NotFound if the volume was removed.
    """
    change = steps.data_of(op, _Change)
    if (volume := _volume(view, change)) is None:
        raise NotFound("the volume was removed")
    if volume.settings.is_synchronous != change.is_synchronous:
        raise FailedPrecondition("the volume's standby was changed again")
    status, hostname = volume.replication.sync_status, hostname_of(view, volume)
    condition = status.condition if status is not None else Condition.PENDING
    is_ordinary = status is None and not volume.is_on_drbd
    is_done = condition is Condition.CURRENT if change.is_synchronous else is_ordinary
    if is_done:
        return Run((), lambda _tx, _results: steps.completed(op))
    is_stuck = condition not in _PASSING and (change.is_synchronous or condition not in _OF_STANDBY)
    if is_stuck or (is_gone(view, volume.node_id) and condition is Condition.PENDING):
        detail = f" ({status.detail})" if status is not None and status.detail else ""
        what = f"its state is {condition.value}{detail}" if is_stuck else f"{hostname} is down"
        raise FailedPrecondition(f"{what}; the setting stays, and 'pyswarm status' says what to do")
    if status is not None and condition is Condition.RESYNCHRONIZING:
        return WaitForChange(f"the copy: {human_bytes(status.out_of_sync_bytes)} left to send")
    if status is not None and condition is Condition.PENDING and status.detail:
        return WaitForChange(status.detail)
    return WaitForChange("its hosts")


def cleanup(_view: View, _op: Operation) -> Sequence[Order]:
    """Returns no cleanup jobs for a failed change of a volume's standby, as the hosts follow the volume's settings
    by themselves.
    """
    return ()


def _change(volume: Volume, former: VolumeSettings) -> _Change:
    return _Change(volume.uid, volume.settings.is_synchronous, former)


def _step(volume: Volume) -> str:
    return "setting up the standby" if volume.settings.is_synchronous else "ending the replication"


def _volume(view: View, change: _Change) -> Volume | None:
    return next((volume for volume in view.volumes.values() if volume.uid == change.uid), None)
