"""Restores unsent data: what a node had of a volume or a host path when that continued on another node from an
older copy, such as a standby. The copies that a user names are restored together, in one outage.
"""

from collections.abc import Sequence

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied
from pyswarm.common.ids import refers_to
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.text import excerpt
from pyswarm.common.types import Node, Volume, VolumeQuery
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.operation import StreamEnd
from pyswarm.common.types.project_data import Part, ProjectData, UnsentRestoreRequest
from pyswarm.common.volumes.names import is_path, split_ref
from pyswarm.manager.access.users import callers_view, require_caller, sees
from pyswarm.manager.access.users.allowance import require_allowance
from pyswarm.manager.access.users.rights import require_writable
from pyswarm.manager.access.users.visibility import stacks_in_words
from pyswarm.manager.access.users.volumes import require_own_path
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.control.volumes.foreign_users import require_no_foreign_user
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records.copies import volume_ref
from pyswarm.manager.resources.volume_records.dataset import only_project
from pyswarm.manager.resources.volume_records.naming import (
    display_name,
    display_names,
)
from pyswarm.manager.resources.volume_records.presence import ask_before_restore, by_volume_id, inspect_paths
from pyswarm.manager.resources.volume_records.unsent_copies import (
    EARLIER_FAILOVERS,
    UnsentCopy,
    as_reported,
    paths_in_place,
    renamed_paths,
)
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.restoring.replacement_plan import ReplacementPlan
from pyswarm.manager.volume_data.backups.sets import by_writers
from pyswarm.manager.volume_data.changed_secrets import secret_warnings
from pyswarm.manager.volume_data.operations.restorability import PathReports
from pyswarm.manager.volume_data.projects import choice, data, restore, unsent
from pyswarm.manager.volume_data.projects.unsent import UnsentSet
from pyswarm.proto.control import calls
from pyswarm.proto.queries import LIST_VOLUMES
from pyswarm.proto.v1 import control_pb2 as pb


