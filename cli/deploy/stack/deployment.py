"""Makes the cluster's objects match those of a stack, for ``stack deploy`` and ``compose up``."""

from __future__ import annotations

import base64
from collections.abc import Container, Iterable, Mapping, Sequence
from copy import deepcopy
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, Self
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.refusals import list_cut_connections
from pyswarm.cli.api.stack_objects import failed, listed, remove_services, swarm_if_admin
from pyswarm.cli.deploy.stack.isolation import IsolationChange, isolation_changes, require_full_names
from pyswarm.cli.deploy.stack.leader_check import StackPart, first_refused
from pyswarm.cli.deploy.stack.move_in import MoveInResources
from pyswarm.cli.deploy.stack.order import in_groups, in_order, releases
from pyswarm.cli.deploy.stack.service_request import ServiceRequest
from pyswarm.cli.deploy.stack.side_by_side import SideBySide
from pyswarm.cli.shared.errors import CliError, DaemonError, StackRefused
from pyswarm.cli.shared.labels import warn_of_labels
from pyswarm.cli.shared.messages import warn_last
from pyswarm.cli.shared.output import emit, fail_with, warn
from pyswarm.cli.shared.pacing import rounds
from pyswarm.cli.specs.digests import unless_spread
from pyswarm.cli.specs.file_references import REFERENCE_KEYS, references_in
from pyswarm.cli.specs.file_versions import newest_version
from pyswarm.common.command_lines import command_line, option
from pyswarm.common.docker.encrypted_option import asks_encryption
from pyswarm.common.docker.labels import DOMAIN_AUTH_LABEL, DOMAIN_CERTIFICATE_LABEL, STACK_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import FileSpec, Network, NetworkSpec, SecretOrConfig, Service
    from pyswarm.cli.api.types.specs import ServiceSpec
    from pyswarm.cli.composefile.convert.stack import FileObject, Stack

_REPORT_S, _POLL_S = 10.0, 0.05


class StackFile(NamedTuple):
    """A secret or config with its content, which is from ``path``. ``kind`` is ``secret`` or ``config``."""

    kind: str
    spec: FileSpec
    path: str

    @classmethod
    def of(cls, kind: str, file: FileObject, content: bytes) -> Self:
        """Returns the declared secret or config ``file`` with ``content`` in its spec."""
        return cls(kind, {**file.spec, "Data": base64.b64encode(content).decode()}, file.path)

    @property
    def key(self) -> tuple[str, str]:
        """The kind and the name of the secret or config."""
        return self.kind, self.spec["Name"]

    @property
    def part(self) -> StackPart:
        return StackPart(self.kind, self.spec["Name"], self.spec)


class DeploymentSteps(NamedTuple):
    """The objects that a deployment changes: the secrets and configs to update and to create, the services to
    remove (``gone``, as the daemon lists them), the networks to create, the specs of the services to send, and
    the existing networks whose isolation changes.
    """

    present_files: list[StackFile]
    new_files: list[StackFile]
    gone: list[Service]
    networks: list[NetworkSpec]
    services: list[ServiceSpec]
    isolations: tuple[IsolationChange, ...] = ()


def allowed_by_policy(client: Client) -> list[str] | None:
    """Returns the permissions, such as bind mounts, that the swarm's policy allows services to use, or None if the
    client cannot read a policy. The managers apply the policy in any case.
    """
    swarm = swarm_if_admin(client)
    policy = None if swarm is None else (swarm["Spec"].get("Pyswarm") or {}).get("Policy")
    return None if policy is None else list(policy.get("Allowed") or ())


