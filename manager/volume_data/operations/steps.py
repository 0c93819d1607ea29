"""What operations of all kinds consist of, and the changes of their stored state. Pure."""

from collections.abc import Callable, Iterable, Sequence
from datetime import datetime, timedelta
from typing import Any, NamedTuple, Protocol, TypeVar

import msgspec
from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.compatibility import features
from pyswarm.common.compatibility.node_formats import read_by
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import FailedPrecondition, LimitReached
from pyswarm.common.ids import new_id
from pyswarm.common.types import Node
from pyswarm.common.types.operation import Operation, OperationSpec, OperationState
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.proto.jobs import JobKind, Request, Result
from pyswarm.proto.queries import decode_body, encode_body

T = TypeVar("T")

MAX_RUNNING = 200
#: Operations that have ended are listed for a day, but only the latest of them.
KEEP_FOR, MAX_KEPT = timedelta(days=1), 200
DRAIN = "drain"
#: The kind that only reports the deletion of backups for lack of space, which later operations must not hide.
EVICTION = "eviction"


class Order(NamedTuple):
    """A job for a node (``agent.volumes.jobs``). Two orders that name each other's node as ``peer`` get a
    stream."""

    node_id: str
    action: str
    body: bytes = b""
    peer: str = ""

    @staticmethod
    def of(node_id: str, action: JobKind[Request, Any], request: Request, peer: str = "") -> "Order":
        """The order for one of the jobs in ``proto.jobs``."""
        return Order(node_id, action.name, encode_body(request, action.request), peer)


class Run(NamedTuple):
    """Has nodes do their jobs at once, at most one each. ``then`` gets the results in the same order, and returns
    the operation as it is to be stored, together with whatever else it changes in the transaction.
    ``on_error`` does so in place of a failure, for a step that the operation can do without."""

    orders: Sequence[Order]
    then: Callable[[Transaction, Sequence[bytes]], Operation]
    on_error: Callable[[str], Operation] | None = None


class Wait(NamedTuple):
    """Nothing is to be done until something changes. ``why`` follows "waiting for"."""

    why: str


class Kind(Protocol):
    """A module that decides about the operations of one kind. A PyswarmError from it fails the operation."""

    def next_step(self, view: View, op: Operation) -> Run | Wait:
        """What to do now. It is asked only while the tasks of ``op.stops`` are stopped."""
        ...

    def cleanup(self, view: View, op: Operation) -> Sequence[Order]:
        """The orders that remove what a failed or cancelled operation has left."""
        ...


def begin(
    tx: Transaction,
    spec: OperationSpec,
    data: msgspec.Struct,
    step: str,
    *,
    stops: tuple[str, ...] = (),
    preempt: bool = False,
) -> Operation:
    """Stores a new operation. Raises FailedPrecondition if another one uses one of its volumes; with ``preempt``
    that one fails instead."""
    for volume_id in spec.volumes:
        while preempt and (other := running_on(tx.view, volume_id)) is not None:
            failed = aborted(other, f"it was interrupted by the {spec.kind} of {spec.name}")
            tx.update(replace(failed, spec=replace(other.spec, volumes=())))
        require_idle(tx.view, volume_id)
        if (other := preemptible_on(tx.view, volume_id)) is not None:
            ending = other if other.is_committed else aborted(other, "")
            tx.update(replace(ending, spec=replace(other.spec, volumes=())))
    if len(unfinished(tx.view)) >= MAX_RUNNING:
        raise LimitReached(f"{MAX_RUNNING} operations are running, which is the limit: try again later")
    op = Operation(id=new_id(), spec=spec, step=step, data=msgspec.msgpack.encode(data), stops=stops)
    tx.create(op)
    return tx.view.operations.find(op.id)


def unfinished(view: View) -> list[Operation]:
    """The operations that have not ended."""
    return [op for op in view.operations.values() if not op.state.ended]