class UnsentData(ControlHandlers):
    """Handles the calls that restore the data which stayed on a volume's former node when the volume failed over
    to an older copy, such as its standby. Runs on the leader only.

    The client asks for the plan, backs up the data on the former node, and then asks for the restore of these
    backups.
    """

    @handles(calls.PLAN_UNSENT_RESTORE)
    async def plan(self, request: pb.ProjectDataRequest, _context: HandlerContext) -> pb.ObjectReply:
        """For each old copy in the request, which a failover has left on a volume's former node, returns which
        volume would get its data. Raises the error that the restore would raise, as far as that is known without
        the backups.
        """
        copies, reports = await self._ask(decoded(request.options, UnsentRestoreRequest))
        view = self._store.view
        # The backups do not exist yet, so this plans for archives, whose size is not known either.
        plans = _plan_replacements(view, copies, [StreamEnd()] * len(copies), reports)
        await require_no_foreign_user(self._queries, plans)
        times = ((copy.volume, at) for copy in copies if (at := unsent.failed_over_at([copy])))
        return object_reply(
            ProjectData(
                parts=tuple(
                    Part(
                        volume=data.shown(view, copy.volume),
                        display_name=display_name(view, copy.volume),
                        at=unsent.failed_over_at([copy]),
                        unsent=volume_ref(view, copy.source),
                        spared=unsent.spared_paths(view, copy),
                        seen_at=copy.mark.seen_at,
                        note=_caution(view, copy, copies),
                    )
                    for copy in copies
                ),
                mount_points=tuple(data.shown(view, plan.volume) for plan in plans if plan.is_mount_point),
                mismatches=secret_warnings(callers_view(view), times),
                project=only_project(view, [copy.volume for copy in copies]),
            )
        )

    @handles(calls.RESTORE_UNSENT)
    async def restore(self, request: pb.ProjectDataRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Starts replacing the data of volumes by backups of their old copies, which a failover has left on the
        former node. If a running backup of the current data has to end first, nothing starts and the reply says
        what to wait for.
        """
        wanted = decoded(request.options, UnsentRestoreRequest)
        copies, reports = await self._ask(wanted)

        def build(tx: Transaction) -> ProjectData:
            volumes = [tx.view.volumes.find(copy.volume.id) for copy in copies]
            if running := data.running_backup(tx.view, volumes):
                return ProjectData(waits_for=running)
            backups = [records.find_backup(callers_view(tx.view), ref) for ref in wanted.backups]
            if [backup.repository.volume_id for backup in backups] != [copy.source.uid for copy in copies]:
                raise InvalidArgument("name one backup of each unsent copy, in the order of the copies")
            plans = _plan_replacements(tx.view, copies, backups, reports)
            if project := only_project(tx.view, volumes):
                op = restore.begin(tx, project, plans, "", stays_stopped=False)
            else:
                op = restore.begin_without_project(tx, plans)
            return ProjectData(operations=(op.id,))

        return object_reply(await self._store.update(build, reason="unsent restore"))

    async def _ask(self, wanted: UnsentRestoreRequest) -> tuple[list[UnsentCopy], PathReports]:
        """Returns the old copies of volumes that the request names, which a failover has left on their former
        node. Also returns the nodes' reports about the host paths whose data these copies are to replace.
        """
        await self._raft.read_barrier()
        node = _node_of(self._store.view, wanted.copies)
        listed = await self._queries.ask(node.id, LIST_VOLUMES, VolumeQuery())
        view = self._store.view
        paths = [copy.source.spec.name for copy in (*paths_in_place(view, node.id), *renamed_paths(view, node.id))]
        infos = await inspect_paths(self._queries, node.id, paths)
        reports = by_volume_id({node.id: list(infos)}, {node.id: list(infos.values())})
        view = self._store.view
        sets = unsent.unsent_sets(view, node.id, listed, reports)
        copies = _choose(view, sets, [ref for text in wanted.copies for ref in _expanded(view, sets, text)])
        return copies, await ask_before_restore(self._queries, view, [copy.volume for copy in copies])


async def unsent_path(view: View, queries: QueryBroker, ref: str) -> Volume | None:
    """Returns a made-up volume record for ``NODE:/PATH`` if a failover has left the old data of that host path
    behind on the node, the node is up, and the caller sees the path that has taken over. Returns None otherwise.

    Raises FailedPrecondition if the files that were left are gone, and PermissionDenied if the path overlaps
    another stack's data.
    """
    node_ref, path = split_ref(ref)
    if not node_ref or not is_path(path):
        return None
    named = [node for node in view.nodes.values() if refers_to(node_ref, node.id, node.description.hostname)]
    left = (copy for node in named if not node.status.is_away for copy in paths_in_place(view, node.id))
    visible = callers_view(view).volumes
    copies = [copy for copy in left if copy.source.spec.name == path and copy.volume.id in visible]
    if not copies:
        return None
    node_id = copies[0].source.node_id
    if any(copy.source.node_id != node_id for copy in copies):
        raise InvalidArgument(f"several nodes are called {excerpt(node_ref)}: name one by its ID")
    require_own_path(require_caller(view, ORIGIN.get()), node_id, path, view)
    reported = as_reported(copies[0], (await inspect_paths(queries, node_id, [path]))[path])
    if reported is None or (reported.is_empty and reported.absent_disk):
        raise FailedPrecondition(f"{excerpt(ref)} is empty or missing: mount its disk, or put it back")
    return copies[0].source


def _node_of(view: View, refs: Sequence[str]) -> Node:
    """Returns the one node that all references, such as ``NODE/VOLUME``, name. Raises an error if they name no
    node or several, or if the node is down.
    """
    node_refs = {split_ref(ref)[0] for ref in refs}
    if len(node_refs) != 1 or "" in node_refs:
        raise InvalidArgument("name the same node for all unsent data, as in NODE/VOLUME-unsent or NODE:/PATH")
    node = view.nodes.find(node_refs.pop())
    if node.status.is_away:
        raise FailedPrecondition(f"{node.description.hostname} is down: start it, so that its data can be read")
    return node


def _expanded(view: View, sets: Sequence[UnsentSet], ref: str) -> list[str]:
    """Returns a reference for each copy that ``NODE/PROJECT@ID`` stands for, if the caller sees all these copies.
    Otherwise returns ``ref`` itself.
    """
    visible = callers_view(view).volumes
    group = unsent.named_group(view, sets, split_ref(ref)[1])
    if group is not None and all(copy.volume.id in visible for copy in group.copies):
        return [volume_ref(view, copy.source) for copy in unsent.by_size(view, group.copies)]
    return [ref]


def _choose(view: View, sets: Sequence[UnsentSet], refs: Sequence[str]) -> list[UnsentCopy]:
    """Returns the old copies of volumes that the request names, in its order. ``sets`` has the copies that
    failovers have left on one node, grouped by task and by failover.

    Raises an error unless the request names all the data of some tasks from one failover, the caller sees it, and
    nothing prevents its restore.
    """
    visible = callers_view(view).volumes
    by_name = {
        copy.source.spec.name: (found, copy)
        for found in sets
        for copy in found.copies
        if copy.volume.id in visible
    }
    names = [split_ref(ref)[1] for ref in refs]
    for ref, name in zip(refs, names, strict=True):
        if name not in by_name:
            raise NotFound(f"{excerpt(ref)} is no data that a failover has left: 'pyswarm status' names that data")
    if len({by_name[name][0].failover_id for name in names}) > 1:
        raise InvalidArgument("these copies are from different failovers: 'pyswarm status' names those of each")
    first_set, _ = by_name[names[0]]
    if first_set.failover_id == EARLIER_FAILOVERS and any(by_name[name][0] is not first_set for name in names):
        raise InvalidArgument("these copies may be from different failovers: return those of one task at a time")
    caller, chosen = require_caller(view, ORIGIN.get()), [by_name[name][1] for name in names]
    for name in names:
        found, _ = by_name[name]
        if caller is not None and not all(sees(caller, volume, view) for volume in found.volumes):
            raise PermissionDenied(
                f"{name} returns only with data that does not belong to {stacks_in_words(caller)} alone: "
                "ask an admin"
            )
        if obstacle := unsent.why_not_returnable(view, found):
            raise FailedPrecondition(f"{name} cannot return, as {obstacle}: see 'pyswarm status'")
        if not unsent.is_whole(found.volumes, (copy for copy in chosen if copy in found.copies)):
            raise InvalidArgument(f"the data of one task returns together: {_how_to_name_all(view, found)}")
    return chosen


def _caution(view: View, copy: UnsentCopy, chosen: Sequence[UnsentCopy]) -> str:
    """Returns what a user should know before ``copy`` returns as one of the ``chosen``, or an empty text."""
    ref = volume_ref(view, copy.source)
    if copy.mark.is_returned:
        return f"The data of {ref} was returned before. Returning it again also undoes all writes since then."
    is_unknown = copy.mark.operation_id in ("", EARLIER_FAILOVERS)
    if is_unknown and len(by_writers(view, [other.volume for other in chosen])) > 1:
        return "These copies may be from different failovers."
    return f"{ref} is empty, so {volume_ref(view, copy.volume)} becomes empty." if copy.is_empty else ""


def _how_to_name_all(view: View, found: UnsentSet) -> str:
    if unsent.is_offered(view, found):
        refs = [volume_ref(view, copy.source) for copy in found.copies]
        return f"run {quoted_command('pyswarm volume restore-unsent', *refs)}"
    names = ", ".join(display_names(view, found.volumes))
    return f"name one copy of each of {names}, all from the same failover"


def _plan_replacements(
    view: View, copies: Sequence[UnsentCopy], sources: Sequence[Backup | StreamEnd], reports: PathReports
) -> list[ReplacementPlan]:
    """Returns, for each old copy that a failover has left behind, the plan for replacing the data of the volume
    that took over. The data comes from the matching item of ``sources``: a backup of the copy, or a stand-in for
    one.

    Raises PermissionDenied if the caller may not replace a volume's data.
    """
    caller = require_caller(view, ORIGIN.get())
    volumes = [view.volumes.find(copy.volume.id) for copy in copies]
    for volume in volumes:
        require_writable(caller, volume)
    if size_bytes := sum(volume.settings.size_bytes for volume in volumes):
        require_allowance(caller, view, size_bytes)
    plans = choice.plan_replacements(view, list(zip(volumes, sources, strict=True)), reports)
    for plan in plans:
        if is_path(plan.volume.spec.name) and plan.node.id != plan.volume.node_id:
            require_own_path(caller, plan.node.id, plan.volume.spec.name, view)
    return plans