class StackDeployer:
    """Makes the cluster's objects match those of a stack, and keeps existing ones where possible."""

    def __init__(
        self,
        client: Client,
        stack: str,
        move_in: MoveInResources | None = None,
        services: dict[str, Service] | None = None,
    ) -> None:
        self._client = client
        self._move_in = move_in
        self._stack = stack
        #: The stack's services by name. Listing them is the first request, as it fails at once on a node that is
        #: not a manager.
        self.services = self._listed_services() if services is None else services
        self._file_ids: dict[tuple[str, str], str] = {}
        #: The stack's existing secrets and configs, by kind and name.
        self._files: dict[tuple[str, str], SecretOrConfig] = {}

    def check(
        self,
        wanted: Stack,
        files: list[StackFile],
        gone: list[Service],
        *,
        kept: Container[tuple[str, str]] = (),
        volumes: Iterable[StackPart] = (),
    ) -> DeploymentSteps:
        """Returns the steps that deploy the stack ``wanted`` with its secrets and configs (``files``), and remove
        the services ``gone``. The existing secrets and configs whose kinds and names are in ``kept`` stay as they
        are. ``volumes`` are the updates of volumes and the records of host paths that the caller makes itself.

        Changes nothing, and raises CliError if the cluster would refuse a part.
        """
        self._check_external(wanted.external_networks, wanted.external_files)
        missing = self._missing_files(files)
        _check_domain_secrets(missing, files, wanted.services)
        updated = [file for file in files if file.key in self._files and file.key not in kept]
        require_full_names(wanted.networks, self._stack, {*self.services, *(s["Name"] for s in wanted.services)})
        present = listed(self._client, "networks", self._stack)
        created, isolations = (
            _missing_networks(wanted.networks, present),
            isolation_changes(wanted.networks, present),
        )
        steps = DeploymentSteps(updated, missing, gone, created, wanted.services, isolations)
        networks, services = self._before_move_in(steps.networks, steps.services)
        self._ask_leader(steps._replace(networks=networks, services=services), volumes)
        return steps

    def apply(self, steps: DeploymentSteps, requests: Mapping[str, ServiceRequest]) -> list[str]:
        """Carries out a deployment's ``steps``: updates the isolation of networks, updates secrets and
        configs, removes services, creates networks, secrets and configs, and creates or updates services. Returns
        the ids of the created and updated services.

        ``requests`` has the request for each service in the steps, by name.
        """
        if not any(steps):
            return []
        if self._before_move_in(steps.networks, steps.services) != (steps.networks, steps.services):
            self._await_move_in(steps)
        self._update_networks(steps.isolations)
        self._update_files(steps.present_files)
        fail_with(remove_services(self._client, steps.gone))
        self._create_networks(steps.networks)
        self._create_files(steps.new_files)
        # The services are read again, as the cluster itself may have changed their versions meanwhile, to store
        # how an earlier update ended.
        self.services = self._listed_services()
        # An update waits for a job that runs again, and must find it in that state.
        ordered = in_order(steps.services, self.services)
        for spec in releases(ordered, self.services):
            self._release(spec)
        groups = in_groups(ordered, self.services)
        ids = []
        with SideBySide(self._client, max(map(len, groups), default=0)) as sender:
            for group in groups:
                for start in range(0, len(group), sender.width):
                    together = group[start : start + sender.width]
                    ids += self._put_services(sender, [requests[spec["Name"]] for spec in together])
        return ids

    def owns(self, file: StackFile) -> bool:
        """Returns whether a secret or config that ``check`` found to exist belongs to the stack."""
        return bool((self._files[file.key]["Spec"].get("Labels") or {}).get(STACK_LABEL) == self._stack)

    def _before_move_in(
        self, networks: list[NetworkSpec], services: list[ServiceSpec]
    ) -> tuple[list[NetworkSpec], list[ServiceSpec]]:
        """Returns the specs of the networks and services without the ports, subnets and external bridge networks
        that Docker Compose still holds, so that the leader can check the rest. If the deployment takes nothing
        over from Docker Compose, the specs are returned unchanged.
        """
        if (move_in := self._move_in) is None:
            return networks, services
        return list(map(move_in.network_before, networks)), list(map(move_in.service_before, services))

    def _await_move_in(self, steps: DeploymentSteps) -> None:
        """Waits until the leader accepts a deployment's steps with the ports and subnets that Docker Compose has
        just given up, as the hosts take a moment to report that these are free. Raises the leader's refusal after
        ``_REPORT_S`` seconds.
        """
        for _ in rounds(_POLL_S, _REPORT_S):
            try:
                return self._ask_leader(steps)
            except CliError as exc:
                refusal = exc
        raise refusal

    def _check_external(self, networks: list[str], files: list[tuple[str, str]]) -> None:
        """Prints a line for each external network, secret or config that is missing, and for each such network
        without the scope ``swarm``, and then raises ReportedError. Predefined networks such as ``host``, and the
        bridges that a move-in from Docker Compose replaces, are not checked.

        ``files`` are the kinds and names of the external secrets and configs, whose ids it remembers for the
        services' specs.
        """
        from pyswarm.cli.composefile.convert.stack import PREDEFINED_NETWORKS

        replaced = self._move_in.external if self._move_in is not None else frozenset()
        problems = []
        for name in dict.fromkeys(networks):
            if name in replaced:
                continue
            if name in PREDEFINED_NETWORKS:
                # Every host has one of its own.
                continue
            network = self._found("networks", name)
            if network is None:
                problems.append(
                    f'network "{name}" is declared as external, but could not be found. You need to create a '
                    "swarm-scoped network before the stack is deployed"
                )
            elif network["Scope"] != "swarm":
                problems.append(
                    f'network "{name}" is declared as external, but it is not in the right scope: '
                    f'"{network["Scope"]}" instead of "swarm"'
                )
        for kind, name in files:
            found = self._found(f"{kind}s", name)
            if found is None:
                problems.append(f"{kind} not found: {name}")
            else:
                self._file_ids[kind, name] = found["ID"]
        fail_with(problems)

    def _missing_files(self, files: list[StackFile]) -> list[StackFile]:
        """Returns those of the secrets and configs that do not exist in the swarm yet, and remembers the swarm's
        objects for the others.
        """
        for kind, spec, _ in files:
            found = self._found(f"{kind}s", spec["Name"])
            if found is not None:
                self._files[kind, spec["Name"]] = found
                self._file_ids[kind, spec["Name"]] = found["ID"]
        return [file for file in files if file.key not in self._files]

    def _ask_leader(self, steps: DeploymentSteps, volumes: Iterable[StackPart] = ()) -> None:
        """Has the leader check the steps without making them, and raises CliError for a part that it would
        refuse.
        """
        made = {(kind, spec["Name"]): f"new-{kind}-{spec['Name']}" for kind, spec, _ in steps.new_files}
        parts = [*volumes, *(file.part for file in (*steps.present_files, *steps.new_files))]
        parts += [StackPart("network", spec["Name"], spec) for spec in steps.networks]
        ordered = in_order(steps.services, self.services)
        staying = {name: service for name, service in self.services.items() if service not in steps.gone}
        parts += [StackPart("service", spec["Name"], spec) for spec in releases(ordered, staying)]
        for spec in ordered:
            parts.append(StackPart("service", spec["Name"], self._with_file_ids(spec, made)))
        removed = [service["Spec"]["Name"] for service in steps.gone]
        keeps_containers = self._move_in is None or not self._move_in.stops_containers
        if refused := first_refused(self._client, parts, removed, keeps_containers=keeps_containers):
            kind, name, reason, holder = refused
            if kind == "path":
                raise StackRefused(f"failed to record the paths of {name}: {reason}", holder)
            exists = (
                kind == "volume" or (kind, name) in self._files or (kind == "service" and name in self.services)
            )
            raise StackRefused(f"failed to {'update' if exists else 'create'} {kind} {name}: {reason}", holder)

    def _update_files(self, files: list[StackFile]) -> None:
        """Updates existing secrets and configs."""
        # The files of other stacks come first: they may be refused, and then nothing has changed yet.
        for file in sorted(files, key=self.owns):
            kind, spec, found = file.kind, file.spec, self._files[file.key]
            version = str(found["Version"]["Index"])
            warn_of_labels(spec["Labels"], kind)
            try:
                warn(self._client.post(f"/{kind}s/{found['ID']}/update", spec, version=version))
            except DaemonError as exc:
                raise failed(f"failed to update {kind} {spec['Name']}", exc) from exc
            updated: SecretOrConfig = self._client.one(f"{kind}s", found["ID"])
            if (updated.get("Pyswarm") or {}).get("ChangedSinceDeploy"):
                warn_last([_kept_content_warning(file, updated["Spec"])])
            number = newest_version(updated)
            if number != newest_version(found):
                emit(f"Updating {kind} {spec['Name']} (version {number})")

    def _update_networks(self, changes: Iterable[IsolationChange]) -> None:
        """Changes the isolation of existing networks. That comes first, as the leader has not checked it."""
        for change in changes:
            emit(f"Updating {change}")
            try:
                warn(
                    self._client.post(f"/pyswarm/networks/{quote(change.network, safe='')}/update", change.request)
                )
                if change.request.get("Isolate") == "on":
                    list_cut_connections(self._client, change.network)
            except DaemonError as exc:
                raise failed(f"failed to update network {change.network}", exc) from exc

    def _create_networks(self, networks: list[NetworkSpec]) -> None:
        for spec in networks:
            emit(f"Creating network {spec['Name']}")
            warn_of_labels(spec["Labels"], "network")
            try:
                created = self._client.post("/networks/create", spec)
            except DaemonError as exc:
                raise failed(f"failed to create network {spec['Name']}", exc) from exc
            if warning := created.get("Warning"):
                warn({"Warnings": [f"network {spec['Name']}: {warning}"]})

    def _create_files(self, files: list[StackFile]) -> None:
        """Creates the secrets and configs, and notes their ids."""
        for kind, spec, _ in files:
            emit(f"Creating {kind} {spec['Name']}")
            warn_of_labels(spec["Labels"], kind)
            try:
                self._file_ids[kind, spec["Name"]] = self._client.post(f"/{kind}s/create", spec)["ID"]
            except DaemonError as exc:
                raise failed(f"failed to create {kind} {spec['Name']}", exc) from exc

    def _listed_services(self) -> dict[str, Service]:
        return {service["Spec"]["Name"]: service for service in listed(self._client, "services", self._stack)}

    def _found(self, kind: str, name: str) -> Any:
        """Returns the object of this kind with exactly this name, or None if there is none."""
        try:
            found = self._client.one(kind, name)
        except DaemonError as exc:
            if exc.status == 404:
                return None
            raise
        # The daemon also finds objects by a unique prefix of their id.
        return found if name in (found.get("Name"), found.get("Spec", {}).get("Name")) else None

    def _with_file_ids(self, spec: ServiceSpec, ids: dict[tuple[str, str], str]) -> ServiceSpec:
        """Returns the spec with the ids of its secrets and configs filled in. ``ids`` have precedence over the ids
        that this deployer has noted.
        """
        ids = {**self._file_ids, **ids}
        spec = deepcopy(spec)
        for (kind, name), reference in references_in(spec):
            reference[REFERENCE_KEYS[kind].id] = ids[kind, name]
        return spec

    def _release(self, spec: ServiceSpec) -> None:
        """Gives a service a spec that frees what another service takes over."""
        name = spec["Name"]
        present = self.services[name]
        path, version = f"/services/{quote(present['ID'])}/update", str(present["Version"]["Index"])
        try:
            self._client.post(path, spec, version=version, registryAuthFrom="spec", resolveImage="0")
        except DaemonError as exc:
            raise failed(f"failed to update service {name}", exc) from exc
        self.services[name] = self._client.one("services", present["ID"])

    def _put_services(self, sender: SideBySide, requests: Sequence[ServiceRequest]) -> list[str]:
        """Creates or updates the services at the same time, and returns their ids. If some of them fail, raises
        the first error once all are answered, and shows the other errors as warnings.
        """
        for name in (request.spec["Name"] for request in requests):
            present = self.services.get(name)
            emit(f"Updating service {name} (id: {present['ID']})" if present else f"Creating service {name}")
        answers = sender.send([partial(self._put_service, request) for request in requests])
        ids, errors = [], []
        for request, answer in zip(requests, answers, strict=True):
            if isinstance(answer, Exception):
                errors.append(answer)
                continue
            warn(answer)
            warn_last(unless_spread(answer, request.unresolved))
            ids.append(str(self.services.get(request.spec["Name"], answer)["ID"]))
        if errors:
            warn(None, [escaped(str(error)) for error in errors[1:]])
            raise errors[0]
        return ids

    def _put_service(self, request: ServiceRequest, client: Client) -> Any:
        """Creates the service, or updates it if it exists, and returns the daemon's answer.

        Updates run in threads. After an election, each thread compares specs with msgspec, which crashes if two
        threads use a type for the first time. That is safe only because the plan has compared these specs before.
        """
        name = request.spec["Name"]
        present = self.services.get(name)
        if present is None:
            step, path, query = "create", "/services/create", {}
        else:
            step, path = "update", f"/services/{quote(present['ID'])}/update"
            query = {
                "version": str(present["Version"]["Index"]),
                "resolveImage": str(int(request.takes_new_build)),
            }
        sent = self._with_file_ids(request.spec, self._file_ids)
        try:
            return client.post(path, sent, registry_auth=request.auth, **query)
        except DaemonError as exc:
            raise failed(f"failed to {step} service {name}", exc) from exc