def running_on(view: View, volume_id: str) -> Operation | None:
    """The operation that uses a volume, unless it is preemptible."""
    return next(
        (op for op in unfinished(view) if volume_id in op.spec.volumes and not op.spec.is_preemptible), None
    )


def preemptible_on(view: View, volume_id: str) -> Operation | None:
    """The operation that uses a volume only until another one begins."""
    return next((op for op in unfinished(view) if volume_id in op.spec.volumes and op.spec.is_preemptible), None)


def require_idle(view: View, volume_id: str) -> None:
    """Raises FailedPrecondition while an operation uses the volume."""
    if (op := running_on(view, volume_id)) is not None:
        raise FailedPrecondition(
            f"the {title(op)} is in progress: wait for it, or run "
            f"{quoted_command('pyswarm operation cancel', op.id[:12])}"
        )


def require_upgraded(node: Node, needed_format: int = features.VOLUME_JOBS) -> None:
    """Raises FailedPrecondition for a node whose release does no jobs, or not those of a later feature."""
    if read_by(node.description) < needed_format:
        name = node.display_name
        raise FailedPrecondition(f"{name} runs an earlier release of pyswarm: upgrade it first")


def title(op: Operation) -> str:
    """``move of h1/data``, for messages."""
    return f"{op.spec.kind} of {op.spec.name}"


def data_of(op: Operation, of: type[T]) -> T:
    """What the operation's kind has stored with it."""
    return decoded(op.data, of)


def result_of(action: JobKind[Any, Result], data: bytes) -> Result:
    """The result of a job. Raises FailedPrecondition."""
    return decoded(data, action.result)


def decoded(data: bytes, of: type[T]) -> T:
    """Decodes what a node may have made up. Raises FailedPrecondition."""
    try:
        return decode_body(data, of)
    except UNREADABLE_DATA as exc:
        raise FailedPrecondition(f"a node's response cannot be decoded: {exc}") from exc


def advanced(op: Operation, step: str, data: msgspec.Struct | None = None, **fields: Any) -> Operation:
    """The operation at its next step, which may have the same name."""
    stored = op.data if data is None else msgspec.msgpack.encode(data)
    return replace(op, step=step, data=stored, sequence=op.sequence + 1, retries=0, **fields)


def repeated(op: Operation) -> Operation:
    """The operation with its present step begun again."""
    return replace(op, sequence=op.sequence + 1, retries=op.retries + 1)


def completed(op: Operation, result: str = "") -> Operation:
    """The operation after its last step."""
    return replace(op, state=OperationState.COMPLETED, step="", data=b"", stops=(), result=result)


def aborted(op: Operation, error: str) -> Operation:
    """The operation after it has failed or, without an ``error``, was cancelled. Its tasks may start at once."""
    if op.state is not OperationState.RUNNING:
        return op
    return replace(op, state=OperationState.ABORTING, sequence=op.sequence + 1, stops=(), error=error)


def cleaned_up(op: Operation, warnings: Sequence[str] = ()) -> Operation:
    """The end of an aborted operation."""
    state = OperationState.FAILED if op.error else OperationState.CANCELLED
    return replace(op, state=state, data=b"", stops=(), warnings=(*op.warnings, *warnings))


def cancelled(op: Operation) -> Operation:
    """The operation after a user has cancelled it. Raises FailedPrecondition if it is too late."""
    if op.state in (OperationState.COMPLETED, OperationState.FAILED):
        raise FailedPrecondition(f"the {title(op)} has already {op.state.value}")
    if op.is_committed and op.state is OperationState.RUNNING:
        raise FailedPrecondition(f"the {title(op)} is about to complete, and can no longer be cancelled")
    return aborted(op, "")


def expired(operations: Iterable[Operation], now: datetime) -> list[Operation]:
    """The ended operations that are no longer kept."""
    ended = sorted((op for op in operations if op.state.ended), key=lambda op: op.updated_at, reverse=True)
    return [
        op
        for rank, op in enumerate(ended)
        if (rank >= MAX_KEPT and op.spec.kind != EVICTION) or now - op.updated_at > KEEP_FOR
    ]
