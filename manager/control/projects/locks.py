"""Lets one command at a time change a project.

A lock is a lease that its client renews. The first lease may be in the leader's memory alone, so that an ``up``
that finds nothing to do writes nothing.

- A manager has a majority confirm that it leads before it grants, releases or checks a lock. A leader that was
  paused may have been replaced, and an answer that stores nothing would not reveal that.
- A lock in memory counts only in the Raft term in which it was granted, as another leader may have released it.
- A lock in memory takes precedence over the stored lock. A renewal that its client has stopped waiting for can be
  stored after the release, when the next command has the lock already.
- A rollback that the leader carries through keeps the lock of its client until it ends.
"""

from datetime import timedelta

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, InvalidArgument, PermissionDenied
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.text import excerpt, one_line
from pyswarm.common.types import timestamp
from pyswarm.common.types.deployment import LOCK_TIMEOUT_S, ProjectLock
from pyswarm.manager.access.users import require_caller, require_role
from pyswarm.manager.access.users.visibility import callers_name, stacks_in_words
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.tasks.deployments.history import history_of, is_half_done
from pyswarm.manager.tasks.deployments.records import add_shown_notices
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.projects import rollback
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

MAX_TEXT_CHARS = 200
_TIMEOUT = timedelta(seconds=LOCK_TIMEOUT_S)


def require_project(view: View, name: str) -> None:
    """Raises PermissionDenied if the calling user may not change the project ``name``. That needs the role admin,
    or the role operator without a limit to other stacks. A caller on a host's socket always may. Raises
    InvalidArgument for a name that is empty or too long.
    """
    caller = require_caller(view, ORIGIN.get())
    if caller is not None:
        require_role(caller, "operator")
    if caller is not None and caller.stacks and name not in caller.stacks:
        raise PermissionDenied(f"user {caller.name} is limited to {stacks_in_words(caller)}")
    if not 0 < len(name) <= MAX_TEXT_CHARS:
        raise InvalidArgument(
            f"invalid project name '{excerpt(name)}': it must have 1 to {MAX_TEXT_CHARS} characters"
        )


class ProjectLocks(ControlHandlers):
    """Grants, renews and releases the locks that let one command at a time change a project. Runs on the leader
    only.
    """

    def __init__(self, shared: ControlContext) -> None:
        super().__init__(shared)
        self._granted: dict[str, ProjectLock] = {}
        self._granted_in_term = 0

    @handles(calls.LOCK_PROJECT)
    async def lock(self, request: pb.LockProjectRequest, _context: HandlerContext) -> pb.LockProjectReply:
        """Grants or renews a project's lock. If another command has the lock, the reply names that holder
        instead.
        """
        await self._raft.read_barrier()
        view = self._store.view
        require_project(view, request.name)
        if not 0 < len(request.token) <= MAX_TEXT_CHARS:
            raise InvalidArgument(f"a lock needs a token of 1 to {MAX_TEXT_CHARS} characters")
        if (held := self.held(request.name)) is not None and held.token != request.token:
            return pb.LockProjectReply(holder=held.holder)
        who = " on ".join(filter(None, (callers_name(view), request.client)))
        await self._grant(request.name, request.token, f"'{request.command}' of {who}", store=request.store)
        history = history_of(view, request.name)
        if not history:
            return pb.LockProjectReply()
        return pb.LockProjectReply(is_half_done=is_half_done(history[-1]), shown_notices=history[-1].shown_notices)

    @handles(calls.UNLOCK_PROJECT)
    async def unlock(self, request: pb.LockProjectRequest, _context: HandlerContext) -> pb.Empty:
        """Releases the project's lock, if the request has the lock's token, and stores the printed notices."""
        await self._raft.read_barrier()
        require_project(self._store.view, request.name)

        def build(tx: Transaction) -> None:
            if (stored := tx.view.project_locks.get(request.name)) is not None and stored.token == request.token:
                tx.delete(stored)
            if request.shown_notices:
                add_shown_notices(tx, request.name, request.shown_notices)

        if (granted := self._granted.get(request.name)) is not None and granted.token == request.token:
            del self._granted[request.name]
        await self._store.update(build, reason="project unlock")
        return pb.Empty()

    def held(self, project: str) -> ProjectLock | None:
        """Returns the project's lock, or None if it has no lock that is still valid."""
        now = timestamp(self._clock.now())
        self._forget_earlier_terms()
        for lock in (self._granted.get(project), self._store.view.project_locks.get(project)):
            if lock is not None and lock.is_valid(now):
                return lock
        if (op := rollback.under_way(self._store.view, project)) is None:
            return None
        return ProjectLock(id=project, token=rollback.confirmed_of(op).token, holder=f"the {steps.title(op)}")

    async def require(self, project: str, token: str) -> None:
        """Raises an error if the caller may not change the project, or if the project is locked with another token
        than ``token``. If the caller's lock is only in the leader's memory, it is written to the swarm's
        replicated state now.
        """
        await self._raft.read_barrier()
        require_project(self._store.view, project)
        held = self.held(project)
        if held is None:
            return
        if held.token != token:
            raise FailedPrecondition(f"{held.holder} has locked the project {project}: try again")
        stored = self._store.view.project_locks.get(project)
        if stored is None or stored.token != token or not stored.is_valid(timestamp(self._clock.now())):
            await self._grant(project, token, held.holder, store=True)

    def _forget_earlier_terms(self) -> None:
        """Drops the locks in memory if there has been an election since they were granted."""
        if self._granted_in_term != self._raft.term:
            self._granted = {}
            self._granted_in_term = self._raft.term

    async def _grant(self, project: str, token: str, holder: str, *, store: bool) -> None:
        """Grants or renews the project's lock for ``LOCK_TIMEOUT_S`` seconds, in the leader's memory. With
        ``store``, the lock is also written to the swarm's replicated state.
        """
        now = timestamp(self._clock.now())
        lock = ProjectLock(
            id=project, token=token, holder=one_line(holder, MAX_TEXT_CHARS), expires_at=now + _TIMEOUT
        )
        self._granted = {name: granted for name, granted in self._granted.items() if granted.is_valid(now)}
        self._granted[project] = lock

        def build(tx: Transaction) -> None:
            for other in list(tx.view.project_locks.values()):
                if other.id != project and not other.is_valid(now):
                    tx.delete(other)
            if (stored := tx.view.project_locks.get(project)) is None:
                tx.create(lock)
            else:
                tx.update(replace(lock, version=stored.version))

        if store:
            await self._store.update(build, reason="project lock")
