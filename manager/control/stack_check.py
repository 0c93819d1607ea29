"""Checks all networks and services of a stack before the first of them is created or updated."""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.compatibility import features
from pyswarm.common.compatibility.formats import format_of
from pyswarm.common.docker.labels import MOVED_IN_LABEL, PROJECT_LABEL, STACK_LABEL
from pyswarm.common.docker.secrets_configs import FileKey, FileKind
from pyswarm.common.domains.labels import read_spec
from pyswarm.common.errors import PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.types import (
    Config,
    ConfigSpec,
    GivenAuth,
    Network,
    NetworkSpec,
    Secret,
    SecretSpec,
    Service,
    ServiceSpec,
    timestamp,
)
from pyswarm.manager.access.users import callers_view, check_object, require_caller
from pyswarm.manager.access.users.visibility import stack_of
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.state import Store, Transaction, View
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.consensus.state.references import missing_files
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.networks import add_network
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.control.service_specs import changed_spec
from pyswarm.manager.control.services import (
    NewService,
    add_service,
    require_free_names,
    with_endpoint,
)
from pyswarm.manager.control.validate import specs
from pyswarm.manager.control.validate.domains import require_certificate, require_passwords
from pyswarm.manager.control.validate.secrets_configs import check_file_spec
from pyswarm.manager.control.validate.sidecars import require_no_sidecar_gains_network
from pyswarm.manager.control.validate.thread import first_failure
from pyswarm.manager.control.volumes.mounted import MountedVolumes
from pyswarm.manager.resources.allocator.ingress import ensure_ingress
from pyswarm.manager.resources.allocator.names import ContainerNameConflict
from pyswarm.manager.resources.fileversions.present import with_newest
from pyswarm.manager.resources.volume_records import release_service
from pyswarm.manager.resources.volume_records.managed import with_managed_mounts
from pyswarm.manager.resources.volume_records.settings import check_mounts
from pyswarm.manager.volume_data.synchronous.refusals import check_service
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class StackRefusal(NamedTuple):
    """The first part of a stack that would be refused. ``kind`` is ``network`` or ``service``."""

    kind: str
    name: str
    error: str
    #: The service that has a port or an address which this part needs.
    holder: str = ""


class StackCheck:
    """Finds out whether the deployment of a stack would be refused, by making its changes of networks and services
    in a transaction that is never committed. Runs on the leader only.
    """

    def __init__(self, store: Store, raft: RaftLeadership, clock: Clock, mounted: MountedVolumes) -> None:
        self._store = store
        self._raft = raft
        self._clock = clock
        self._mounted = mounted

    @handles(calls.CHECK_STACK)
    async def _check_stack(self, request: pb.CheckStackRequest, _context: HandlerContext) -> pb.CheckStackReply:
        """Returns the first network or service of a stack that would be refused, or an empty reply."""
        refusal = await self.check(
            request.removed,
            [decoded(spec, NetworkSpec) for spec in request.networks],
            [decoded(spec, ServiceSpec) for spec in request.services],
        )
        return pb.CheckStackReply(**refusal._asdict() if refusal is not None else {})

    async def check(
        self, removed: Iterable[str], networks: Sequence[NetworkSpec], services: Sequence[ServiceSpec]
    ) -> StackRefusal | None:
        """Returns the first network or service that would be refused once the services ``removed`` are gone, or
        None if the checks find none. A name that a standalone container has is no reason for a refusal here.
        """
        await self._raft.read_barrier()
        if refusal := _refusal_if_unaware_of_move(callers_view(self._store.view), services):
            return refusal
        failure = await first_failure(_spec_checks(callers_view(self._store.view), networks, services))
        tx = Transaction(self._store.view, timestamp(self._clock.now()))
        # A large stack takes seconds, so other tasks of the event loop get their turn meanwhile.
        slices = Slices(self._clock)
        for name in removed:
            await slices.pause()
            service = callers_view(tx.view).services.by_name(name)
            if service is not None:
                release_service(tx, service)
                tx.delete(service)
        made: dict[FileKey, str] = {}
        is_upgraded = self._store.can_store(features.MANAGED_VOLUMES)
        steps: list[tuple[str, str, Callable[[], Network | Service]]] = [
            *(("network", spec.name, lambda spec=spec: _add_network(tx, spec)) for spec in networks),
            *(
                ("service", spec.name, lambda spec=spec: _put_service(tx, spec, made, is_upgraded))
                for spec in services
            ),
        ]
        required_format = 1
        for position, (kind, name, put) in enumerate(steps):
            if failure is not None and position == failure[0]:
                return StackRefusal(kind, name, str(failure[1]))
            await slices.pause()
            try:
                needed = format_of(put())
                if needed > required_format:
                    required_format = needed
                    await self._store.require_readers(required_format)
            except ContainerNameConflict:
                # The container may just have been removed. The service will wait for its name.
                continue
            except PyswarmError as exc:
                if exc.retryable:
                    raise  # another manager leads by now, or will
                return StackRefusal(kind, name, str(exc), exc.holder)
        known = callers_view(self._store.view).services
        refused = await self._mounted.refused((spec, known.by_name(spec.name)) for spec in services)
        return StackRefusal("service", refused[0].name, str(refused[1])) if refused else None


