"""Removes lost nodes, and restores their volumes from backups on other nodes."""

from functools import partial

from msgspec.structs import replace

from pyswarm.common.errors import AlreadyExists, FailedPrecondition, LimitReached, NotFound
from pyswarm.common.types import Volume
from pyswarm.common.types.recovery import PlannedRestore, RecoveryPlan
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.nodes import NodeHandlers
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.monitoring.status.host_losses import HostLosses
from pyswarm.manager.volume_data.backups.keeping.catalog import StoresRead
from pyswarm.manager.volume_data.backups.restoring import restore
from pyswarm.manager.volume_data.changed_secrets import secret_warnings
from pyswarm.manager.volume_data.recovery.placement import plan_recovery
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class RecoveryControl(ControlHandlers):
    """Handles the calls that plan and begin the recovery of lost nodes' volumes from backups. Runs on the leader
    only.
    """

    def __init__(
        self, shared: ControlContext, nodes: NodeHandlers, losses: HostLosses, stores_read: StoresRead
    ) -> None:
        super().__init__(shared)
        self._losses = losses
        self._stores_read = stores_read
        self._nodes = nodes

    @handles(calls.PLAN_RECOVERY)
    async def plan(self, request: pb.RecoveryRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Returns which lost nodes a recovery would remove, and which of their volumes it would restore from
        backups on other nodes. Changes nothing.
        """
        return object_reply(await self._plan(request))

    async def _plan(self, request: pb.RecoveryRequest) -> RecoveryPlan:
        await self._raft.read_barrier()
        unread = await self._stores_read("")
        facts = await self._losses.recovery_facts()
        plan = plan_recovery(
            self._store.view,
            request.lost,
            request.node,
            facts.stray_ids,
            is_consistent=request.consistent,
            path_infos=facts.path_infos,
        )
        view = self._store.view
        copies = ((view.volumes.find(v.volume_id), v.backup_at) for v in plan.volumes if v.backup_at is not None)
        return replace(plan, unread_stores=unread, mismatches=secret_warnings(view, copies))

    @handles(calls.RECOVER_VOLUMES)
    async def recover(self, request: pb.RecoveryRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Removes the lost nodes, and begins to restore their volumes from backups. Returns the plan, in which
        each volume has the ID of the operation that restores it, or the problem that prevents that. The call can
        be retried for the volumes that had a problem.
        """
        plan = await self._plan(request)
        # Removing a node deletes the records of volumes that no slot waits for.
        lost = {volume.id: volume for volume in self._store.view.volumes.values()}
        # The nodes are removed first, so that a host that returns cannot go on writing to its copy.
        for node in plan.nodes:
            if not node.is_removed:
                await self._nodes.remove(node.id, force=True)
        begun = [await self._begin(planned, lost[planned.volume_id]) for planned in plan.volumes]
        return object_reply(replace(plan, volumes=tuple(begun)))

    async def _begin(self, planned: PlannedRestore, lost: Volume) -> PlannedRestore:
        """Begins to restore the volume ``lost`` from a backup, as ``planned``. Returns ``planned`` with the ID of
        the operation that does the work, or with the problem that prevents it.
        """
        if planned.problem:
            return planned
        try:
            operation_id = await self._store.update(
                partial(_begin_restore, planned, lost), reason="recover volume"
            )
        except (AlreadyExists, FailedPrecondition, LimitReached, NotFound) as exc:
            return replace(planned, problem=str(exc))
        return replace(planned, operation_id=operation_id)


def _begin_restore(planned: PlannedRestore, lost: Volume, tx: Transaction) -> str:
    return restore.begin_recovery(tx, lost, planned.backup_id, planned.node_id).id
