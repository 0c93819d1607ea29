"""Answers the call that lists the timeline."""

from pyswarm.common.errors import NotFound
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.text import excerpt
from pyswarm.common.types import Node, Service, timestamp
from pyswarm.common.types.task import SHORT_ID_CHARS
from pyswarm.common.types.timeline import TimelineKind
from pyswarm.manager.access.users import require_caller, view_for
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.consensus.state.naming import name_of
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import list_reply
from pyswarm.manager.monitoring.timeline.lines import is_about, is_visible, lines_of
from pyswarm.manager.tasks.deployments.snapshot import services_of
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class TimelineControl(ControlHandlers):
    """Handles the call that lists the timeline. Runs on the leader only."""

    @handles(calls.LIST_TIMELINE)
    async def listed(self, request: pb.TimelineRequest, _context: HandlerContext) -> pb.ListReply:
        """Returns the lines that the caller may see, the oldest first. Raises NotFound for a name that neither the
        swarm nor the timeline has.
        """
        await self._raft.read_barrier()
        view, now, slices = self._store.view, timestamp(self._clock.now()), Slices(self._clock)
        caller = require_caller(view, ORIGIN.get())
        present = _present_name(view_for(caller, view), request.name)
        name, entries = present or request.name, []
        for entry in self._store.timeline.entries():
            is_wanted = is_visible(entry, caller) and (not name or is_about(entry, name, caller))
            if is_wanted or entry.kind == TimelineKind.CLOCK:
                entries.append(entry)
            await slices.pause()
        if name and not present and all(entry.kind == TimelineKind.CLOCK for entry in entries):
            raise NotFound(f"no such service, stack or node: {excerpt(name)}")
        since = timestamp(min(request.since_s, now.timestamp()))
        return list_reply(lines_of(entries, caller, view, since, now))


def _present_name(view: View, ref: str) -> str:
    """Returns the name of the existing service, stack or node that ``ref`` names, or "" if there is none."""
    if not ref or view.services.by_name(ref) is not None or services_of(view, ref) or view.nodes.named(ref):
        return ref
    objects: list[Service | Node] = [*view.services.values(), *view.nodes.values()]
    return next((name_of(obj) for obj in objects if len(ref) >= SHORT_ID_CHARS and obj.id.startswith(ref)), "")
