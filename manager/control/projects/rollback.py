"""Returns a Compose project to an earlier deployment.

The leader does this, as clients do not get the contents of secrets or the keys that identify the builds of images.
Each step is checked and audited as if the user had asked for it alone. A rollback with data stops the project, so
it is an operation (``volume_data/projects/rollback.py``), which ends even if its client or the leader is lost.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple, TypeVar

from msgspec.structs import replace

from pyswarm.common.causes import ErrorCause
from pyswarm.common.compatibility.previous_release import NEW_FORMAT
from pyswarm.common.docker.secret_versions import file_of, split_name
from pyswarm.common.docker.secrets_configs import FileKind
from pyswarm.common.errors import FailedPrecondition, UpdateOutOfSequence
from pyswarm.common.ids import new_id
from pyswarm.common.security.origin import ORIGIN, Origin
from pyswarm.common.types import NetworkSpec, ServiceSpec
from pyswarm.common.types.deployment import Deployment, DeploymentState, FileStep, RollbackPlan
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.project_data import ProjectData, ProjectRestoreRequest
from pyswarm.manager.access.audit import Auditor
from pyswarm.manager.access.users import callers_view, require_caller
from pyswarm.manager.access.users.advice import advice_for_user
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.networks import add_network
from pyswarm.manager.control.projects.builds import is_gone, needed_builds
from pyswarm.manager.control.projects.history import record_state
from pyswarm.manager.control.projects.locks import ProjectLocks, require_project
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.control.secrets_configs import FileControl
from pyswarm.manager.control.service_lifecycle import ServiceLifecycle
from pyswarm.manager.control.services import ServiceChanges, StoredService
from pyswarm.manager.control.stack_check import StackCheck
from pyswarm.manager.control.volumes.projects import ProjectDataControl
from pyswarm.manager.resources.fileversions.deployed import makes_version
from pyswarm.manager.resources.fileversions.present import find_file
from pyswarm.manager.tasks.deployments import ended
from pyswarm.manager.tasks.deployments.history import attempts, history_of
from pyswarm.manager.tasks.deployments.rollback import (
    find_target,
    plan_rollback,
    releasing_specs,
    to_start,
    to_store,
)
from pyswarm.manager.tasks.deployments.snapshot import files_of, newest_named
from pyswarm.manager.tasks.images import ImageCopies
from pyswarm.manager.tasks.orchestrator.transitions import Trigger
from pyswarm.manager.volume_data.changed_secrets import rollback_warnings
from pyswarm.manager.volume_data.projects import data, restore, rollback
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

T = TypeVar("T")

_UPDATE_RETRIES = 5


class _AuditedSteps(NamedTuple):
    """Runs the steps of a rollback as requests of the present caller. ``grpc`` is the context of that call, or
    None if the call has ended.
    """

    auditor: Auditor
    forwarded_by: str
    grpc: Any

    def __call__(self, method: str, name: str, act: Callable[[], Awaitable[T]]) -> Awaitable[T]:
        named = pb.RemoveRequest(ref=name)
        return self.auditor.run(method, named, self.grpc, act, entered=self.forwarded_by, role="operator")


class ProjectRollback(ControlHandlers):
    """Handles the calls that plan and carry out a project's rollback. Runs on the leader only."""

    def __init__(
        self,
        shared: ControlContext,
        *,
        locks: ProjectLocks,
        check: StackCheck,
        copies: ImageCopies,
        auditor: Auditor,
        data: ProjectDataControl,
    ) -> None:
        super().__init__(shared)
        self._locks = locks
        self._check = check
        self._copies = copies
        self._auditor = auditor
        self._data = data
        self._lifecycle = ServiceLifecycle(shared)
        self._services = ServiceChanges(shared.store, shared.clock)
        self._files = FileControl(shared)

    @handles(calls.PLAN_ROLLBACK)
    async def plan(self, request: pb.RollbackRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Returns what a rollback of the project would change. Raises an error if its checks find an obstacle,
        such as a locally built image that no host has any more.
        """
        require_project(self._store.view, request.name)
        plan = await self._checked_plan(request)
        view = self._store.view
        target = find_target(history_of(view, request.name), request.name, plan.number)
        for build in sorted(needed_builds(view, target)):
            if await is_gone(self._copies, build):
                raise FailedPrecondition(
                    f"no host that is up has the image {build.image} of deployment {plan.number}: "
                    "build it again from its sources, and deploy it"
                )
        if request.with_data:
            seen = callers_view(view)
            changed = rollback_warnings(seen, target, data.volumes_of(seen, request.name))
            plan = replace(plan, notes=(*plan.notes, *changed))
        return object_reply(replace(plan, replaced=_restored_already(self._store.view, request.name, plan)))

    @handles(calls.ROLLBACK_PROJECT)
    async def roll_back(self, request: pb.RollbackRequest, context: HandlerContext) -> pb.WarningsReply:
        """Makes the changes that the project still needs to match an earlier deployment, and returns warnings.
        These changes start no run of a job service, and stopped services stay stopped.

        Services that the earlier deployment lacks may be left, as the newer code may call them until it is
        replaced. A second request with ``prune`` removes only those services.
        """
        await self._locks.require(request.name, request.token)
        plan = await self._checked_plan(request)
        if request.prune:
            plan = RollbackPlan(removed_first=plan.removed_last)
        step = _AuditedSteps(self._auditor, context.forwarded_by, context.grpc)
        return pb.WarningsReply(warnings=await self._apply(request.name, plan, step))

    @handles(calls.ROLLBACK_DATA)
    async def begin(self, request: pb.RollbackRequest, context: HandlerContext) -> pb.ObjectReply:
        """Begins the restore of the request's backups, if it has any, and the operation that then rolls the
        services back. Returns their IDs in that order, also for a repeated request. If a running backup has to end
        first, nothing begins and the reply says what to wait for.
        """
        project = request.name
        await self._locks.require(project, request.token)
        if not self._store.can_store(NEW_FORMAT):
            # A leader of the previous release could not continue the operation.
            raise FailedPrecondition("a manager still runs the previous release", ErrorCause.RELEASE_TOO_OLD)
        wanted = ProjectRestoreRequest(backups=tuple(request.backups), stay_stopped=True)
        begin_restore = await self._data.prepare_restore(project, wanted) if wanted.backups else None
        confirmed = rollback.ConfirmedRollback(
            number=request.number,
            token=request.token,
            origin=ORIGIN.get() or Origin(f"node {self._store.view.nodes.display_name(context.entry_node_id)}"),
            forwarded_by=context.forwarded_by,
        )

        def build(tx: Transaction) -> ProjectData:
            since = _recorded_rollback(tx.view, request).created_at
            if begun_ids := rollback.begun_since(tx.view, project, since):
                return ProjectData(operations=begun_ids)
            restoring = begin_restore(tx) if begin_restore is not None else ProjectData()
            if restoring.waits_for:
                return restoring
            op = rollback.begin(tx, project, replace(confirmed, restore_id=next(iter(restoring.operations), "")))
            return replace(restoring, operations=(*restoring.operations, op.id))

        return object_reply(await self._store.update(build, reason="project rollback"))

    async def carry_through(self, op: Operation) -> Sequence[str]:
        """Makes all changes that a rollback still needs once its data is restored, with the rights of the user who
        has begun it, and returns warnings. It does not wait for tasks.

        The services that were added since are removed at once, as the restore has stopped the newer code.
        """
        project, confirmed = op.spec.name, rollback.confirmed_of(op)
        step = _AuditedSteps(self._auditor, confirmed.forwarded_by, None)
        own_origin = ORIGIN.set(confirmed.origin)
        try:
            require_project(self._store.view, project)
            request = pb.RollbackRequest(name=project, number=confirmed.number, with_data=True)
            plan = await self._checked_plan(request)
            warnings = await self._apply(project, plan, step)
            warnings += await self._apply(project, RollbackPlan(removed_first=plan.removed_last), step)
            for name in to_start(self._store.view, plan):
                start = partial(self._lifecycle.start_service, name)
                warnings += await step(calls.START_SERVICE.name, name, start)
            await record_state(self._store, project, confirmed.token, DeploymentState.STARTING)
            return advice_for_user(require_caller(self._store.view, confirmed.origin), tuple(warnings))
        finally:
            ORIGIN.reset(own_origin)

    async def _apply(self, project: str, plan: RollbackPlan, step: _AuditedSteps) -> list[str]:
        """Makes the changes of the plan, except for ``removed_last``, and returns warnings."""
        warnings: list[str] = []
        for network in plan.networks:
            await step(calls.CREATE_NETWORK.name, network.name, partial(self._create_network, network))
        for file in plan.files:
            method = f"{'Create' if file.is_new else 'Update'}{file.kind.capitalize()}"
            await step(method, file.name, partial(self._put_file, project, file))
        for name in _removed_first(plan):
            remove = partial(self._services.remove, name, is_rollback=True)
            warnings += await step(calls.REMOVE_SERVICE.name, name, remove)
        for name in (c.wanted.name for c in plan.services if c.wanted.name in plan.ended and not c.is_created):
            await step(calls.STOP_SERVICE.name, name, partial(self._stop, name))
        for spec in releasing_specs(self._store.view, plan):
            await step(calls.UPDATE_SERVICE.name, spec.name, partial(self._update, spec))
        for change in plan.services:
            name, spec = change.wanted.name, to_store(self._store.view, change)
            if change.is_created:
                call = calls.CREATE_SERVICE.name
                put = partial(self._services.create, spec, is_rollback=True, is_stopped=name in plan.ended)
            else:
                call, put = calls.UPDATE_SERVICE.name, partial(self._update, spec)
            warnings += (await step(call, name, put)).warnings
        for name in (name for name in plan.ended if self._store.view.services.find(name).stopped is not None):
            await step(calls.START_SERVICE.name, name, partial(self._start_as_completed, name))
        return warnings

    async def _checked_plan(self, request: pb.RollbackRequest) -> RollbackPlan:
        """Returns the steps that return a project to an earlier deployment. Raises the error that would stop them,
        such as FailedPrecondition if an external secret or config is missing, or if a network or service would be
        refused.
        """
        await self._raft.read_barrier()
        view = self._store.view
        plan = plan_rollback(view, request.name, request.number, with_data=request.with_data)
        specs = [*releasing_specs(view, plan), *(to_store(view, step) for step in plan.services)]
        _require_files(view, plan)
        trigger = Trigger.DEPLOYMENT_ROLLBACK
        if refusal := await self._check.check(_removed_first(plan), plan.networks, specs, trigger=trigger):
            raise FailedPrecondition(f"cannot roll back {refusal.kind} {refusal.name}: {refusal.error}")
        return plan

    async def _create_network(self, spec: NetworkSpec) -> None:
        network_id = new_id()
        await self._store.update(lambda tx: add_network(tx, spec, network_id), reason="network create")

    async def _update(self, spec: ServiceSpec) -> StoredService:
        """Gives a service its spec, whatever the leader stores about the service meanwhile. For example, the
        leader passes on a secret that the rollback has just put back.
        """

        async def update() -> StoredService:
            version = self._store.view.services.find(spec.name).version.index
            return await self._services.update(spec.name, version, spec, starts=False, skips_canaries=True)

        for _ in range(_UPDATE_RETRIES):
            with suppress(UpdateOutOfSequence):
                return await update()
        return await update()

    async def _stop(self, name: str) -> None:
        await self._store.update(partial(ended.stop, name=name), reason="service stop")

    async def _start_as_completed(self, name: str) -> None:
        places = ended.places_of(self._store.view, name)
        await self._store.update_each(places, partial(ended.skip_run, name=name), reason="skipped run")
        await self._store.update(partial(ended.start, name=name), reason="service start")

    async def _put_file(self, project: str, step: FileStep) -> None:
        """Creates a secret or config with the content that it had in an earlier deployment of the project, or
        updates it to that content.
        """
        view = self._store.view
        content = view.deployment_files.find(step.copy_id).content
        if step.is_new:
            await self._files.create(content)
            return
        kind: FileKind = "secret" if step.kind == "secret" else "config"
        found = find_file(view, kind, step.name)
        # An update in the stack's name is ignored if the last deployment sent the same content, which would leave
        # a manual update in place. It is then made without the stack.
        stack = project if makes_version(view, kind, file_of(found.id), project, content) else ""
        await self._files.update(kind, found.id, found.version.index, content, stack)


def _recorded_rollback(view: View, request: pb.RollbackRequest) -> Deployment:
    """Returns the entry that the client has added to the project's history for the requested rollback. Raises
    FailedPrecondition if the newest entry is another.
    """
    for present in history_of(view, request.name)[-1:]:
        note = present.note
        if (present.token, note.rollback_to) == (request.token, request.number) and note.with_data:
            return present
    raise FailedPrecondition(f"the history of {request.name} does not end with this rollback: try again")


def _restored_already(view: View, project: str, plan: RollbackPlan) -> str:
    """Finds out whether an earlier attempt at this rollback has restored the project's volumes from backups
    already. If so, returns that restore's timestamp, which is part of the names under which it has kept the
    replaced data. Otherwise returns an empty string.

    A retried rollback must not restore the data again, as that would undo what was written since.
    """
    tried = [attempt for attempt in attempts(history_of(view, project)) if attempt.note.rollback_to == plan.number]
    return restore.done_since(view, project, tried[0].created_at, plan.backups) if tried else ""


def _removed_first(plan: RollbackPlan) -> Iterable[str]:
    """Returns the names of the services that a rollback removes first. They include each service that has to be
    recreated, as a service's mode cannot be updated.
    """
    return (*plan.removed_first, *(s.wanted.name for s in plan.services if s.is_created and s.present is not None))


def _require_files(view: View, plan: RollbackPlan) -> None:
    """Raises FailedPrecondition if the rollback needs an external secret or config that does not exist.

    ``StackCheck`` does not find this, as it assumes that every missing secret and config is still to be created.
    """
    made, specs = {(file.kind, file.name) for file in plan.files}, [step.wanted for step in plan.services]
    for kind, name in sorted(files_of(specs) - made):
        if newest_named(view, (kind, split_name(name)[0])) is None:
            raise FailedPrecondition(f"deployment {plan.number} needs the external {kind} {name}: create it first")