def _refusal_if_unaware_of_move(view: View, services: Sequence[ServiceSpec]) -> StackRefusal | None:
    """Returns a refusal if a spec belongs to a project that the swarm has taken over from Docker Compose, but
    lacks the label that shows this; else None.

    Clients before release 0.5 do not read where such a project has its data, and would give it empty volumes. So
    would a rollback to a deployment from before the takeover.
    """
    moved = {config.spec.labels.get(MOVED_IN_LABEL) for config in view.configs.values()} - {None}
    for spec in services:
        if (project := spec.labels.get(PROJECT_LABEL)) in moved and MOVED_IN_LABEL not in spec.labels:
            remedy = "run 'compose up' with pyswarm 0.5 or later"
            return StackRefusal("service", spec.name, f"{project} has moved in, and would lack its data: {remedy}")
    return None


def _spec_checks(
    view: View, networks: Sequence[NetworkSpec], services: Sequence[ServiceSpec]
) -> list[Callable[[], None]]:
    """Returns a function for each network and then for each service, which validates its spec without looking at
    the cluster.
    """
    checks: list[Callable[[], None]] = [partial(specs.check_network, spec) for spec in networks]
    for spec in services:
        present = view.services.by_name(spec.name)
        checks.append(partial(specs.check_service, spec, present.spec if present is not None else None))
    return checks


def _add_network(tx: Transaction, spec: NetworkSpec) -> Network:
    network = add_network(tx, spec, new_id())
    check_object(require_caller(tx.view, ORIGIN.get()), None, network, tx.view)
    return network


def _put_service(tx: Transaction, spec: ServiceSpec, made: dict[FileKey, str], is_upgraded: bool) -> Service:
    """Creates or updates a service in a transaction that is never committed, with most of the checks of a real
    request, and returns it.

    Secrets and configs that do not exist yet get placeholders. The IDs of those that the containers use are
    collected in ``made``. ``is_upgraded`` says whether all managers know of volumes with settings, such as a size.
    """
    present = callers_view(tx.view).services.by_name(spec.name)
    visible = callers_view(tx.view, present)
    spec = with_newest(visible, spec)
    stack = spec.labels.get(STACK_LABEL, "")
    for use in missing_files(visible, spec):
        if use.key not in made:
            made[use.key] = _add_placeholder(tx, use.kind, use.name, stack)
    labels = read_spec(spec)
    for name in (labels.certificate, labels.options.auth):
        if name and tx.view.secrets.by_name(name) is None:
            _add_placeholder(tx, "secret", name, stack)
    spec = _with_file_ids(spec, made)
    if present is None:
        service = add_service(tx, spec, NewService(new_id(), new_id(), tx.now, GivenAuth(), is_upgraded))
    else:
        stored = changed_spec(spec, visible, present)
        require_free_names(tx.view, stored, present.spec)
        require_no_sidecar_gains_network(tx.view, stored, present.spec)
        ensure_ingress(tx, spec, new_id())
        service = with_managed_mounts(replace(present, spec=stored), present, is_upgraded=is_upgraded)
        check_mounts(callers_view(tx.view), service, present)
        check_service(callers_view(tx.view), service, present, tx.now)
        service = with_endpoint(tx.view, service)
        tx.update(service)
    check_object(require_caller(tx.view, ORIGIN.get()), present, service, tx.view)
    for secret_id, require in (
        (service.endpoint.domain_certificate, require_certificate),
        (service.endpoint.domain_options.auth, require_passwords),
    ):
        secret = tx.view.secrets.get(secret_id)
        # The stack's own secrets get their content later in the deployment.
        if secret is not None and stack_of(secret, tx.view) != stack:
            require(tx.view, service, present)
    return service


def _add_placeholder(tx: Transaction, kind: FileKind, name: str, stack: str) -> str:
    """Adds a placeholder for a secret or config that the deployment will create before its services. ``tx`` only
    tests the deployment, and is never committed. The real payload is checked when it is created.

    Returns the placeholder's ID. That ID is new, as the ID in the request may be that of an object which the
    caller does not see.
    """
    file_id, labels = new_id(), {STACK_LABEL: stack}
    if kind == "secret":
        secret = SecretSpec(name=name, labels=labels, data=b"-")
        check_file_spec(secret)
        tx.create(Secret(id=file_id, spec=secret))
    else:
        config = ConfigSpec(name=name, labels=labels, data=b"-")
        check_file_spec(config)
        tx.create(Config(id=file_id, spec=config))
    return file_id


def _with_file_ids(spec: ServiceSpec, ids: dict[FileKey, str]) -> ServiceSpec:
    container = spec.task_template.container_spec
    secrets = (replace(s, secret_id=ids.get(("secret", s.secret_id), s.secret_id)) for s in container.secrets)
    configs = (replace(c, config_id=ids.get(("config", c.config_id), c.config_id)) for c in container.configs)
    container = replace(container, secrets=tuple(secrets), configs=tuple(configs))
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))
