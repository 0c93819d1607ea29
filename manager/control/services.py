"""Creates, changes and removes services, on the leader. The orchestrator then changes their tasks."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager
from datetime import datetime
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.command_lines import Option, option, quoted_command
from pyswarm.common.compatibility.previous_release import NEW_FORMAT
from pyswarm.common.docker.labels import PORTS_ALLOW_LABEL, STACK_LABEL
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, InvalidArgument
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.recent import remember
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.services.canaries import promote_after_ns
from pyswarm.common.services.domain_bypass import image_ports_of, without_new_bypass
from pyswarm.common.services.meaning import only_takes_over
from pyswarm.common.services.port_families import FAMILY_LABELS
from pyswarm.common.services.published_ports import (
    kept_by_rollback,
    with_present_addresses,
)
from pyswarm.common.services.service_versions import with_canary_settings
from pyswarm.common.text import excerpt
from pyswarm.common.types import (
    GivenAuth,
    JobStatus,
    Service,
    ServiceSpec,
    timestamp,
)
from pyswarm.common.values.durations import go_duration
from pyswarm.manager.access.users import callers_view, require_caller
from pyswarm.manager.access.users.domains import require_own_domains
from pyswarm.manager.access.users.external_files import with_external_files
from pyswarm.manager.access.users.visibility import callers_name
from pyswarm.manager.access.users.volumes import require_no_adoption
from pyswarm.manager.consensus.state import Store, Transaction, View
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.interface_notices import interface_warnings
from pyswarm.manager.control.nodes import require_version
from pyswarm.manager.control.order import in_order_of
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.control.service_credentials import auth_in_request, callers_auth, kept_auth
from pyswarm.manager.control.service_names import new_name
from pyswarm.manager.control.service_specs import changed_spec, require_allowed_by_policy, stored_spec
from pyswarm.manager.control.validate import cluster as cluster_checks
from pyswarm.manager.control.validate import specs
from pyswarm.manager.control.validate.domains import (
    domain_warnings,
    require_certificate,
    require_no_bypass,
    require_passwords,
    require_proxy_ports,
)
from pyswarm.manager.control.validate.labels import service_label_warnings
from pyswarm.manager.control.validate.port_families import smtp_warnings
from pyswarm.manager.control.validate.ports_allow import port_warnings
from pyswarm.manager.control.validate.sidecars import require_no_sidecar_gains_network
from pyswarm.manager.control.validate.thread import run_check
from pyswarm.manager.control.volumes.existing import ExistingVolumes, find_existing
from pyswarm.manager.control.volumes.mounted import MountedVolumes
from pyswarm.manager.control.volumes.started_empty import empty_start_warnings
from pyswarm.manager.control.volumes.warnings import VolumeWarnings
from pyswarm.manager.resources.allocator.endpoints import allocate_endpoint
from pyswarm.manager.resources.allocator.fixed_addresses import ignored_address_warnings
from pyswarm.manager.resources.allocator.ingress import ensure_ingress
from pyswarm.manager.resources.allocator.names import require_no_container
from pyswarm.manager.resources.allocator.removed_containers import outlasting_removed_containers
from pyswarm.manager.resources.domains.closed_paths import update_closed_paths
from pyswarm.manager.resources.domains.protection import loss_warnings
from pyswarm.manager.resources.fileversions.leaving import leave
from pyswarm.manager.resources.fileversions.present import with_newest
from pyswarm.manager.resources.volume_records import release_service
from pyswarm.manager.resources.volume_records.image_mounts import require_databases_in_use
from pyswarm.manager.resources.volume_records.managed import with_managed_mounts
from pyswarm.manager.resources.volume_records.ownership import newly_external
from pyswarm.manager.resources.volume_records.paths import with_paths
from pyswarm.manager.resources.volume_records.pins import only_unpins
from pyswarm.manager.resources.volume_records.settings import check_mounts
from pyswarm.manager.resources.volume_records.shared_databases import require_no_further_writer
from pyswarm.manager.resources.zones.secrets import require_no_zone_secret
from pyswarm.manager.tasks.deployments import ended
from pyswarm.manager.tasks.deployments.declared_names import keep_names_of
from pyswarm.manager.tasks.deployments.observed import is_announced
from pyswarm.manager.tasks.deployments.observer import DeploymentObserver, stack_of_service
from pyswarm.manager.tasks.images import ImageCopies
from pyswarm.manager.tasks.images.foreign import use_of
from pyswarm.manager.tasks.images.survey import PlatformSurvey
from pyswarm.manager.tasks.orchestrator.features.stopped import started
from pyswarm.manager.tasks.orchestrator.plan_rollback import has_gone_back, rolling_back
from pyswarm.manager.tasks.orchestrator.schedule import first_status, next_iteration, not_started, updated_status
from pyswarm.manager.tasks.orchestrator.transitions import Trigger, after_change
from pyswarm.manager.tasks.scheduler.platforms import PlatformNeeds
from pyswarm.manager.volume_data.synchronous.refusals import check_service
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

_MAX_REMEMBERED_DEPLOYMENTS = 8


class StoredService(NamedTuple):
    """A service as it is stored now, and warnings for its user."""

    service: Service
    warnings: list[str]


class ServiceControl(ControlHandlers):
    """Handles the calls that create, update and remove services. Runs on the leader only.

    It asks the nodes about a service's image and volumes, and then has ``ServiceChanges`` store the service.
    """

    def __init__(self, shared: ControlContext, mounted: MountedVolumes, copies: ImageCopies) -> None:
        super().__init__(shared)
        self._mounted = mounted
        self._copies = copies
        #: What the nodes have said about images during a deployment, by the token of the deployment's lock.
        self._deployment_copies: dict[str, ImageCopies] = {}
        self._volume_warnings = VolumeWarnings(shared.store, shared.queries)
        self._changes = ServiceChanges(shared.store, shared.clock)
        self._observer = DeploymentObserver(shared.store, shared.clock)

    @handles(calls.CREATE_SERVICE)
    async def create(self, request: pb.CreateRequest, context: HandlerContext) -> pb.ObjectReply:
        """Creates a service, and returns it with warnings."""
        spec = decoded(request.spec, ServiceSpec)
        await self._mounted.require(spec, None)
        deployment = self._deployment_of(spec)
        spec, warnings = await self._copies_for(deployment).settle(spec, None, context.entry_node_id)
        await self._find_platforms(spec, None, request.registry_auth)
        existing = await find_existing(self._store.view, self._queries, spec, None)
        warnings = [*warnings, *await self._empty_starts(spec, None)]
        async with self._observed(None, spec):
            stored = await self._changes.create(spec, request.registry_auth, existing=existing)
        return _reply(stored, [*warnings, *await self._volume_warnings.of(stored.service, None, deployment)])

    @handles(calls.UPDATE_SERVICE)
    async def update(self, request: pb.UpdateRequest, context: HandlerContext) -> pb.ObjectReply:
        """Gives a service a new spec, rolls it back to its previous spec, or restarts its tasks, as the request
        says. Returns the service with warnings.
        """
        ref, version = request.ref, request.version
        auth, auth_from = request.registry_auth, request.registry_auth_from
        if request.rollback:
            present = callers_view(self._store.view).services.find(ref)
            async with self._observed(present, present.previous_spec or present.spec):
                stored = await self._changes.rollback(ref, version, auth, auth_from)
            return _reply(stored, self._volume_warnings.of_rollback(stored.service))
        if request.restart:
            return _reply(await self._changes.restart(ref, version))
        spec = decoded(request.spec, ServiceSpec)
        present = callers_view(self._store.view).services.find(request.ref)
        await self._mounted.require(spec, present)
        deployment = self._deployment_of(spec) if request.is_from_file else ""
        spec, warnings = await self._copies_for(deployment).settle(
            spec,
            present,
            context.entry_node_id,
            resolve=request.resolve_image,
            may_resolve=bool(request.registry_auth_from),
        )
        await self._find_platforms(spec, present, auth, auth_from)
        existing = await find_existing(self._store.view, self._queries, spec, present)
        warnings = [*warnings, *await self._empty_starts(spec, present)]
        is_deployment = request.is_from_file and STACK_LABEL in spec.labels
        async with self._observed(present, spec):
            stored = await self._changes.update(
                ref, version, spec, auth, auth_from, is_deployment=is_deployment, existing=existing
            )
        return _reply(stored, [*warnings, *await self._volume_warnings.of(stored.service, present, deployment)])

    def _deployment_of(self, spec: ServiceSpec) -> str:
        """Returns the token of the announced deployment that a client is applying to a service's stack, or ""."""
        view, stack = self._store.view, stack_of_service(spec)
        is_deployed = stack and is_announced(view, stack, timestamp(self._clock.now()))
        return view.project_locks.find(stack).token if is_deployed else ""

    def _copies_for(self, deployment: str) -> ImageCopies:
        """Returns what searches the nodes for images. The services of a ``deployment`` share the nodes' answers,
        as a client announces its deployment only after the builds.
        """
        if not deployment:
            return self._copies
        copies = self._deployment_copies.get(deployment) or self._copies.asking_once()
        remember(self._deployment_copies, deployment, copies, _MAX_REMEMBERED_DEPLOYMENTS)
        return copies

    def _observed(self, present: Service | None, wanted: ServiceSpec) -> AbstractAsyncContextManager[None]:
        """Returns the context manager that notes the caller's change of a service in the history of its stack."""
        return self._observer.watching(callers_name(self._store.view), present.spec if present else None, wanted)

    async def _find_platforms(
        self, spec: ServiceSpec, present: Service | None, registry_auth: str, auth_from: str = ""
    ) -> None:
        """Records which nodes cannot run the image of a spec, unless the service has that image already."""
        if present is not None and PlatformNeeds.of_service(spec) == PlatformNeeds.of_service(present.spec):
            return
        view, given = self._store.view, auth_in_request(registry_auth)
        if given is None and present is not None:
            auth = kept_auth(view, present, spec, auth_from)
        else:
            auth = callers_auth(view, given or "")
        await PlatformSurvey(self._store, self._clock, self._queries).prepare(use_of(view, spec, auth), present)

    async def _empty_starts(self, spec: ServiceSpec, present: Service | None) -> list[str]:
        """Returns warnings about the data of removed volumes without which the service is about to start."""
        return await empty_start_warnings(self._store.view, self._queries, self._clock, spec, present)

    @handles(calls.REMOVE_SERVICE)
    async def remove(self, request: pb.RemoveRequest, _context: HandlerContext) -> pb.WarningsReply:
        """Removes a service, and returns warnings."""
        present = callers_view(self._store.view).services.find(request.ref)
        async with self._observed(present, present.spec):
            return pb.WarningsReply(warnings=await self._changes.remove(request.ref))


