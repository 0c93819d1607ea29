"""Begins the failover of a lost node: its services continue on other nodes, from copies of their volumes."""

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types.operation import Operation
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.host_loss import find_node_id
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.monitoring.status.host_losses import HostLosses
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.volume_data.backups.keeping.catalog import StoresRead
from pyswarm.manager.volume_data.recovery import node_failover
from pyswarm.manager.volume_data.recovery.host_loss import LossPlanner
from pyswarm.proto.control import calls
from pyswarm.proto.queries import INSPECT_BINDS
from pyswarm.proto.v1 import control_pb2 as pb

_ANSWER_TIMEOUT_S = 1.0
#: How long a failover waits for a silent node to count as down. A node is down after a few missed heartbeats, and
#: a new leader allows for more.
_MAX_SILENT_S = 45.0
_POLL_S = 0.2


class NodeFailoverControl(ControlHandlers):
    """Handles the call that starts the failover of a lost node. Runs on the leader only."""

    def __init__(self, shared: ControlContext, losses: HostLosses, stores_read: StoresRead) -> None:
        super().__init__(shared)
        self._losses = losses
        self._stores_read = stores_read

    @handles(calls.FAILOVER_NODE)
    async def fail_over(self, request: pb.FailoverRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Starts the failover of a lost node, whose services then continue on other nodes from copies of their
        volumes, as far as that is possible. Returns the operation.

        If the request has the ``token`` of a plan that the user has seen, the failover starts only if that plan
        still has the same copies and target nodes. If a failover of the node is in progress, its operation is
        returned instead, unless the request has the token of a plan that does more than that failover.
        """
        await self._raft.read_barrier()
        node_id = find_node_id(self._store.view, request.ref)
        await self._wait_until_down_or_answering(node_id)
        await self._stores_read(node_id)
        facts = await self._losses.recovery_facts()

        def build(tx: Transaction) -> Operation:
            planner = LossPlanner(tx.view, tx.now, facts, is_consistent=request.consistent)
            return node_failover.begin(tx, planner.plan(node_id), request.token)

        return object_reply(await self._store.update(build, reason="node failover"))

    async def _wait_until_down_or_answering(self, node_id: str) -> None:
        """Waits until the node either counts as down or answers a query. Raises FailedPrecondition if neither
        happens in time.

        A host that was switched off a moment ago still counts as up, and the user must not be advised to drain it.
        """
        until_s = self._clock.monotonic() + _MAX_SILENT_S
        while not is_gone(self._store.view, node_id):
            answers = await self._queries.ask_all(INSPECT_BINDS, {node_id: []}, at_most_s=_ANSWER_TIMEOUT_S)
            if node_id in answers.replies or not answers.failed[node_id].retryable:
                return
            if self._clock.monotonic() >= until_s:
                name = self._store.view.nodes.display_name(node_id)
                raise FailedPrecondition(f"{name} does not answer, but is not down: switch it off, and try again")
            await self._clock.sleep(_POLL_S)
