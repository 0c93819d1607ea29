"""The building blocks of all long operations, and the changes of their stored state. Pure.

The leader asks an operation's ``Kind`` for the next step, which is a ``Run``, a ``LeaderWork`` or a
``WaitForChange``. A ``Run`` gives nodes their ``Order``, and then stores the operation at its next step. A failed
or cancelled operation is *aborting* until its nodes have cleaned up.
"""

from collections.abc import Callable, Iterable, Sequence
from datetime import datetime, timedelta
from typing import Any, NamedTuple, Protocol, TypeVar

import msgspec
from msgspec.structs import replace

from pyswarm.common.causes import ErrorCause, Stage
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.docker.labels import SOURCE_LABEL
from pyswarm.common.errors import FailedPrecondition, LimitReached, PyswarmError, Refusal, causes_of
from pyswarm.common.ids import new_id
from pyswarm.common.services.project_texts import operation_title
from pyswarm.common.types import Node, NodeState
from pyswarm.common.types.operation import RECOVERY_KINDS, Operation, OperationSpec, OperationState
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.volume_data.operations.stages import words_of
from pyswarm.proto.jobs import JobKind, Request, Result
from pyswarm.proto.queries import decode_body, encode_body

T = TypeVar("T")

MAX_RUNNING = 200
#: Operations that have ended are listed for a day, but only the latest of them.
KEEP_FOR, MAX_KEPT = timedelta(days=1), 200
DRAIN, DRILL, REHEARSAL = "drain", "drill", "rehearsal"
#: The kinds that start a sealed copy. A rehearsal has its own kind, as its failure says nothing about the backups.
DRILL_KINDS = (DRILL, REHEARSAL)
#: The kind of operation that only reports backups which were deleted for lack of space. Later operations do not
#: push it out of the list.
EVICTION = "eviction"


class Order(NamedTuple):
    """A job on volumes for a node (``agent.volumes.jobs``): the name of the ``action``, and its encoded request.
    Two orders that name each other's node as ``peer`` get a byte stream between them.
    """

    node_id: str
    action: str
    body: bytes = b""
    peer: str = ""
    #: For a job that deletes a copy, the node that has the other one. It must answer each time before the order is
    #: sent, because the store has a dead node as ready for a while, above all after an election.
    witness: str = ""

    @staticmethod
    def of(node_id: str, action: JobKind[Request, Any], request: Request, peer: str = "") -> "Order":
        """Returns the order for a node to do one of the jobs in ``proto.jobs``, with the request encoded."""
        return Order(node_id, action.name, encode_body(request, action.request), peer)


class Run(NamedTuple):
    """A step of an operation: jobs that nodes do at the same time, at most one each, and what follows from their
    results.

    ``then`` gets the results in the same order, and returns the operation as it is to be stored. It may change
    other objects in the same transaction. If the step fails, ``on_error`` gets the error and returns the
    operation to store, which is otherwise aborted.
    """

    orders: Sequence[Order]
    then: Callable[[Transaction, Sequence[bytes]], Operation]
    on_error: Callable[[PyswarmError], Operation] | None = None


class LeaderWork(NamedTuple):
    """A step of an operation that the leader's Control service makes, because its changes are checked and audited
    as a user's requests are. A new leader repeats the step. ``then`` gets the warnings, and returns the operation
    as it is to be stored.
    """

    then: Callable[[Sequence[str]], Operation]


class WaitForChange(NamedTuple):
    """The answer of an operation that can do nothing until something changes. ``why`` completes the words "waiting
    for".
    """

    why: str


class Kind(Protocol):
    """The interface of a module that decides the steps of one kind of operation. A PyswarmError from ``next_step``
    fails the operation, after some retries if the error is retryable.
    """

    def next_step(self, view: View, op: Operation) -> Run | LeaderWork | WaitForChange:
        """Returns the operation's next step, or what it waits for. The loop stops the tasks of the volumes in
        ``op.stops`` before it runs a step.
        """
        ...

    def cleanup(self, view: View, op: Operation) -> Sequence[Order]:
        """Returns the orders that remove what a failed or cancelled operation has left on nodes."""
        ...