def _check_domain_secrets(missing: list[StackFile], files: list[StackFile], services: list[ServiceSpec]) -> None:
    """Raises CliError if one of the secrets in ``files`` that a service's labels name as the TLS certificate or
    the password file of its domain has invalid content. Certificates are checked only if they are ``missing`` from
    the swarm, and password files even if they exist there.

    The leader checks these contents too, but its error cannot name the user's file.
    """
    for spec in services:
        labels = spec.get("Labels") or {}
        for label, among in ((DOMAIN_CERTIFICATE_LABEL, missing), (DOMAIN_AUTH_LABEL, files)):
            for file in (candidate for candidate in among if candidate.key == ("secret", labels.get(label))):
                try:
                    _check_domain_secret(label, base64.b64decode(file.spec["Data"]), labels)
                except InvalidArgument as exc:
                    raise CliError(f"service {spec['Name']}: {file.path} {exc}") from exc


def _check_domain_secret(label: str, content: bytes, labels: dict[str, str]) -> None:
    # Imported here, as they are slow to load.
    from pyswarm.common.domains.labels import read_labels
    from pyswarm.common.security.htpasswd import read_htpasswd
    from pyswarm.common.security.own_certificate import read_own_certificate

    if label == DOMAIN_AUTH_LABEL:
        read_htpasswd(content)
    else:
        read_own_certificate(content, read_labels(labels).names)


