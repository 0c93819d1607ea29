"""Records each deployment of a Compose project, that is each ``compose up`` or rollback that changes it, and lists
them.
"""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.text import excerpt, one_line
from pyswarm.common.types.deployment import (
    Deployment,
    DeploymentInfo,
    DeploymentNote,
    DeploymentState,
)
from pyswarm.manager.access.users import callers_view
from pyswarm.manager.access.users.visibility import callers_name
from pyswarm.manager.consensus.state import Store, Transaction, View
from pyswarm.manager.consensus.state.transaction import ChangeTooLarge
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.projects.builds import LocalBuild, gone_builds, needed_builds
from pyswarm.manager.control.projects.locks import MAX_TEXT_CHARS, ProjectLocks, require_project
from pyswarm.manager.control.replies import list_reply
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.tasks.deployments import observed, records
from pyswarm.manager.tasks.deployments.declared_names import declare_names, return_to_names
from pyswarm.manager.tasks.deployments.ended import record_ended
from pyswarm.manager.tasks.deployments.history import awaits_client, history_of, is_settling, rollback_target
from pyswarm.manager.tasks.deployments.observer import settle, update_with_files
from pyswarm.manager.tasks.deployments.snapshot import take_snapshot
from pyswarm.manager.tasks.images import ImageCopies
from pyswarm.manager.volume_data.backups.records import BACKUP
from pyswarm.manager.volume_data.operations.steps import unfinished
from pyswarm.manager.volume_data.projects import restore, rollback
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

log = get_logger("deployments")

_MAX_LINES = 100
_MAX_BACKUPS = 1000
_MAX_NAMES = 10_000


class ProjectHistory(ControlHandlers):
    """Handles the calls that record, list and delete a project's deployments. Runs on the leader only."""

    def __init__(self, shared: ControlContext, locks: ProjectLocks, copies: ImageCopies) -> None:
        super().__init__(shared)
        self._locks = locks
        self._copies = copies

    @handles(calls.LIST_DEPLOYMENTS)
    async def listed(self, request: pb.DeploymentRequest, _context: HandlerContext) -> pb.ListReply:
        """Returns a summary of each of the project's deployments, the oldest first."""
        await self._raft.read_barrier()
        view, lock = callers_view(self._store.view), self._locks.held(request.name)
        history = history_of(view, request.name)
        needed = [needed_builds(view, deployment) for deployment in history]
        infos = [_info(view, history, deployment, lock.token if lock else None) for deployment in history]
        gone = await gone_builds(self._copies, set[LocalBuild]().union(*needed))
        return list_reply(
            replace(info, missing_images=tuple(sorted({build.image for build in builds & gone})))
            for info, builds in zip(infos, needed, strict=True)
        )

    @handles(calls.CREATE_DEPLOYMENT)
    async def begin(self, request: pb.DeploymentRequest, _context: HandlerContext) -> pb.Empty:
        """Adds a deployment to the project's history, before the client changes the project. Nothing is recorded
        if the project is too large.
        """
        await self._locks.require(request.name, request.token)
        if (op := restore.running_for(self._store.view, request.name)) is not None:
            # The restore's client has ended, but the restore goes on. Its swap of the data would undo what the
            # deployment does to the data.
            raise FailedPrecondition(
                f"a restore of {request.name} is in progress: retry after "
                f"{quoted_command('pyswarm operation wait', op.id[:12])}"
            )
        if len(request.backups) > _MAX_BACKUPS:
            raise InvalidArgument(f"a deployment can have at most {_MAX_BACKUPS} backups")
        note, backups = _truncated(decoded(request.note, DeploymentNote)), _lines(request.backups, _MAX_BACKUPS)
        note = replace(note, is_from_files=request.is_from_files)
        new = Deployment(id="", user=callers_name(self._store.view), token=request.token, note=note)
        snapshot = take_snapshot(self._store.view, request.name)
        if note.renamed:
            # The client has removed the renamed services already, which is part of its own deployment.
            await self._store.update(lambda tx: observed.drop(tx, request.name), reason="deployment")
        elif not note.rollback_to:
            # A stack that was removed a moment ago begins a new history.
            await self._store.update(lambda tx: observed.end(tx, request.name), reason="deployment")
        await settle(self._store, snapshot)

        def build(tx: Transaction) -> None:
            records.begin(tx, snapshot, new, backups)
            record_ended(tx, request.name)
            return_to_names(tx, request.name, note.rollback_to)

        try:
            await update_with_files(self._store, snapshot, build)
        except ChangeTooLarge as exc:
            log.warning("a project is too large for its history", project=request.name, reason=str(exc))
        return pb.Empty()

    @handles(calls.UPDATE_DEPLOYMENT)
    async def finish(self, request: pb.DeploymentRequest, _context: HandlerContext) -> pb.Empty:
        """Takes the state that the client reports for its deployment of a project: ``starting``, ``incomplete``,
        ``healthy`` or ``failed``. For ``healthy``, the leader checks the project's services itself before it
        records that state.

        The first such call also records the project's specs as the deployment has left them, or may delete a
        deployment that has changed nothing.
        """
        await self._locks.require(request.name, request.token)
        if request.state not in ("starting", "incomplete", "healthy", "failed"):
            raise InvalidArgument(f"invalid state of a deployment: '{excerpt(request.state)}'")
        # The leader records its own rollback, even if the client has met an error while it waited.
        if rollback.under_way(self._store.view, request.name) is None:
            await record_state(self._store, request.name, request.token, DeploymentState(request.state))
        return pb.Empty()

    @handles(calls.DECLARE_NAMES)
    async def declare(self, request: pb.DeclareNamesRequest, _context: HandlerContext) -> pb.Empty:
        """Stores the short names that the project's files declare."""
        await self._raft.read_barrier()
        require_project(self._store.view, request.name)
        if len(request.names) > _MAX_NAMES:
            raise InvalidArgument(f"a stack can declare at most {_MAX_NAMES} services and aliases")
        await self._store.update(
            lambda tx: declare_names(tx, request.name, request.names), reason="declared names"
        )
        return pb.Empty()

    @handles(calls.REMOVE_DEPLOYMENT)
    async def remove(self, request: pb.DeploymentRequest, _context: HandlerContext) -> pb.Empty:
        """Deletes the records of all of the project's deployments. The backups that were kept for these
        deployments then expire like any others.
        """
        require_project(self._store.view, request.name)
        await self._store.update(lambda tx: records.delete_history(tx, request.name), reason="history remove")
        return pb.Empty()