def begin(
    tx: Transaction,
    spec: OperationSpec,
    data: msgspec.Struct,
    step: Stage | str,
    *,
    stops: tuple[str, ...] = (),
    preempt: bool = False,
    beside_kind: str = "",
    warnings: tuple[str, ...] = (),
) -> Operation:
    """Stores a new operation, and returns it. The tasks of the volumes in ``stops`` are stopped before its first
    step.

    Raises FailedPrecondition if another operation uses one of the volumes in ``spec``. With ``preempt``, that
    operation fails instead. A preemptible operation, such as a backup by the swarm's default schedule, gives
    way unless it is of ``beside_kind``, and a drill gives way to a failover or a restore. The backup before a
    deployment gives way to no other backup. Raises LimitReached if ``MAX_RUNNING`` operations are unfinished.
    """
    if is_recovery(spec):
        interrupt_drills(tx, "a failover or a restore")
    for volume_id in spec.volumes:
        while preempt and (other := running_on(tx.view, volume_id)) is not None:
            failed = aborted(other, f"it was interrupted by the {spec.kind} of {spec.name}")
            tx.update(replace(failed, spec=replace(other.spec, volumes=())))
        require_idle(tx.view, volume_id)
        for other in preemptible_on(tx.view, volume_id):
            if other.spec.kind == beside_kind or (other.spec.is_for_deployment and other.spec.kind == spec.kind):
                continue
            ending = other if other.is_committed else aborted(other, "")
            tx.update(replace(ending, spec=replace(other.spec, volumes=())))
    if len(unfinished(tx.view)) >= MAX_RUNNING:
        raise LimitReached(f"{MAX_RUNNING} operations are running, which is the limit: try again later")
    op = Operation(id=new_id(), spec=spec, data=msgspec.msgpack.encode(data), stops=stops, warnings=warnings)
    tx.create(_at_step(op, step))
    return tx.view.operations.find(op.id)


def is_recovery(spec: OperationSpec) -> bool:
    """Returns whether an operation is a failover or a restore of data. The upload with which ``compose up`` fills
    the new volume of a project's directory has the kind ``restore`` too, but recovers nothing.
    """
    is_upload = spec.kind == "restore" and SOURCE_LABEL in spec.labels
    return spec.kind in RECOVERY_KINDS and not is_upload


def interrupt_drills(tx: Transaction, cause: str) -> None:
    """Aborts the drill that is running, if there is one. ``cause`` completes the words "it was interrupted by"."""
    for op in unfinished(tx.view):
        if op.spec.kind in DRILL_KINDS and op.state is OperationState.RUNNING:
            tx.update(aborted(op, f"it was interrupted by {cause}"))


def unfinished(view: View) -> list[Operation]:
    """Returns the operations that have not ended."""
    return [op for op in view.operations.values() if not op.state.ended]


def running_on(view: View, volume_id: str) -> Operation | None:
    """Returns the unfinished operation that has locked the volume, or None. Preemptible operations, such as
    backups by the swarm's default schedule, do not count.
    """
    return next(
        (op for op in unfinished(view) if volume_id in op.spec.volumes and not op.spec.is_preemptible), None
    )


def preemptible_on(view: View, volume_id: str) -> list[Operation]:
    """Returns the unfinished preemptible operations on the volume, which give way to other operations."""
    return [op for op in unfinished(view) if volume_id in op.spec.volumes and op.spec.is_preemptible]


def require_idle(view: View, volume_id: str) -> None:
    """Raises FailedPrecondition while an operation uses the volume, unless that operation is preemptible, as a
    backup by the swarm's default schedule is.
    """
    if (op := running_on(view, volume_id)) is not None:
        raise FailedPrecondition(
            f"the {title(op)} is in progress: wait for it, or run "
            f"{quoted_command('pyswarm operation cancel', op.id[:12])}"
        )


def require_reported(node: Node) -> None:
    """Raises Refusal if the node has joined but never reported, so that nothing is known about its host."""
    if node.status.state is NodeState.UNKNOWN:
        raise Refusal(f"{node.display_name} has not connected to the leader yet", "wait until it is ready")


def title(op: Operation) -> str:
    """Returns the operation's name for messages, such as ``move of h1/data``."""
    return operation_title(op.spec.kind, op.spec.name)


