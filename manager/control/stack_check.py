"""Checks all parts of a stack before the first of them is created or updated."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import NamedTuple

from pyswarm.common.compatibility.formats import format_of
from pyswarm.common.docker.labels import MOVED_IN_LABEL, PROJECT_LABEL
from pyswarm.common.docker.secrets_configs import kind_of_file
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.types import (
    ConfigSpec,
    NetworkSpec,
    SecretSpec,
    ServiceSpec,
    timestamp,
)
from pyswarm.common.types.hosts import PathsRecord
from pyswarm.common.volumes.names import split_ref
from pyswarm.manager.access.users import callers_view
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.consensus.state.entry import Stored
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.control.stack_trial import TrialDeployment
from pyswarm.manager.control.stack_uploads import StackUploads
from pyswarm.manager.control.validate import specs
from pyswarm.manager.control.validate.networks import check_network
from pyswarm.manager.control.validate.thread import first_failure
from pyswarm.manager.control.volumes.existing import first_beside_compose
from pyswarm.manager.control.volumes.mounted import MountedVolumes
from pyswarm.manager.resources.allocator.names import ContainerConflict
from pyswarm.manager.resources.allocator.removed_containers import outlasting_removed_containers
from pyswarm.manager.tasks.orchestrator.transitions import Trigger
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class StackRefusal(NamedTuple):
    """The first part of a stack that would be refused. ``kind`` is, for example, ``secret`` or ``service``."""

    kind: str
    name: str
    error: str
    #: The service that has a port or an address which this part needs.
    holder: str = ""


class StackCheck(ControlHandlers):
    """Finds out whether the deployment of a stack would be refused, by making its changes in a transaction that is
    never committed. Runs on the leader only.
    """

    def __init__(self, shared: ControlContext, mounted: MountedVolumes) -> None:
        super().__init__(shared)
        self._mounted = mounted
        self._uploads = StackUploads()
        self._tasks = TaskGroupOwner("stack-check")
        self._expiry: asyncio.Task[None] | None = None
        # An upload no longer counts towards the limits once its check has taken it.
        self._one_staged_check = asyncio.Lock()

    async def close(self) -> None:
        """Stops the timer of the uploads."""
        await self._tasks.stop()

    @handles(calls.STAGE_STACK)
    async def _stage_stack(self, request: pb.StageStackRequest, _context: HandlerContext) -> pb.Empty:
        """Keeps a batch of a large stack's parts for the check that follows."""
        self._uploads.add(_sender(), request, self._clock.monotonic())
        if self._expiry is None or self._expiry.done():
            self._expiry = self._tasks.spawn(self._uploads.expire(self._raft, self._clock), "expiry")
        return pb.Empty()

    @handles(calls.CHECK_STACK)
    async def _check_stack(self, request: pb.CheckStackRequest, _context: HandlerContext) -> pb.CheckStackReply:
        """Returns the first part of a stack that would be refused, or an empty reply."""
        if not request.batches:
            return await self._check_batches([], request)
        async with self._one_staged_check:
            staged = self._uploads.take(_sender(), request.upload, request.batches)
            return await self._check_batches(staged, request)

    async def _check_batches(
        self, staged: Sequence[pb.CheckStackRequest], request: pb.CheckStackRequest
    ) -> pb.CheckStackReply:
        files: list[SecretSpec | ConfigSpec] = []
        networks: list[NetworkSpec] = []
        services: list[ServiceSpec] = []
        volumes: list[pb.UpdateVolumeRequest] = []
        adoptions: list[pb.UpdateVolumeRequest] = []
        paths: list[PathsRecord] = []
        slices = Slices(self._clock)
        for batch in (*staged, request):
            await slices.pause()
            files += [decoded(spec, SecretSpec) for spec in batch.secrets]
            files += [decoded(spec, ConfigSpec) for spec in batch.configs]
            networks += [decoded(spec, NetworkSpec) for spec in batch.networks]
            services += [decoded(spec, ServiceSpec) for spec in batch.services]
            volumes += batch.volumes
            adoptions += batch.adoptions
            paths += [decoded(asked.record, PathsRecord) for asked in batch.paths]
        refusal = await self.check(
            request.removed,
            networks,
            services,
            files=files,
            keeps_containers=request.keeps_containers,
            paths=paths,
            adoptions=adoptions,
        )
        refusal = refusal or await self._refused_volume(volumes)
        return pb.CheckStackReply(**refusal._asdict() if refusal is not None else {})

    async def check(
        self,
        removed: Iterable[str],
        networks: Sequence[NetworkSpec],
        services: Sequence[ServiceSpec],
        *,
        files: Sequence[SecretSpec | ConfigSpec] | None = None,
        keeps_containers: bool = True,
        paths: Iterable[PathsRecord] = (),
        adoptions: Iterable[pb.UpdateVolumeRequest] = (),
        trigger: Trigger = Trigger.UPDATE,
    ) -> StackRefusal | None:
        """Returns the first part of a deployment that would be refused, or None if the checks find none.

        ``removed`` are the names of the services that the deployment removes. ``files`` are the secrets and
        configs that it creates or updates. With None they are unknown, and the content of the stack's secrets is
        not checked. Without ``keeps_containers``, a standalone container's name is no reason for a refusal.
        ``paths`` are recorded first, and ``adoptions`` are the updates of volumes that follow those of services.
        ``trigger`` says whether the deployment is a rollback, which has no canaries.
        """
        await self._raft.read_barrier()
        if refusal := _refusal_if_unaware_of_move(callers_view(self._store.view), services):
            return refusal
        failure = await first_failure(_spec_checks(callers_view(self._store.view), networks, services))
        trial = TrialDeployment(self._transaction(), knows_files=files is not None)
        steps: list[tuple[str, str, Callable[[], Stored | None]]] = [
            *(("path", ", ".join(asked.services), partial(trial.check_paths, asked)) for asked in paths),
            *((kind_of_file(spec), spec.name, partial(trial.put_file, spec)) for spec in files or ()),
            *(("service", name, partial(trial.remove_service, name)) for name in removed),
        ]
        first_spec = len(steps)
        steps += [("network", spec.name, partial(trial.add_network, spec)) for spec in networks]
        steps += [("service", spec.name, partial(trial.put_service, spec, trigger)) for spec in services]
        for update in adoptions:
            node_id, name = split_ref(update.ref)
            steps.append(("volume", name, partial(trial.update_volume, node_id, name, update.settings)))
        # A large stack takes seconds, so other tasks of the event loop get their turn meanwhile.
        slices = Slices(self._clock)

        async def take(step: Callable[[], Stored | None]) -> int:
            await slices.pause()
            changed = step()
            return 1 if changed is None else format_of(changed)

        required_format = 1
        for position, (kind, name, step) in enumerate(steps):
            if failure is not None and position == first_spec + failure[0]:
                return StackRefusal(kind, name, str(failure[1]))
            attempt = partial(take, step)
            try:
                needed = await (
                    outlasting_removed_containers(self._clock, attempt) if keeps_containers else attempt()
                )
                if needed > required_format:
                    required_format = needed
                    await self._store.require_readers(required_format)
            except PyswarmError as exc:
                if exc.retryable:
                    raise  # another manager leads by now, or will
                if keeps_containers or not isinstance(exc, ContainerConflict):
                    return StackRefusal(kind, name, str(exc), exc.holder)
        known = callers_view(self._store.view).services
        refused = await self._mounted.refused((spec, known.by_name(spec.name)) for spec in services)
        refused = refused or await first_beside_compose(self._store.view, self._queries, services)
        return StackRefusal("service", refused[0].name, str(refused[1])) if refused else None

    async def _refused_volume(self, updates: Iterable[pb.UpdateVolumeRequest]) -> StackRefusal | None:
        """Returns the first update of a volume's settings that would be refused, or None if none would."""
        trial, slices = TrialDeployment(self._transaction(), knows_files=False), Slices(self._clock)
        for update in updates:
            await slices.pause()
            node_id, name = split_ref(update.ref)
            try:
                trial.update_volume(node_id, name, update.settings)
            except PyswarmError as exc:
                return StackRefusal("volume", name, str(exc))
        return None

    def _transaction(self) -> Transaction:
        return Transaction(self._store.view, timestamp(self._clock.now()), self._store.can_store)


