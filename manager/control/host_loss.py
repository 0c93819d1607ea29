"""Says what becomes of each service if a host is lost."""

from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.origin import ORIGIN
from pyswarm.manager.access.users import callers_view, require_caller
from pyswarm.manager.access.users.advice import advice_for_user
from pyswarm.manager.consensus.state import View
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import list_reply
from pyswarm.manager.control.unread_stores import unread_for_caller
from pyswarm.manager.monitoring.status.host_losses import HostLosses
from pyswarm.manager.volume_data.backups.keeping.catalog import StoresRead
from pyswarm.manager.volume_data.recovery.loss_wording import visible_part, with_texts
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class HostLossControl(ControlHandlers):
    """Handles the call that plans what would happen if a host were lost. Runs on the leader only."""

    def __init__(self, shared: ControlContext, losses: HostLosses, stores_read: StoresRead) -> None:
        super().__init__(shared)
        self._losses = losses
        self._stores_read = stores_read

    @handles(calls.PLAN_HOST_LOSS)
    async def plan(self, request: pb.HostLossRequest, _context: HandlerContext) -> pb.ListReply:
        """Returns a plan that says what would become of each service if the node that the request names were lost.
        Without a node, returns the latest such plans for the hosts, which may have been made earlier. Each plan
        has only the part that the caller may see.
        """
        await self._raft.read_barrier()
        view = callers_view(self._store.view)
        caller = require_caller(self._store.view, ORIGIN.get())
        if request.node:
            node_id = find_node_id(view, request.node)
            unread = await self._stores_read(node_id)
            plan = await self._losses.current(node_id, is_consistent=request.consistent)
            plans = [replace(plan, unread_stores=unread_for_caller(caller, unread))]
        else:
            await self._losses.refresh_paths()
            plans = list(await self._losses.recent())
        return list_reply(advice_for_user(caller, with_texts(view, visible_part(plan, view))) for plan in plans)


def find_node_id(view: View, ref: str) -> str:
    """Returns the ID of the node that ``ref`` names. That may be a removed node, if the swarm still has records of
    volumes on it. Raises NotFound if no node matches, and InvalidArgument if several nodes have that name.
    """
    if ref in view.nodes or view.volumes.by_node(ref):
        return ref
    removed_ids = view.volumes.removed_node_ids(ref)
    if not removed_ids:
        return view.nodes.find(ref).id
    meanings = [f"{node_id} (removed, but it has data)" for node_id in removed_ids]
    meanings += [f"{node.id} (in the swarm)" for node in view.nodes.named(ref)]
    if len(meanings) > 1:
        raise InvalidArgument(f"node {ref} is ambiguous: name one of {', '.join(meanings)}")
    return removed_ids[0]
