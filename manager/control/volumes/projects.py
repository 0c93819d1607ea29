"""Backs up and restores all data of a project."""

from collections.abc import Callable
from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument, NotFound, PermissionDenied, Unavailable
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.text import excerpt
from pyswarm.common.types import User, Volume, timestamp
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.project_data import ProjectBackupRequest, ProjectData, ProjectRestoreRequest
from pyswarm.common.volumes.settings import MAX_PAUSE_S
from pyswarm.manager.access.users import callers_view, require_caller, sees
from pyswarm.manager.access.users.allowance import require_allowance
from pyswarm.manager.access.users.rights import require_writable
from pyswarm.manager.access.users.visibility import stacks_in_words, view_for
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.control.unread_stores import unread_for_caller
from pyswarm.manager.control.volumes.foreign_users import require_no_foreign_user
from pyswarm.manager.resources.volume_records.presence import ask_before_restore
from pyswarm.manager.volume_data.backups.keeping.catalog import StoresRead
from pyswarm.manager.volume_data.backups.keeping.read_only import ReadOnlyCatalog
from pyswarm.manager.volume_data.backups.restoring.foreign import foreign_backups
from pyswarm.manager.volume_data.backups.scheduling.surveys import Surveys
from pyswarm.manager.volume_data.backupstores import require_store
from pyswarm.manager.volume_data.changed_secrets import secret_warnings, time_of_data
from pyswarm.manager.volume_data.operations.restorability import PathReports
from pyswarm.manager.volume_data.projects import backup, choice, data, restore
from pyswarm.manager.volume_data.projects.foreign_backups import ForeignBackups
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class ProjectDataControl(ControlHandlers):
    """Handles the calls that back up and restore all volumes and host paths of a Compose project. Runs on the
    leader only.
    """

    def __init__(
        self, shared: ControlContext, surveys: Surveys, stores_read: StoresRead, read_only: ReadOnlyCatalog
    ) -> None:
        super().__init__(shared)
        self._read_only = read_only
        self._stores_read = stores_read
        self._surveys = surveys

    @handles(calls.BACKUP_PROJECT)
    async def back_up(self, request: pb.ProjectDataRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Starts backups of the project's volumes, and returns what was started and what was left out. If an
        earlier backup or the measurement of a volume has to end first, nothing starts and the reply says what to
        wait for.
        """
        wanted, project = decoded(request.options, ProjectBackupRequest), request.name
        _caller(self._store.view, project)
        if not 0 <= wanted.max_pause_s <= MAX_PAUSE_S:
            raise InvalidArgument(f"the maximum pause must be 0 to {MAX_PAUSE_S} seconds")
        if wanted.store:
            require_store(self._store.view, wanted.store)
        if not (recorded := data.volumes_of(self._store.view, project)):
            return object_reply(ProjectData())
        sizes_bytes = await self._surveys.measure(backup.to_measure(self._store.view, recorded, wanted))
        measurements = backup.Measurements(sizes_bytes, frozenset(self._surveys.slow))

        def build(tx: Transaction) -> ProjectData:
            caller, volumes = _caller(tx.view, project), data.volumes_of(tx.view, project)
            shared = backup.covered(tx.view, shared_with_others(tx.view, caller, project), wanted)
            others = [volume for volume in volumes if volume not in shared]
            begun = backup.begin(tx, project, others, wanted, measurements)
            refused = (
                data.with_newest_backup(tx.view, volume, choice.why_withheld(tx.view, volume, project))
                for volume in shared
            )
            return replace(begun, left_out=(*begun.left_out, *refused))

        return object_reply(await self._store.update(build, reason="project backup"))

    @handles(calls.PLAN_RESTORE)
    async def plan(self, request: pb.ProjectDataRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Returns which volumes and host paths a restore of the project would put back, and from where. If a
        restore is in progress, returns the ID of its operation instead. While the stores are being searched for
        backups to choose from, the reply only says to wait for that.
        """
        await self._raft.read_barrier()
        wanted = decoded(request.options, ProjectRestoreRequest)
        try:
            unread = await self._unread_stores(request.name, wanted)
        except Unavailable:
            return object_reply(ProjectData(waits_for="search for backups in the stores"))
        reports = await self._ask_about_paths(request.name)
        view = self._store.view
        caller = _caller(view, request.name)
        if (running := restore.running_for(view, request.name)) is not None:
            return object_reply(ProjectData(operations=(running.id,)))
        chosen = _choose(view, caller, request.name, wanted, timestamp(self._clock.now()))
        plans = choice.plan_replacements(view, chosen.sources, reports)
        parts, mount_points = [], []
        for part, planned in zip(chosen.plan.parts, plans, strict=True):
            is_moving = planned.node.id != planned.volume.node_id
            parts.append(replace(part, new_host=view.nodes.display_name(planned.node.id) if is_moving else ""))
            if planned.is_mount_point and isinstance(planned.source, Backup):
                mount_points.append(data.shown(view, planned.volume))
        await require_no_foreign_user(self._queries, plans)
        plan = replace(chosen.plan, parts=tuple(parts), mount_points=tuple(mount_points), unread_stores=unread)
        copies = ((volume, at) for volume, source in chosen.sources if (at := time_of_data(source)))
        return object_reply(replace(plan, mismatches=secret_warnings(callers_view(view), copies)))

    async def _unread_stores(self, project: str, wanted: ProjectRestoreRequest) -> tuple[str, ...]:
        """Waits until the stores are searched if the restore has to choose its backups, and returns the stores
        that could not be read. Raises Unavailable if the search is still going on after some seconds.
        """
        caller = _caller(self._store.view, project)
        if wanted.backups or wanted.replaced or not data.volumes_of(self._store.view, project):
            return ()
        unread = await self._stores_read("")
        # The other swarm may have made a backup a moment ago, for this very restore.
        return unread_for_caller(caller, (*unread, *await self._read_only.refresh()))

    async def _ask_about_paths(self, project: str) -> PathReports:
        view = self._store.view
        _caller(view, project)
        return await ask_before_restore(self._queries, view, data.volumes_of(view, project))

    @handles(calls.RESTORE_PROJECT)
    async def restore(self, request: pb.ProjectDataRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Starts restoring the project's volumes and host paths. Returns what is put back, with the ID of the
        operation that tracks the restore. If a running backup has to end first, nothing starts and the reply says
        what to wait for.
        """
        build = await self.prepare_restore(request.name, decoded(request.options, ProjectRestoreRequest))
        return object_reply(await self._store.update(build, reason="project restore"))

    async def prepare_restore(
        self, project: str, wanted: ProjectRestoreRequest
    ) -> Callable[[Transaction], ProjectData]:
        """Asks the hosts about the project's paths, and returns the transaction that starts the restore."""
        reports = await self._ask_about_paths(project)

        def build(tx: Transaction) -> ProjectData:
            chosen = _choose(tx.view, _caller(tx.view, project), project, wanted, tx.now)
            if chosen.plan.waits_for:
                return chosen.plan
            if not chosen.sources:
                raise NotFound(f"there is nothing to restore for project {excerpt(project)}")
            plans = choice.plan_replacements(tx.view, chosen.sources, reports)
            op = restore.begin(tx, project, plans, wanted.replaced, stays_stopped=wanted.stay_stopped)
            return replace(chosen.plan, operations=(op.id,))

        return build


def _choose(
    view: View, caller: User | None, project: str, wanted: ProjectRestoreRequest, now: datetime
) -> choice.RestoreChoice:
    """Returns which of the project's volumes a restore puts back, each with the source of its data.

    Raises PermissionDenied if the caller may not write to one of them, or may not reserve the disk space. Checking
    that here refuses a mere plan like the restore itself, and before a rollback has changed anything.
    """
    withheld = {volume.id for volume in shared_with_others(view, caller, project)}
    foreign = ForeignBackups(foreign_backups(view_for(caller, view)), now)
    chosen = choice.choose(view, project, wanted, foreign, withheld)
    size_bytes = 0
    for volume, source in chosen.sources:
        require_writable(caller, volume)
        if isinstance(source, Backup):
            size_bytes += volume.settings.size_bytes
    if size_bytes:
        require_allowance(caller, view, size_bytes)
    return chosen


def shared_with_others(view: View, caller: User | None, project: str) -> list[Volume]:
    """Returns the project's volumes that are shared with another stack or that the caller does not see, if the
    caller is limited to stacks; else an empty list. A backup of them would pause the containers of another stack,
    and a restore would replace its data.
    """
    if caller is None or not caller.stacks:
        return []
    volumes = data.volumes_of(view, project)
    return [
        volume for volume in volumes if data.is_shared(view, volume, project) or not sees(caller, volume, view)
    ]


def _caller(view: View, project: str) -> User | None:
    """Returns the calling user, or None for a caller without a user's certificate, such as one on the host's
    socket. Raises PermissionDenied if the user is limited to other stacks than the project, and InvalidArgument if
    ``project`` is empty.
    """
    if not project:
        raise InvalidArgument("the project's name is missing")
    caller = require_caller(view, ORIGIN.get())
    if caller is not None and caller.stacks and project not in caller.stacks:
        raise PermissionDenied(f"user {caller.name} may only change what belongs to {stacks_in_words(caller)}")
    return caller