def _sender() -> str:
    """Returns the fingerprint of the calling user's certificate. It is empty for a caller on a host's socket."""
    origin = ORIGIN.get()
    return origin.certificate if origin is not None else ""


def _refusal_if_unaware_of_move(view: View, services: Sequence[ServiceSpec]) -> StackRefusal | None:
    """Returns a refusal if a spec belongs to a project that has moved in from Docker Compose, but lacks the
    label that shows this; else None.

    A rollback to a deployment from before the project moved in would give it empty volumes.
    """
    moved = {config.spec.labels.get(MOVED_IN_LABEL) for config in view.configs.values()} - {None}
    for spec in services:
        if (project := spec.labels.get(PROJECT_LABEL)) in moved and MOVED_IN_LABEL not in spec.labels:
            remedy = "deploy it with 'pyswarm compose up'"
            return StackRefusal("service", spec.name, f"{project} has moved in, and would lack its data: {remedy}")
    return None


def _spec_checks(
    view: View, networks: Sequence[NetworkSpec], services: Sequence[ServiceSpec]
) -> list[Callable[[], None]]:
    """Returns a function for each network and then for each service, which validates its spec without looking at
    the cluster.
    """
    checks: list[Callable[[], None]] = [partial(check_network, spec) for spec in networks]
    for spec in services:
        present = view.services.by_name(spec.name)
        checks.append(partial(specs.check_service, spec, present.spec if present is not None else None))
    return checks