async def record_state(store: Store, project: str, token: str, state: DeploymentState) -> None:
    """Stores the state of the project's deployment that has this lock's ``token``, as ``finish`` describes."""

    def is_applying(view: View) -> bool:
        history = history_of(view, project)
        return bool(history) and history[-1].state is DeploymentState.APPLYING and history[-1].token == token

    snapshot = None
    if is_applying(store.view):
        snapshot = take_snapshot(store.view, project, _services_kept_by_rollback(store.view, project))

    def build(tx: Transaction) -> None:
        if snapshot is not None and is_applying(tx.view):
            records.record(
                tx, snapshot, state if state is DeploymentState.INCOMPLETE else DeploymentState.STARTING
            )
        if state in (DeploymentState.HEALTHY, DeploymentState.FAILED):
            records.judge(tx, project, token, is_up=state is DeploymentState.HEALTHY)
        records.delete_unused_files(tx, project)

    if snapshot is None:
        await store.update(build, reason="deployment")
    else:
        await update_with_files(store, snapshot, build)


def _services_kept_by_rollback(view: View, project: str) -> set[str] | None:
    """If the project's latest deployment is a rollback, returns the names of the services in the deployment that
    it returns to. Returns None otherwise, or if that deployment is no longer stored. A rollback removes the other
    services last.
    """
    history = history_of(view, project)
    for deployment in history:
        if deployment.number == history[-1].note.rollback_to:
            return {spec.name for spec in deployment.spec.services}
    return None


def _info(view: View, history: Sequence[Deployment], deployment: Deployment, token: str | None) -> DeploymentInfo:
    state = deployment.state.value
    if awaits_client(deployment) and not is_settling(deployment) and deployment.token != token:
        state = "interrupted"
    elif deployment.state is DeploymentState.STARTING and deployment is not history[-1]:
        state = "replaced"
    elif deployment.state is DeploymentState.STARTING:
        services = filter(None, (view.services.by_name(spec.name) for spec in deployment.spec.services))
        state = "awaiting promotion" if any(service.awaits_promotion for service in services) else state
    backups = [b for b in view.backups.values() if b.original_id in deployment.backups and b.may_be_intact]
    storing = (op.result.split() for op in unfinished(view) if op.spec.kind == BACKUP and not op.error)
    are_usable = {backup.original_id for backup in backups}.union(*storing).issuperset(deployment.backups)
    times = (backup.unchanged_at or backup.made_at for backup in backups if are_usable)
    return DeploymentInfo(
        number=deployment.number,
        created_at=deployment.created_at,
        user=deployment.user,
        state=state,
        note=deployment.note,
        is_rollback_target=deployment is rollback_target(history),
        backups=tuple(sorted(deployment.backups)) if are_usable else (),
        backed_up_at=max(times, default=None),
        is_observed=deployment.is_observed,
    )


def _truncated(note: DeploymentNote) -> DeploymentNote:
    return replace(
        note,
        client=one_line(note.client, MAX_TEXT_CHARS),
        commit=one_line(note.commit, MAX_TEXT_CHARS),
        changes=_lines(note.changes),
        data_changes=_lines(note.data_changes),
        renamed=_lines(note.renamed),
    )


def _lines(texts: Iterable[str], limit: int = _MAX_LINES) -> tuple[str, ...]:
    return tuple(one_line(text, MAX_TEXT_CHARS) for text in texts)[:limit]
