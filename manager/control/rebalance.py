"""Answers ``pyswarm swarm rebalance``, which moves tasks so that they are spread evenly over the nodes."""

from pyswarm.common.types import Task
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import list_reply, object_reply
from pyswarm.manager.tasks.rebalance.moves import planned_moves, start_move
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class RebalanceControl(ControlHandlers):
    """Handles the calls that plan a rebalancing of tasks and move one task. Runs on the leader only."""

    @handles(calls.PLAN_REBALANCE)
    async def plan(self, _request: pb.Empty, _context: HandlerContext) -> pb.ListReply:
        """Returns the moves of tasks that would even out the nodes, in the order in which to make them."""
        await self._raft.read_barrier()
        return list_reply([move async for move in planned_moves(self._store.view, Slices(self._clock))])

    @handles(calls.MOVE_TASK)
    async def move(self, request: pb.MoveTaskRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Starts moving one slot of a service to another node, and returns the slot's new task."""

        def build(tx: Transaction) -> Task:
            return start_move(tx, tx.view.services.find(request.ref), request.slot, request.node)

        return object_reply(await self._store.update(build, reason="task move"))
