"""Makes the changes of a deployment in a transaction that is never committed, with the checks of real requests."""

from collections import Counter
from collections.abc import Mapping

from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.secrets_configs import FileKey, kind_of_file
from pyswarm.common.domains.labels import read_spec
from pyswarm.common.ids import new_id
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
)
from pyswarm.common.types.hosts import PathsRecord
from pyswarm.manager.access.users import callers_view, check_object, require_caller, require_owner
from pyswarm.manager.access.users.external_files import with_external_files
from pyswarm.manager.access.users.visibility import stack_of
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.consensus.state.references import file_versions, missing_files
from pyswarm.manager.control.networks import add_network
from pyswarm.manager.control.secrets_configs import add_file, update_file
from pyswarm.manager.control.service_specs import changed_spec
from pyswarm.manager.control.services import (
    NewService,
    add_service,
    require_free_names,
    with_endpoint,
)
from pyswarm.manager.control.validate.domains import require_certificate, require_no_bypass, require_passwords
from pyswarm.manager.control.validate.sidecars import require_no_sidecar_gains_network
from pyswarm.manager.control.volumes.paths import check_options, checked_request
from pyswarm.manager.control.volumes.update import checked_settings, require_room
from pyswarm.manager.resources.allocator.ingress import ensure_ingress
from pyswarm.manager.resources.domains.closed_paths import update_closed_paths
from pyswarm.manager.resources.fileversions.present import shown, with_newest
from pyswarm.manager.resources.volume_records import release_service
from pyswarm.manager.resources.volume_records.managed import with_managed_mounts
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.settings import check_mounts
from pyswarm.manager.resources.volume_records.shared_databases import require_no_further_writer
from pyswarm.manager.resources.zones.secrets import require_no_zone_secret
from pyswarm.manager.tasks.orchestrator.transitions import Trigger, after_change
from pyswarm.manager.volume_data.synchronous.refusals import check_service