def _kept_content_warning(file: StackFile, stored: FileSpec) -> str:
    """Returns the warning for a secret or config that was updated by hand, and so keeps another content than its
    file has.
    """
    name, driver = file.spec["Name"], file.spec.get("Templating")
    options = []
    if driver != stored.get("Templating"):
        options.append(option("--template-driver", driver["Name"] if driver else "none"))
    update = "pyswarm secret update" if file.kind == "secret" else "pyswarm config update"
    apply = command_line(update, *options, name, file.path)
    return (
        f"{file.kind} {name} and its file differ. The {file.kind} was updated after the file was deployed, "
        f"and stays as it is. To apply the file: {apply}"
    )


def _missing_networks(networks: list[NetworkSpec], existing: list[Network]) -> list[NetworkSpec]:
    """Returns those of the networks that are not among the stack's ``existing`` networks. Raises CliError for a
    network that is to be encrypted or internal, and that the stack has without that protection.
    """
    present = {network["Name"]: network for network in existing}
    for spec in networks:
        if spec["Name"] in present:
            _require_protection(spec, present[spec["Name"]])
    return [spec for spec in networks if spec["Name"] not in present]


def _require_protection(spec: NetworkSpec, stored: Network) -> None:
    """Raises CliError if the spec asks for an encrypted or internal network, and the ``stored`` network is not.

    Docker ignores new options of an existing network, which here would leave its traffic in clear, or its way to
    the outside open, unnoticed.
    """
    remedy = "and its options cannot be changed: rename it in the stack file, or remove the stack first"
    if spec["Internal"] and not stored["Internal"]:
        raise CliError(f"network {spec['Name']} exists with access to the outside, {remedy}")
    try:
        is_lacking = asks_encryption(spec["Options"]) and not asks_encryption(stored.get("Options") or {})
    except InvalidArgument as exc:
        raise CliError(f"network {spec['Name']}: {exc}") from exc
    if is_lacking:
        raise CliError(f"network {spec['Name']} exists without encryption, {remedy}")
