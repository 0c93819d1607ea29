"""Plans and starts the restore drills and rehearsals of projects, and lists their last results."""

from msgspec.structs import replace

from pyswarm.common.command_lines import in_quotes, option
from pyswarm.common.errors import NotFound, PermissionDenied
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.text import excerpt
from pyswarm.common.types.drill import DrillPlan, DrillRequest, RehearsalInfo
from pyswarm.manager.access.users import callers_view, require_caller
from pyswarm.manager.access.users.rights import require_writable
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.projects.locks import require_project
from pyswarm.manager.control.reads import wait_until_readable
from pyswarm.manager.control.replies import list_reply, object_reply
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.control.volumes.projects import shared_with_others
from pyswarm.manager.monitoring.usage.loop import UsageLoop
from pyswarm.manager.volume_data.drills import operation, rehearsal
from pyswarm.manager.volume_data.drills.planner import PlannedDrill, plan_drill
from pyswarm.manager.volume_data.projects import data
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class DrillControl(ControlHandlers):
    """Handles the calls about restore drills. Runs on the leader, except for a list that may be stale."""

    def __init__(self, shared: ControlContext, usage: UsageLoop) -> None:
        super().__init__(shared)
        self._usage = usage

    @handles(calls.PLAN_DRILL)
    async def plan(self, request: pb.ProjectDataRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Returns what a drill of the project would do, and starts nothing."""
        await self._raft.read_barrier()
        return object_reply(self._plan(self._store.view, request)[0].shown)

    @handles(calls.DRILL_PROJECT)
    async def drill(self, request: pb.ProjectDataRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Starts a drill of the project, and returns its plan with the ID of its operation."""

        def build(tx: Transaction) -> DrillPlan:
            require_project(tx.view, request.name)
            operation.require_idle(tx.view, callers_view(tx.view))
            drill, project_key = self._plan(tx.view, request)
            begun = operation.begin(tx, drill, is_scheduled=False, project_key=project_key)
            return replace(drill.shown, operation_id=begun.id)

        return object_reply(await self._store.update(build, reason="drill"))

    @handles(calls.LIST_DRILLS, local=lambda request: request.stale)
    async def listed(self, request: pb.ListDrillsRequest, _context: HandlerContext) -> pb.ListReply:
        """Returns the results of the drills of the projects that the caller sees."""
        await wait_until_readable(self._store, self._raft, request.stale)
        return list_reply(sorted(callers_view(self._store.view).drills.values(), key=lambda drills: drills.id))

    @handles(calls.GET_REHEARSAL)
    async def last_rehearsal(self, request: pb.ProjectDataRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Returns the project's last rehearsal, and whether the project has changed since."""
        await self._raft.read_barrier()
        view = self._store.view
        visible = callers_view(view)
        if (last := visible.rehearsals.get(request.name)) is None:
            command = in_quotes(data.project_command(visible, excerpt(request.name), "drill", option("--pull")))
            raise NotFound(f"project {excerpt(request.name)} has no rehearsal: {command} makes one")
        return object_reply(RehearsalInfo(last, rehearsal.is_current(view, last), data.is_stack(view, last.id)))

    def _plan(self, view: View, request: pb.ProjectDataRequest) -> tuple[PlannedDrill, str]:
        """Returns the plan for the caller's drill and, for a rehearsal, the project's key. Raises PermissionDenied
        if the project is not the caller's.
        """
        project, wanted = request.name, decoded(request.options, DrillRequest)
        require_project(view, project)
        caller = require_caller(view, ORIGIN.get())
        withheld = {
            volume.id: "has data of other stacks too" for volume in shared_with_others(view, caller, project)
        }
        for volume in data.volumes_of(view, project):
            try:
                require_writable(caller, volume)
            except PermissionDenied:
                withheld.setdefault(volume.id, "needs the permission 'bind'")
        if wanted.is_rehearsal:
            users = [caller] if caller is not None else []
            return rehearsal.plan_rehearsal(view, project, wanted, self._usage.ledger.current, withheld, users)
        return plan_drill(view, project, wanted, self._usage.ledger.current, withheld), ""