class ServiceChanges:
    """Validates changes of services and commits them to the swarm's replicated state. Every method may raise
    NotLeader.
    """

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock

    async def create(
        self,
        spec: ServiceSpec,
        registry_auth: str = "",
        *,
        is_rollback: bool = False,
        is_stopped: bool = False,
        existing: ExistingVolumes | None = None,
    ) -> StoredService:
        """Validates and stores a new service, and returns it with warnings. A service without a name gets a random
        name. Its replicas may take ``existing`` volumes. ``is_rollback`` says that the service returns with an
        earlier deployment: a job service then does not run now, and ports are accepted as they were. With
        ``is_stopped``, the service gets no task until it is started.
        """
        if not spec.name:
            services = self._store.view.services
            spec = replace(spec, name=new_name(lambda name: services.by_name(name) is not None))
        await run_check(specs.check_service, spec)
        auth = auth_in_request(registry_auth)
        service_id, ingress_id = new_id(), new_id()
        now = timestamp(self._clock.now())

        def build(tx: Transaction) -> Service:
            own = callers_auth(tx.view, auth or "")
            service = add_service(tx, spec, NewService(service_id, ingress_id, now, own))
            if is_rollback:
                tx.update(service := not_started(service, None, now))
            else:
                require_no_bypass(tx, service, None)
            return ended.stop(tx, spec.name) if is_stopped else service

        return await self._store_service(build, "service create", existing)

    async def update(
        self,
        ref: str,
        version: int,
        spec: ServiceSpec,
        registry_auth: str = "",
        auth_from: str = "",
        *,
        starts: bool = True,
        skips_canaries: bool = False,
        is_deployment: bool = False,
        existing: ExistingVolumes | None = None,
    ) -> StoredService:
        """Validates a new spec and gives it to a service. Returns the service with warnings.

        The current spec usually becomes the previous spec, the target of a rollback. The previous spec may stay
        instead while the current one is not yet known to work. If ``starts`` is false, a job service does not run
        now and a stopped service stays stopped. With ``skips_canaries`` the spec goes to all replicas without
        a promotion. ``is_deployment`` says that the spec comes from a stack's file, which must not keep a port
        that bypasses a domain's protection. New replicas may take ``existing`` volumes.
        """
        present = callers_view(self._store.view).services.find(ref)
        await run_check(specs.check_service, spec, present.spec)

        return await self._change(
            ref,
            version,
            partial(changed_spec, spec),
            auth_in_request(registry_auth),
            auth_from,
            Trigger.DEPLOYMENT_ROLLBACK if skips_canaries else Trigger.UPDATE,
            starts=starts,
            is_deployment=is_deployment,
            existing=existing,
        )

    async def restart(self, ref: str, version: int) -> StoredService:
        """Replaces a service's tasks as ``service update --force`` does, but does not look for a newer build of
        the image. The service's previous spec stays, unless a failed restart would be rolled back to it
        automatically.
        """

        def change(view: View, service: Service) -> ServiceSpec:
            template = service.spec.task_template
            forced = replace(template, force_update=template.force_update + 1)
            return changed_spec(replace(service.spec, task_template=forced), view, service)

        return await self._change(ref, version, change, None, "spec", Trigger.RESTART)

    async def rollback(
        self, ref: str, version: int, registry_auth: str = "", auth_from: str = ""
    ) -> StoredService:
        """Rolls a service back: swaps its current and its previous spec, and by default with them the registry
        credentials. A label that restricts who reaches the service's domains or ports is kept if the previous spec
        would have those domains or ports without that restriction. The addresses of ports and the settings of
        canaries are kept too, and a port that would bypass such a restriction stays closed.
        """
        warnings: list[str] = []

        def change(view: View, service: Service) -> ServiceSpec:
            if service.previous_spec is None:
                raise FailedPrecondition(f"service {service.spec.name} does not have a previous spec")
            require_allowed_by_policy(view, service.previous_spec)
            cluster_checks.require_dependencies(view, service.previous_spec)
            # This also checks that the networks of the previous spec still exist.
            previous = in_order_of(service.spec, stored_spec(view, service.previous_spec))
            spec = with_present_addresses(previous, service.spec)
            name = service.spec.name
            warnings.clear()
            if spec != previous:
                update = quoted_command("pyswarm service update", name)
                scale = "" if spec.mode == previous.mode else ", and with them the number of replicas"
                warnings.append(
                    f"a rollback keeps the addresses of published ports{scale}: change them with {update}"
                )
            if kept := kept_by_rollback(service.spec, spec):
                update = quoted_command("pyswarm service update", *_removing_options(kept), name)
                warnings.append(f"a rollback never removes {' and '.join(kept)}: {update} does")
            protected = with_canary_settings(replace(spec, labels=spec.labels | kept), service.spec)
            spec = without_new_bypass(protected, service.spec, image_ports_of(view.tasks.by_service(service.id)))
            if spec != protected:
                warnings.append("a rollback publishes no port that would bypass the protection of a domain")
            if spec == service.spec and spec.canary_count != previous.canary_count:
                count = option("--update-canary", str(previous.canary_count))
                update = quoted_command("pyswarm service update", count, name)
                warnings.append(f"a rollback keeps the number of canaries: change it with {update}")
            if spec == service.spec and (after_ns := promote_after_ns(previous.labels)) != promote_after_ns(
                spec.labels
            ):
                after = option("--update-promote-after", go_duration(after_ns))
                update = quoted_command("pyswarm service update", after, name)
                warnings.append(f"a rollback keeps the time until canaries are promoted: change it with {update}")
            # A rollback that keeps all that the canaries have changed still ends their wait.
            if spec == service.spec and warnings and service.canaries is None:
                raise FailedPrecondition("; ".join(warnings))
            if spec == service.spec and has_gone_back(service):
                raise FailedPrecondition(f"service {name} was rolled back already, and has no other previous spec")
            return spec

        auth_from = auth_from or "previous-spec"
        stored = await self._change(
            ref, version, change, auth_in_request(registry_auth), auth_from, Trigger.ROLLBACK
        )
        return stored._replace(warnings=[*warnings, *stored.warnings])

    async def _change(
        self,
        ref: str,
        version: int,
        change: Callable[[View, Service], ServiceSpec],
        auth: str | None,
        auth_from: str,
        trigger: Trigger,
        *,
        starts: bool = True,
        is_deployment: bool = False,
        existing: ExistingVolumes | None = None,
    ) -> StoredService:
        """Gives a service the spec that ``change`` returns, in one transaction. Updates, restarts and rollbacks
        share this.

        ``auth`` is the registry credentials in the request. If it is None, ``auth_from`` says whether the service
        keeps the credentials of its current or of its previous spec.
        """
        if auth_from not in ("", "spec", "previous-spec"):
            raise InvalidArgument(f"invalid registryAuthFrom '{excerpt(auth_from)}'")
        ingress_id, is_rollback = new_id(), trigger is Trigger.ROLLBACK
        now = timestamp(self._clock.now())

        def build(tx: Transaction) -> Service:
            service = callers_view(tx.view).services.find(ref)
            require_version(service, version)
            spec = change(with_external_files(tx.view, service), service)
            require_free_names(tx.view, spec, service.spec)
            require_no_sidecar_gains_network(tx.view, spec, service.spec)
            ensure_ingress(tx, spec, ingress_id)
            changed = replace(
                after_change(tx, service, spec, trigger),
                job_status=_next_run(service, spec, now, is_rollback) if spec.mode.is_job else None,
                pull_auth=(
                    callers_auth(tx.view, auth)
                    if auth is not None
                    else kept_auth(tx.view, service, spec, auth_from)
                ),
                pulled_image=service.pulled_image if spec.image == service.spec.image else "",
            )
            # An update starts a stopped service: clients wait for its tasks, and Docker's client has no other way
            # to start a service.
            changed = started(changed, tx.view.services.by_name) if starts else not_started(changed, service, now)
            if is_rollback and not spec.mode.is_job:
                leave(tx, service, spec.task_template)
                changed = replace(changed, update_status=rolling_back(tx.now))
            changed = with_managed_mounts(changed, service)
            if not is_rollback:
                check_mounts(callers_view(tx.view), changed, service)
                require_databases_in_use(tx.view.volumes.values(), changed, service)
                check_service(callers_view(tx.view), changed, service, tx.now)
            if trigger is Trigger.UPDATE:
                require_no_bypass(tx, changed, None if is_deployment else service)
            # A leader of the previous release would promote without releasing what only the stable version has.
            versions = changed if tx.can_store(NEW_FORMAT) else replace(changed, canaries=None)
            changed = with_paths(tx, replace(changed, endpoint=with_endpoint(tx.view, versions).endpoint))
            tx.update(changed)
            for volume in newly_external(tx.view, changed):
                tx.update(volume)
            return changed

        return await self._store_service(build, "service update", existing)

    async def _store_service(
        self, build: Callable[[Transaction], Service], reason: str, existing: ExistingVolumes | None
    ) -> StoredService:
        """Commits the service that ``build`` puts into a transaction, and returns it with warnings."""

        def checked(tx: Transaction) -> tuple[Service, Service | None, list[str]]:
            service = build(tx)
            stored = self._store.view.services.get(service.id)
            require_no_further_writer(service, stored)
            require_certificate(tx.view, service, stored)
            require_passwords(tx.view, service, stored)
            require_no_zone_secret(tx.view, service)
            update_closed_paths(tx, stored, service)
            return service, stored, existing.claim(tx, service, stored) if existing is not None else []

        built, before, warnings = await outlasting_removed_containers(
            self._clock, lambda: self._store.update(checked, reason=reason)
        )
        view = callers_view(self._store.view, built)
        warnings += [*cluster_checks.warnings(view, built.spec), *service_label_warnings(built.spec)]
        warnings += domain_warnings(view, built, before)
        warnings += port_warnings(built, before)
        has_ipv6_ports = view.cluster is not None and view.cluster.spec.pyswarm.ipv6_ports
        warnings += smtp_warnings(built, before, has_ipv6_ports=has_ipv6_ports)
        warnings += interface_warnings(view, built, before)
        if before is not None:
            warnings += loss_warnings(self._store.view, view, before)
            warnings += ignored_address_warnings(built.spec, before.spec)
        return StoredService(view.services.get(built.id) or built, warnings)

    async def remove(self, ref: str, *, is_rollback: bool = False) -> list[str]:
        """Removes the service; the orchestrator ends its tasks. Returns warnings. Its stack keeps the service's
        short names, unless a rollback removes the service.
        """

        def build(tx: Transaction) -> list[str]:
            service = callers_view(tx.view).services.find(ref)
            release_service(tx, service)
            tx.delete(service)
            if not is_rollback:
                keep_names_of(tx, service)
            update_closed_paths(tx, service, None)
            return list(loss_warnings(tx.view, callers_view(tx.view), service))

        return await self._store.update(build, reason="service remove")