class TrialDeployment:
    """The steps of one deployment, each of which raises the error with which the leader would refuse it.

    ``knows_files`` says that ``put_file`` is called for all secrets and configs that the deployment changes.
    """

    def __init__(self, tx: Transaction, *, knows_files: bool) -> None:
        self._tx = tx
        self._knows_files = knows_files
        self._caller = require_caller(tx.view, ORIGIN.get())
        #: The IDs of the secrets and configs that the trial has created, by kind and name.
        self._new_file_ids: dict[FileKey, str] = {}
        #: By how many bytes the trial has grown volumes, by the ID of their node.
        self._grown_bytes: Counter[str] = Counter()

    def update_volume(self, node_id: str, name: str, options: Mapping[str, str]) -> None:
        """Changes the settings of a volume. A volume of which the managers have no record is not checked."""
        tx = self._tx
        if (volume := callers_view(tx.view).volumes.get(volume_id(node_id, name))) is None:
            return
        settings = checked_settings(tx.view, volume, options, self._caller, tx.now)
        more_bytes = require_room(tx.view, volume, settings.size_bytes, self._grown_bytes[node_id])
        # A conversion frees the space of the former files, which may be as much as it takes. The leader does not
        # know their size, so only growth is sure to leave less room for the next volume.
        if volume.settings.size_bytes:
            self._grown_bytes[node_id] += more_bytes
        tx.update(replace(volume, settings=settings))

    def check_paths(self, asked: PathsRecord) -> None:
        """Checks a request to record host paths, as far as that needs no answer from their node."""
        node, uses = checked_request(self._tx.view, asked)
        check_options(self._tx.view, node.id, uses)

    def put_file(self, spec: SecretSpec | ConfigSpec) -> Secret | Config:
        """Creates or updates a secret or config, and returns its newest version."""
        tx, kind = self._tx, kind_of_file(spec)
        visible = callers_view(tx.view)
        present = (visible.secrets if kind == "secret" else visible.configs).by_name(spec.name)
        if present is None:
            return self._add_file(spec)
        # Otherwise the answer would confirm a guess at the content, without an entry in the audit trail.
        require_owner(self._caller, present, tx.view)
        before = {version.id: version for version in file_versions(tx.view, kind, present.id)}
        version_index = shown(visible, present).version.index
        update_file(tx, kind, present.id, version_index, spec, spec.labels.get(STACK_LABEL, ""))
        versions = file_versions(tx.view, kind, present.id)
        for version in versions:
            if version != before.get(version.id):
                check_object(self._caller, before.get(version.id), version, tx.view)
        return versions[-1]

    def remove_service(self, name: str) -> None:
        """Removes the service with this name, if the caller sees one."""
        if (service := callers_view(self._tx.view).services.by_name(name)) is not None:
            release_service(self._tx, service)
            self._tx.delete(service)
            update_closed_paths(self._tx, service, None)

    def add_network(self, spec: NetworkSpec) -> Network:
        """Creates a network, and returns it."""
        network = add_network(self._tx, spec, new_id())
        check_object(self._caller, None, network, self._tx.view)
        return network

    def put_service(self, spec: ServiceSpec, trigger: Trigger) -> Service:
        """Creates or updates a service, and returns it."""
        tx = self._tx
        present = callers_view(tx.view).services.by_name(spec.name)
        visible = with_external_files(tx.view, present)
        spec = self._with_new_files(visible, with_newest(visible, spec))
        if present is None:
            service = add_service(tx, spec, NewService(new_id(), new_id(), tx.now, GivenAuth()))
        else:
            stored = changed_spec(spec, visible, present)
            require_free_names(tx.view, stored, present.spec)
            require_no_sidecar_gains_network(tx.view, stored, present.spec)
            ensure_ingress(tx, spec, new_id())
            service = with_managed_mounts(after_change(tx, present, stored, trigger), present)
            check_mounts(callers_view(tx.view), service, present)
            check_service(callers_view(tx.view), service, present, tx.now)
            service = with_endpoint(tx.view, service)
            tx.update(service)
        check_object(self._caller, present, service, tx.view)
        require_no_further_writer(service, present)
        if trigger is Trigger.UPDATE:
            require_no_bypass(tx, service, None)
        for secret_id, require in (
            (service.endpoint.domain_certificate, require_certificate),
            (service.endpoint.domain_options.auth, require_passwords),
        ):
            secret = tx.view.secrets.get(secret_id)
            if secret is None:
                continue
            if self._knows_files or stack_of(secret, tx.view) != spec.labels.get(STACK_LABEL, ""):
                require(tx.view, service, present)
        require_no_zone_secret(tx.view, service)
        update_closed_paths(tx, present, service)
        return service

    def _add_file(self, spec: SecretSpec | ConfigSpec) -> Secret | Config:
        new = add_file(self._tx, spec, new_id())
        check_object(self._caller, None, new, self._tx.view)
        self._new_file_ids[kind_of_file(spec), spec.name] = new.id
        return new

    def _with_new_files(self, visible: View, spec: ServiceSpec) -> ServiceSpec:
        """Returns the spec with the IDs of the secrets and configs that the deployment creates. The IDs in the
        request are not used for them, as such an ID may be that of an object which the caller does not see.

        If the deployment's secrets and configs are unknown, each missing one is first created as a placeholder.
        """
        missing = missing_files(visible, spec)
        if not self._knows_files:
            labels = read_spec(spec)
            needed: list[FileKey] = [(use.kind, use.name) for use in missing]
            for name in (labels.certificate, labels.options.auth):
                if name and self._tx.view.secrets.by_name(name) is None:
                    needed.append(("secret", name))
            for kind, name in needed:
                if (kind, name) not in self._new_file_ids:
                    make = SecretSpec if kind == "secret" else ConfigSpec
                    stack = {STACK_LABEL: spec.labels.get(STACK_LABEL, "")}
                    self._add_file(make(name=name, labels=stack, data=b"-"))
        return _with_file_ids(
            spec, {use.key: self._new_file_ids.get((use.kind, use.name), use.id) for use in missing}
        )


def _with_file_ids(spec: ServiceSpec, ids: dict[FileKey, str]) -> ServiceSpec:
    container = spec.task_template.container_spec
    secrets = (replace(s, secret_id=ids.get(("secret", s.secret_id), s.secret_id)) for s in container.secrets)
    configs = (replace(c, config_id=ids.get(("config", c.config_id), c.config_id)) for c in container.configs)
    container = replace(container, secrets=tuple(secrets), configs=tuple(configs))
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))
