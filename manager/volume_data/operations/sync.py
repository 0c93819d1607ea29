"""Writes the files that a client sends into an existing volume. Pure.

The tasks run until the node has all files. They are stopped while it compares and writes, because a program may
save its data only when it ends. From there on the operation needs no client, and its end starts the tasks again.
"""

from collections.abc import Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from pyswarm.common.causes import Stage
from pyswarm.common.types import Volume
from pyswarm.common.types.baseline import EditOrder
from pyswarm.common.types.operation import Operation, OperationSpec, StreamEnd
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.steps import Order, Run
from pyswarm.proto import jobs as actions

KIND = "sync"


class _Data(msgspec.Struct, frozen=True):
    node_id: str
    name: str
    sender: StreamEnd


def begin(tx: Transaction, volume: Volume, sender: StreamEnd) -> Operation:
    """Starts the operation that writes a client's files into the volume. The gateway at ``sender`` sends their
    archive.
    """
    name = on_host(hostname_of(tx.view, volume), volume.spec.name)
    spec = OperationSpec(kind=KIND, name=name, labels=volume.spec.labels, volumes=(volume.id,))
    return steps.begin(tx, spec, _Data(volume.node_id, volume.spec.name, sender), Stage.RECEIVING)


def next_step(_view: View, op: Operation) -> Run:
    """Returns the node's job for the present step of writing a client's files into a volume: to receive the files,
    or to write them. The operation's ``result`` stays empty, unless nothing was written because the volume has
    changed.
    """

    def then(_tx: Transaction, results: Sequence[bytes]) -> Operation:
        if op.stage is Stage.RECEIVING:
            return steps.advanced(op, Stage.WRITING, stops=op.spec.volumes, is_committed=True)
        return steps.completed(op, "nothing was written: the volume has changed" if results[0] else "")

    order = _order(op, actions.RECEIVE_EDITS) if op.stage is Stage.RECEIVING else _order(op, actions.WRITE_EDITS)
    return Run([order], then)


def cleanup(_view: View, op: Operation) -> Sequence[Order]:
    """Returns the job that removes the client's files which the node has received for a failed or cancelled
    operation.
    """
    return [_order(op, actions.DISCARD_EDITS)]


def _order(op: Operation, action: actions.JobKind[EditOrder, Any]) -> Order:
    data = steps.data_of(op, _Data)
    order = EditOrder(volume=data.name, archive=replace(data.sender, id=op.id))
    return Order.of(data.node_id, action, order)