class NewService(NamedTuple):
    """The values that a new service needs in addition to its spec. ``ingress_id`` is the ID for the ingress
    network, in case that has to be created too.
    """

    service_id: str
    ingress_id: str
    now: datetime
    auth: GivenAuth


def add_service(tx: Transaction, spec: ServiceSpec, new: NewService) -> Service:
    """Checks a new service against the cluster, creates it in a transaction with its ports and virtual IPs
    allocated, and returns it.
    """
    if tx.view.services.by_name(spec.name) is not None:
        raise AlreadyExists(
            "rpc error: code = AlreadyExists desc = name conflicts with an existing object: "
            f"service {spec.name} already exists"
        )
    require_allowed_by_policy(tx.view, spec)
    visible = with_external_files(tx.view)
    cluster_checks.require_dependencies(visible, spec)
    ensure_ingress(tx, spec, new.ingress_id)
    stored = stored_spec(visible, with_newest(visible, spec))
    require_free_names(tx.view, stored)
    require_no_sidecar_gains_network(tx.view, stored, None)
    service = Service(
        id=new.service_id,
        spec=stored,
        job_status=first_status(spec, new.now) if spec.mode.is_job else None,
        pull_auth=new.auth,
    )
    service = with_managed_mounts(service, None)
    check_mounts(visible, service, None)
    check_service(visible, service, None, tx.now)
    service = with_paths(tx, with_endpoint(tx.view, service))
    tx.create(service)
    for volume in newly_external(tx.view, service):
        tx.update(volume)
    return service


