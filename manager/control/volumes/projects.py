"""Backs up and restores all data of a project."""

from msgspec.structs import replace

from pyswarm.common.compatibility import features
from pyswarm.common.errors import InvalidArgument, NotFound, PermissionDenied
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.text import excerpt
from pyswarm.common.types import User
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.project_data import ProjectBackupRequest, ProjectData, ProjectRestoreRequest
from pyswarm.common.volumes.names import is_path
from pyswarm.common.volumes.settings import MAX_PAUSE_S
from pyswarm.manager.access.users import require_bind, require_caller
from pyswarm.manager.access.users.allowance import require_allowance
from pyswarm.manager.access.users.visibility import stacks_in_words
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.state import Store, Transaction, View
from pyswarm.manager.control.handler_table import Context, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.volume_data.backups.surveys import Surveys
from pyswarm.manager.volume_data.backupstores import ensure_recovery_key, require_store
from pyswarm.manager.volume_data.projects import backup, choice, data, restore
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class ProjectDataControl:
    """Runs on the leader only; every method may raise NotLeader."""

    def __init__(self, store: Store, raft: RaftLeadership, surveys: Surveys) -> None:
        self._store = store
        self._raft = raft
        self._surveys = surveys

    @handles(calls.BACKUP_PROJECT)
    async def back_up(self, request: pb.ProjectDataRequest, _context: Context) -> pb.ObjectReply:
        """Starts the backups, unless an earlier backup or the measuring of the data is in progress."""
        wanted, project = decoded(request.options, ProjectBackupRequest), request.name
        _caller(self._store.view, project)
        if not 0 <= wanted.max_pause_s <= MAX_PAUSE_S:
            raise InvalidArgument(f"the maximum pause must be 0 to {MAX_PAUSE_S} seconds")
        if wanted.store:
            require_store(self._store.view, wanted.store)
        if not (recorded := data.volumes_of(self._store.view, project)):
            return object_reply(ProjectData())
        await self._store.require_readers(features.PROJECT_BACKUPS)
        await ensure_recovery_key(self._store)
        sizes_bytes = await self._surveys.measure(backup.to_measure(self._store.view, recorded, wanted))
        measurements = backup.Measurements(sizes_bytes, frozenset(self._surveys.slow))

        def build(tx: Transaction) -> ProjectData:
            caller, volumes = _caller(tx.view, project), data.volumes_of(tx.view, project)
            # Such a user must not pause the containers of others.
            is_limited = caller is not None and bool(caller.stacks)
            shared = [each for each in volumes if is_limited and data.is_shared(tx.view, each, project)]
            begun = backup.begin(
                tx, project, [each for each in volumes if each not in shared], wanted, measurements
            )
            reason = "services of other stacks keep data in it too"
            refused = (data.with_newest_backup(tx.view, each, reason) for each in shared)
            return replace(begun, left_out=(*begun.left_out, *refused))

        return object_reply(await self._store.update(build, reason="project backup"))

    @handles(calls.PLAN_RESTORE)
    async def plan(self, request: pb.ProjectDataRequest, _context: Context) -> pb.ObjectReply:
        """What a restore would put back, or else the one that is in progress."""
        await self._raft.read_barrier()
        view = self._store.view
        _caller(view, request.name)
        if (running := restore.running_for(view, request.name)) is not None:
            return object_reply(ProjectData(operations=(running.id,)))
        wanted = decoded(request.options, ProjectRestoreRequest)
        return object_reply(choice.choose(view, request.name, wanted).plan)

    @handles(calls.RESTORE_PROJECT)
    async def restore(self, request: pb.ProjectDataRequest, _context: Context) -> pb.ObjectReply:
        """Starts the restore, unless a backup is in progress."""
        wanted, project = decoded(request.options, ProjectRestoreRequest), request.name
        await self._store.require_readers(features.PROJECT_BACKUPS)

        def build(tx: Transaction) -> ProjectData:
            caller = _caller(tx.view, project)
            plan, sources = choice.choose(tx.view, project, wanted)
            if plan.waits_for:
                return plan
            if not sources:
                raise NotFound(f"there is nothing to restore for project {excerpt(project)}")
            if any(is_path(volume.spec.name) for volume, _ in sources):
                require_bind(caller)
            if size_bytes := sum(v.settings.size_bytes for v, source in sources if isinstance(source, Backup)):
                require_allowance(caller, tx.view, size_bytes)
            op = restore.begin(tx, project, sources, wanted.replaced, stays_stopped=wanted.stay_stopped)
            return replace(plan, operations=(op.id,))

        return object_reply(await self._store.update(build, reason="project restore"))


def _caller(view: View, project: str) -> User | None:
    if not project:
        raise InvalidArgument("the project's name is missing")
    caller = require_caller(view, ORIGIN.get())
    if caller is not None and caller.stacks and project not in caller.stacks:
        raise PermissionDenied(f"user {caller.name} may only change what belongs to {stacks_in_words(caller)}")
    return caller