def data_of(op: Operation, of: type[T]) -> T:
    """Returns the state that the operation's kind has stored with it, decoded as the type ``of``."""
    return decoded(op.data, of)


def result_of(action: JobKind[Any, Result], data: bytes) -> Result:
    """Returns the decoded result of a node's job. Raises FailedPrecondition if it cannot be decoded."""
    return decoded(data, action.result)


def decoded(data: bytes, of: type[T]) -> T:
    """Decodes untrusted bytes from a node as the type ``of``. Raises FailedPrecondition if they are invalid."""
    try:
        return decode_body(data, of)
    except UNREADABLE_DATA as exc:
        raise FailedPrecondition(f"a node's response cannot be decoded: {exc}") from exc


def advanced(op: Operation, step: Stage | str, data: msgspec.Struct | None = None, **fields: Any) -> Operation:
    """Returns the operation at its next step, which may have the same name. ``data`` replaces its stored state,
    and ``fields`` its other fields.
    """
    stored = op.data if data is None else msgspec.msgpack.encode(data)
    return replace(_at_step(op, step), data=stored, sequence=op.sequence + 1, retries=0, **fields)


def _at_step(op: Operation, step: Stage | str) -> Operation:
    """Returns the operation with the words and the stage of a step. Its own words keep its stage."""
    if isinstance(step, Stage):
        return replace(op, step=words_of(step), stage=step)
    return op if step == op.step else replace(op, step=step, stage=None)


def stage_of(op: Operation) -> Stage:
    """Returns the stage of an operation whose kind has stages. Raises KeyError if the operation has none."""
    if op.stage is None:
        raise KeyError(op.step)
    return op.stage


def with_step_retried(op: Operation) -> Operation:
    """Returns the operation set up to retry its present step."""
    return replace(op, sequence=op.sequence + 1, retries=op.retries + 1)


def completed(op: Operation, result: str = "") -> Operation:
    """Returns the operation marked as completed, with its result."""
    return replace(_at_step(op, ""), state=OperationState.COMPLETED, data=b"", stops=(), result=result)


def aborted(op: Operation, error: str, causes: Iterable[ErrorCause] = ()) -> Operation:
    """Returns the operation marked as aborting: it has failed with ``error`` or, if that is empty, was cancelled.
    The tasks that it has stopped may start at once. An operation that is not running is returned as it is.
    """
    if op.state is not OperationState.RUNNING:
        return op
    return replace(
        op,
        state=OperationState.ABORTING,
        sequence=op.sequence + 1,
        stops=(),
        error=error,
        causes=tuple(dict.fromkeys(causes)),
    )


def aborted_by(op: Operation, error: PyswarmError) -> Operation:
    """Returns the operation as aborting with the text and the causes of an error."""
    return aborted(op, str(error), causes_of(error))


def cleaned_up(op: Operation, warnings: Sequence[str] = ()) -> Operation:
    """Returns an aborted operation in its final state, failed or cancelled, once its nodes have cleaned up."""
    state = OperationState.FAILED if op.error else OperationState.CANCELLED
    return replace(op, state=state, data=b"", stops=(), warnings=(*op.warnings, *warnings))


def cancelled(op: Operation) -> Operation:
    """Returns the operation as aborted by a user's cancellation. Raises FailedPrecondition if it is too late to
    cancel.
    """
    if op.state in (OperationState.COMPLETED, OperationState.FAILED):
        raise FailedPrecondition(f"the {title(op)} has already {op.state.value}")
    if op.is_committed and op.state is OperationState.RUNNING:
        raise FailedPrecondition(f"the {title(op)} is about to complete, and can no longer be cancelled")
    return aborted(op, "")


def expired(operations: Iterable[Operation], now: datetime) -> list[Operation]:
    """Returns the ended operations to delete: those older than a day, and those beyond the latest ``MAX_KEPT``.
    The limit on their number spares the operations that report backups deleted from a full disk.
    """
    ended = sorted((op for op in operations if op.state.ended), key=lambda op: op.updated_at, reverse=True)
    return [
        op
        for rank, op in enumerate(ended)
        if (rank >= MAX_KEPT and op.spec.kind != EVICTION) or now - op.updated_at > KEEP_FOR
    ]