def with_endpoint(view: View, service: Service) -> Service:
    """Returns the service with the ports, domains and virtual IPs of its spec allocated. Raises an error if the
    caller may not have them, or if they are taken. ``view`` is the swarm's whole state, before the change.
    """
    visible = callers_view(view)
    # This comes first, as the other errors would tell which names are in use.
    require_own_domains(require_caller(view, ORIGIN.get()), service, view)
    service = allocate_endpoint(view, service, visible)
    require_proxy_ports(view, service, visible)
    return service


def require_free_names(view: View, spec: ServiceSpec, before: ServiceSpec | None = None) -> None:
    """Raises AlreadyExists if ``spec`` newly uses a name that a standalone container has on one of its networks.

    It is also raised if ``spec`` newly mounts another stack's volume as its own stack's, and a user with the role
    operator is or was limited to one of the two stacks. That check is skipped for a caller who is limited to
    stacks, whose rights are checked elsewhere.

    ``spec`` is in its stored form, with the IDs of networks. ``before`` is None for a new service.
    """
    caller = require_caller(view, ORIGIN.get())
    require_no_container(view, spec, before, callers_view(view))
    # The error names the other stack. For a limited user, the check of rights refuses such a volume.
    if caller is None or not caller.stacks:
        require_no_adoption(view, spec, before)


