"""Lists and cancels operations, which are long work on volumes such as backups. Also begins the operations that
move a volume, drain a node of its data, or continue a volume from its standby copy.
"""

from collections.abc import Callable

from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument, PermissionDenied
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.types import Volume, timestamp
from pyswarm.common.types.operation import Operation, OperationProgress, OperationState
from pyswarm.manager.access.users import callers_view, require_caller
from pyswarm.manager.access.users.rights import require_own_group
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.reads import wait_until_readable
from pyswarm.manager.control.replies import list_reply, object_reply
from pyswarm.manager.control.volumes.listing import VolumeControl
from pyswarm.manager.volume_data import drain
from pyswarm.manager.volume_data.operations import failover, move, standby_change, steps
from pyswarm.manager.volume_data.operations.progress import running_parts, with_progress
from pyswarm.manager.volume_data.projects import rollback
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

#: The kinds of operations that only admins begin, and so only admins cancel.
_FOR_ADMINS = frozenset({"move", "drain", "failover", "node-failover"})


class OperationControl(ControlHandlers):
    """Handles the calls that list and cancel operations and that begin moves, drains and failovers of volumes.
    Runs on the leader, except for a list request that accepts stale data.
    """

    def __init__(
        self, shared: ControlContext, volumes: VolumeControl, progress: Callable[[str], OperationProgress]
    ) -> None:
        super().__init__(shared)
        self._volumes = volumes
        self._progress = progress

    @handles(calls.LIST_OPERATIONS, local=lambda request: request.stale)
    async def find(self, request: pb.OperationRequest, _context: HandlerContext) -> pb.ListReply:
        """Returns the status of the operation that the request names, or else of all operations that the caller
        sees, the newest first.
        """
        await wait_until_readable(self._store, self._raft, request.stale)
        view = callers_view(self._store.view)
        found = [view.operations.find(request.ref)] if request.ref else list(view.operations.values())
        return list_reply(
            [
                with_progress(view, op, self._progress)
                for op in sorted(found, key=lambda op: op.created_at, reverse=True)
            ]
        )

    @handles(calls.CANCEL_OPERATION)
    async def cancel(self, request: pb.OperationRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Cancels an operation and each of its running child operations that can still be cancelled. Returns the
        operation.
        """

        def build(tx: Transaction) -> Operation:
            op, caller = callers_view(tx.view).operations.find(request.ref), require_caller(tx.view, ORIGIN.get())
            if caller is not None and caller.role != "admin" and op.spec.kind in _FOR_ADMINS:
                raise PermissionDenied(f"user {caller.name} may not cancel a {op.spec.kind}: ask an admin")
            op = rollback.to_cancel(tx.view, op)
            tx.update(steps.cancelled(op))
            if op.spec.kind == standby_change.KIND and op.state is OperationState.RUNNING:
                standby_change.undo(tx, op)
            for part in running_parts(tx.view, op):
                if not part.is_committed:
                    tx.update(steps.cancelled(part))
            return replace(tx.view.operations.find(op.id), data=b"")

        return object_reply(await self._store.update(build, reason="cancel operation"))

    @handles(calls.MOVE_VOLUME)
    async def move(self, request: pb.MoveVolumeRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Begins to move a volume to another node, together with the other volumes of its group. Returns the
        operation.
        """
        if not request.target:
            raise InvalidArgument("the node to move the volume to is missing")
        volume = await self._volumes.resolve(request.ref)
        return object_reply(
            await self._store.update(
                lambda tx: move.begin(tx, tx.view.volumes.find(volume.id), tx.view.nodes.find(request.target)),
                reason="volume move",
            )
        )

    @handles(calls.DRAIN_NODE)
    async def drain(self, request: pb.OperationRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Begins an operation that moves the volumes in which services keep data from a node to other nodes,
        copies the backups that only this node has, and then drains the node.
        """
        return object_reply(
            await self._store.update(lambda tx: drain.begin(tx, tx.view.nodes.find(request.ref)), reason="drain")
        )

    @handles(calls.PLAN_FAILOVER)
    async def plan_failover(self, request: pb.FailoverRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Returns the plan for continuing the volume ``NAME`` or ``HOST/NAME`` from its standby, and starts
        nothing. For a synchronous volume that waits for its standby, the plan is to continue on the volume's own
        node instead.
        """
        volume = await self._resolve_with_group(request.ref)
        return object_reply(failover.plan(self._store.view, volume, timestamp(self._clock.now())))

    @handles(calls.FAILOVER_VOLUME)
    async def fail_over(self, request: pb.FailoverRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Starts continuing a volume from its standby. A synchronous volume that waits for its standby continues
        on its own node instead. Returns the operation.

        If the request has the ``token`` of a plan that the user has seen, and the volume or its standby has moved
        since, the request is refused.
        """
        volume = await self._resolve_with_group(request.ref)
        return object_reply(
            await self._store.update(
                lambda tx: failover.begin(tx, volume.id, request.token), reason="volume failover"
            )
        )

    async def _resolve_with_group(self, ref: str) -> Volume:
        """Returns the volume that ``ref`` names. Raises PermissionDenied unless the caller sees all volumes that
        must stay on one node with it, and so change their node together with it.
        """
        volume = await self._volumes.resolve(ref)
        view = self._store.view
        require_own_group(require_caller(view, ORIGIN.get()), volume, view)
        return volume
