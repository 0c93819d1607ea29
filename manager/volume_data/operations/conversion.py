"""Gives an ordinary Docker volume a fixed size: copies its files into a new file system of that size, which then
takes its place. Pure.

The tasks are stopped only once the node has found that the files fit, and has made the file system.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common.causes import Stage
from pyswarm.common.errors import NotFound
from pyswarm.common.types import Volume
from pyswarm.common.types.conversion import CONVERSION, ConversionData, VolumeConversion
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.operations import standby_change, steps
from pyswarm.manager.volume_data.operations.steps import Order, Run
from pyswarm.proto import jobs as actions

_ACTIONS = {
    Stage.PREPARING: actions.PREPARE_CONVERSION,
    Stage.COPYING: actions.COPY_CONVERSION,
    Stage.SWITCHING: actions.SWITCH_CONVERSION,
}


def _order(data: ConversionData, action: actions.JobKind[VolumeConversion, None]) -> Order:
    settings = data.settings
    body = VolumeConversion(name=data.name, size_bytes=settings.size_bytes, file_system=settings.file_system)
    return Order.of(data.node_id, action, body)


def begin(tx: Transaction, volume: Volume) -> Operation:
    """Starts the conversion of an ordinary Docker volume into a volume with a file system of its own, of a fixed
    size. At its end, the stored volume has the settings of ``volume``.
    """
    name = f"{hostname_of(tx.view, volume)}/{volume.spec.name}"
    spec = OperationSpec(kind=CONVERSION, name=name, labels=volume.spec.labels, volumes=(volume.id,))
    data = ConversionData(node_id=volume.node_id, name=volume.spec.name, settings=volume.settings)
    return steps.begin(tx, spec, data, Stage.PREPARING)


def next_step(_view: View, op: Operation) -> Run:
    """Returns the node's job for the present step of converting a volume to a file system of its own: to prepare
    the file system, to copy the files, or to switch to the copy.
    """
    data = steps.data_of(op, ConversionData)

    def then(tx: Transaction, _results: Sequence[bytes]) -> Operation:
        if op.stage is Stage.PREPARING:
            return steps.advanced(op, Stage.COPYING, stops=op.spec.volumes)
        if op.stage is Stage.COPYING:
            return steps.advanced(op, Stage.SWITCHING, is_committed=True)
        volume = tx.view.volumes.get(op.spec.volumes[0])
        if volume is None:
            raise NotFound(f"volume {op.spec.name} was removed")
        tx.update(converted := replace(volume, settings=data.settings))
        if data.settings.is_synchronous:
            return standby_change.continued(op, converted, volume.settings)
        return steps.completed(op)

    return Run([_order(data, _ACTIONS[steps.stage_of(op)])], then)


def cleanup(_view: View, op: Operation) -> Sequence[Order]:
    """Returns the node's job that removes the new file system after a volume's conversion to it has failed."""
    return [_order(steps.data_of(op, ConversionData), actions.ABORT_CONVERSION)]