def _removing_options(labels: Iterable[str]) -> list[Option]:
    """Returns the options of ``service update`` that remove the labels."""
    options = []
    for label in labels:
        if label == PORTS_ALLOW_LABEL:
            options += [option("--label-rm", label), option("--container-label-rm", label)]
        elif label in FAMILY_LABELS:
            options.append(option("--label-rm", label))
        else:
            options.append(option(f"--domain-{label.rpartition('.')[2]}", ""))
    return options


def _next_run(service: Service, spec: ServiceSpec, now: datetime, is_rollback: bool) -> JobStatus:
    """Returns the status that a job service has after an update to ``spec``, which says whether and when it runs
    again.

    A job that has a schedule before or after the update gets an extra run only if the update is forced. Any other
    job runs again after each update. The exception is an update that ``compose up`` makes by itself, which only
    removes the constraint that kept the job on one host, names the job's host paths in a label, or takes the job
    over from a stack.
    """
    is_forced = not is_rollback and spec.task_template.force_update > service.spec.task_template.force_update
    if (scheduled := updated_status(service, spec, now, is_forced=is_forced)) is not None:
        return scheduled
    former = service.job_status or JobStatus()
    if only_unpins(spec, service.spec):
        return former
    if only_takes_over(spec, service.spec):
        return former
    return next_iteration(former, now)


def _reply(stored: StoredService, warnings: Sequence[str] = ()) -> pb.ObjectReply:
    return object_reply(stored.service, [*stored.warnings, *warnings])
