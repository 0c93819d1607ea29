"""Gives a plain volume a size: copies its files into a new file system, which then takes its place. Pure.

The tasks are stopped only once the node has found that the files fit, and has made the file system.
"""

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from pyswarm.common.errors import NotFound
from pyswarm.common.types import Volume
from pyswarm.common.types.conversion import VolumeConversion
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.manager.operations import steps
from pyswarm.manager.operations.steps import Order, Run
from pyswarm.manager.state import Transaction, View
from pyswarm.manager.volumes.stranded import hostname_of

KIND = "conversion"
_PREPARING, _COPYING, _SWITCHING = "preparing", "copying", "switching"
_ACTIONS = {_PREPARING: "conversion.prepare", _COPYING: "conversion.copy", _SWITCHING: "conversion.switch"}


class _Data(msgspec.Struct, frozen=True):
    node_id: str
    name: str
    settings: VolumeSettings

    def order(self, action: str) -> Order:
        body = VolumeConversion(
            name=self.name, size_bytes=self.settings.size_bytes, file_system=self.settings.file_system
        )
        return Order(self.node_id, action, msgspec.msgpack.encode(body))


def begin(tx: Transaction, volume: Volume) -> Operation:
    """Stores the operation, at whose end the stored volume has the settings of ``volume``."""
    steps.require_upgraded(tx.view.nodes.find(volume.node_id))
    name = f"{hostname_of(tx.view, volume)}/{volume.spec.name}"
    spec = OperationSpec(kind=KIND, name=name, labels=volume.spec.labels, volumes=(volume.id,))
    return steps.begin(tx, spec, _Data(volume.node_id, volume.spec.name, volume.settings), _PREPARING)


def next_step(_view: View, op: Operation) -> Run:
    """The node's job for the present step."""
    data = steps.data_of(op, _Data)

    def then(tx: Transaction, _results: Sequence[bytes]) -> Operation:
        if op.step == _PREPARING:
            return steps.advanced(op, _COPYING, stops=op.spec.volumes)
        if op.step == _COPYING:
            return steps.advanced(op, _SWITCHING, is_committed=True)
        volume = tx.view.volumes.get(op.spec.volumes[0])
        if volume is None:
            raise NotFound(f"volume {op.spec.name} was removed")
        tx.update(replace(volume, settings=data.settings))
        return steps.completed(op)

    return Run([data.order(_ACTIONS[op.step])], then)


def cleanup(_view: View, op: Operation) -> Sequence[Order]:
    """Removes the copy."""
    return [steps.data_of(op, _Data).order("conversion.abort")]
