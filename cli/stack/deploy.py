"""``pyswarm stack deploy``."""

import base64
import os
import shlex
from graphlib import TopologicalSorter
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.secret_config.commands import newest_version
from pyswarm.cli.service.digests import ImageResolver, unless_spread
from pyswarm.cli.service.progress.convergence import wait_all_converged
from pyswarm.cli.service.registry_auth import registry_auth
from pyswarm.cli.shared.base import command, pass_client
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import emit, fail_with, warn
from pyswarm.cli.stack.objects import failed, listed, remove_services
from pyswarm.common.docker.encrypted_option import asks_encryption
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.composefile.value import Value


class _StackFile(NamedTuple):
    """A secret or config with its content, which is from ``path``. ``kind`` is ``secret`` or ``config``."""

    kind: str
    spec: dict[str, Any]
    path: str


@command(
    "deploy",
    "pyswarm stack deploy -c stack.yml app\n"
    "pyswarm stack deploy -c stack.yml -c production.yml --prune --detach=false app\n"
    "cat stack.yml | pyswarm stack deploy -c - app",
)
@click.argument("stack", metavar="STACK")
@click.option("-c", "--compose-file", "files", multiple=True, help='Path to a Compose file, or "-" for stdin')
@click.option("-d", "--detach", is_flag=True, default=None, help="Do not wait for the services to converge [true]")
@click.option("--prune", is_flag=True, help="Remove services that are no longer referenced")
@click.option("-q", "--quiet", is_flag=True, help="Suppress progress output")
@click.option(
    "--resolve-image",
    type=click.Choice(["always", "changed", "never"]),
    default="always",
    help="When to resolve image tags to digests [always]",
)
@click.option("--with-registry-auth", is_flag=True, help="Send your registry credentials to the nodes")
@pass_client
def deploy(
    client: Client,
    stack: str,
    files: tuple[str, ...],
    detach: bool | None,
    prune: bool,
    quiet: bool,
    resolve_image: str,
    with_registry_auth: bool,
) -> None:
    """Deploy a new stack or update an existing stack."""
    # Imported here, so that `--help` does not need PyYAML.
    from pyswarm.cli.composefile import references, support
    from pyswarm.cli.composefile.clashes import check_ports
    from pyswarm.cli.composefile.contents import read_contents
    from pyswarm.cli.composefile.convert import convert
    from pyswarm.cli.composefile.load import load

    loaded = load(files, os.environ)
    for warning in (*loaded.warnings, *support.warnings(loaded.files)):
        click.echo(escaped(warning, keep="\n"), err=True)
    references.check(loaded.files)
    check_ports(loaded.config, loaded.files)
    for file in loaded.files:
        support.check_supported(file)
    wanted = convert(stack, loaded.config, loaded.files)
    contents = [
        _StackFile(kind, {**one.spec, "Data": base64.b64encode(data).decode()}, one.path)
        for kind, one, data in read_contents(wanted, loaded.files)
    ]
    images = {spec["TaskTemplate"]["ContainerSpec"]["Image"] for spec in wanted.services}
    auths = {image: registry_auth(image) for image in images} if with_registry_auth else {}
    deployment = _Deployment(client, stack)
    _check_policy(client, loaded.config, loaded.files)
    deployment.check_external(wanted.external_networks, wanted.external_files)
    missing = deployment.missing_files(contents)
    networks = deployment.missing_networks(wanted.networks)
    gone = deployment.unwanted({spec["Name"] for spec in wanted.services}) if prune else []
    deployment.check(gone, networks, missing, wanted.services)
    deployment.update_files(contents)
    # Created first, as managers of an earlier release may refuse them; then nothing else was created.
    with_template = [file for file in missing if "Templating" in file.spec]
    deployment.create_files(with_template)
    if gone:
        fail_with(remove_services(client, gone))
    deployment.create_networks(networks)
    deployment.create_files([file for file in missing if file not in with_template])
    deployment.put_services(wanted.services, resolve_image, auths)
    if detach is False:
        deployment.wait(quiet)


def _differs(file: _StackFile, stored: dict[str, Any]) -> str:
    """The warning for a secret or config that keeps another content than its file has."""
    name, driver = file.spec["Name"], file.spec.get("Templating")
    options = (
        ["--template-driver", driver["Name"] if driver else "none"] if driver != stored.get("Templating") else []
    )
    apply = shlex.join(["pyswarm", file.kind, "update", *options, name, file.path])
    return (
        f"{file.kind} {name} and its file differ. The {file.kind} was updated after the file was deployed, "
        f"and stays as it is. To apply the file: {apply}"
    )


def _require_encryption(spec: dict[str, Any], stored: dict[str, Any]) -> None:
    """Docker ignores new options of an existing network, which here would leave its traffic in clear unnoticed."""
    try:
        is_lacking = asks_encryption(spec["Options"]) and not asks_encryption(stored.get("Options") or {})
    except InvalidArgument as exc:
        raise CliError(f"network {spec['Name']}: {exc}") from exc
    if is_lacking:
        raise CliError(
            f"network {spec['Name']} exists without encryption, and its options cannot be changed: "
            "rename it in the stack file, or remove the stack first"
        )


def _check_policy(client: Client, config: dict[str, Any], files: list["Value"]) -> None:
    """Raises ComposeError for a service that the swarm's policy would refuse, before anything is created."""
    from pyswarm.cli.composefile.host import check_policy, needs

    found = needs(config)
    try:
        policy = (client.get("/swarm")["Spec"].get("Pyswarm") or {}).get("Policy") if found else None
    except DaemonError as exc:
        if exc.status != 403:
            raise
        return  # only admins read the policy; the managers' check of the stack applies it as well
    if policy is not None:
        check_policy(found, files, policy.get("Allowed") or ())


class _Deployment:
    """Makes the cluster's objects match those of a stack, and keeps existing ones where possible."""

    def __init__(self, client: Client, stack: str) -> None:
        self._client = client
        self._stack = stack
        # The first request, as it fails at once on a node that is not a manager.
        self._services = self._listed_services()
        self._service_ids: list[str] = []
        self._file_ids: dict[tuple[str, str], str] = {}
        #: The stack's existing secrets and configs, by kind and name.
        self._files: dict[tuple[str, str], Any] = {}

    def check_external(self, networks: list[str], files: list[tuple[str, str]]) -> None:
        """Raises CliError for missing external objects; ``files`` has kinds and names of secrets and configs."""
        from pyswarm.cli.composefile.convert import PREDEFINED_NETWORKS

        for name in networks:
            if name in PREDEFINED_NETWORKS:
                # Every host has one of its own.
                continue
            network = self._found("networks", name)
            if network is None:
                raise CliError(
                    f'network "{name}" is declared as external, but could not be found. You need to create a '
                    "swarm-scoped network before the stack is deployed"
                )
            if network["Scope"] != "swarm":
                raise CliError(
                    f'network "{name}" is declared as external, but it is not in the right scope: '
                    f'"{network["Scope"]}" instead of "swarm"'
                )
        for kind, name in files:
            found = self._found(f"{kind}s", name)
            if found is None:
                raise CliError(f"{kind} not found: {name}")
            self._file_ids[kind, name] = found["ID"]

    def missing_files(self, files: list[_StackFile]) -> list[_StackFile]:
        """The secrets and configs that do not exist yet."""
        for kind, spec, _ in files:
            found = self._found(f"{kind}s", spec["Name"])
            if found is not None:
                self._files[kind, spec["Name"]] = found
                self._file_ids[kind, spec["Name"]] = found["ID"]
        return [file for file in files if (file.kind, file.spec["Name"]) not in self._files]

    def missing_networks(self, networks: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """The networks that do not exist yet. Raises CliError for one that exists without its encryption."""
        present = {network["Name"]: network for network in listed(self._client, "networks", self._stack)}
        for spec in networks:
            if spec["Name"] in present:
                _require_encryption(spec, present[spec["Name"]])
        return [spec for spec in networks if spec["Name"] not in present]

    def unwanted(self, wanted: set[str]) -> list[Any]:
        """The stack's services that are not in its files any more."""
        return [service for name, service in self._services.items() if name not in wanted]

    def check(
        self,
        gone: list[Any],
        networks: list[dict[str, Any]],
        files: list[_StackFile],
        services: list[dict[str, Any]],
    ) -> None:
        """Raises CliError for a part that the cluster would refuse, before anything is changed. Daemons of an
        earlier release cannot check this, and refuse the part when it is created."""
        made = {(kind, spec["Name"]): f"new-{kind}-{spec['Name']}" for kind, spec, _ in files}
        stack = {
            "Removed": [service["Spec"]["Name"] for service in gone],
            "Networks": networks,
            "Services": [self._with_file_ids(spec, made) for spec in _in_order(services)],
        }
        try:
            refused = self._client.post("/pyswarm/stacks/check", stack)
        except DaemonError:
            return
        if refused:
            step = "update" if refused["Name"] in self._services else "create"
            raise CliError(f"failed to {step} {refused['Kind']} {refused['Name']}: {refused['Message']}")

    def update_files(self, files: list[_StackFile]) -> None:
        """Updates existing secrets and configs. This comes before any other change, as managers of an earlier
        release refuse changed content."""
        existing = [(file, found) for file in files if (found := self._files.get((file.kind, file.spec["Name"])))]
        # Those of other stacks first: they may be refused, and then nothing has changed yet.
        existing.sort(key=lambda pair: (pair[1]["Spec"].get("Labels") or {}).get(STACK_LABEL) == self._stack)
        for file, found in existing:
            kind, spec = file.kind, file.spec
            version = str(found["Version"]["Index"])
            try:
                self._client.post(f"/{kind}s/{found['ID']}/update", spec, version=version)
            except DaemonError as exc:
                raise failed(f"failed to update {kind} {spec['Name']}", exc) from exc
            updated = self._client.one(f"{kind}s", found["ID"])
            if (updated.get("Pyswarm") or {}).get("ChangedSinceDeploy"):
                warn(None, [_differs(file, updated["Spec"])])
            number = newest_version(updated)
            if number != newest_version(found):
                emit(f"Updating {kind} {spec['Name']} (version {number})")

    def create_networks(self, networks: list[dict[str, Any]]) -> None:
        """Creates the networks."""
        for spec in networks:
            emit(f"Creating network {spec['Name']}")
            try:
                self._client.post("/networks/create", spec)
            except DaemonError as exc:
                raise failed(f"failed to create network {spec['Name']}", exc) from exc

    def create_files(self, files: list[_StackFile]) -> None:
        """Creates secrets and configs."""
        for kind, spec, _ in files:
            emit(f"Creating {kind} {spec['Name']}")
            try:
                self._file_ids[kind, spec["Name"]] = self._client.post(f"/{kind}s/create", spec)["ID"]
            except DaemonError as exc:
                raise failed(f"failed to create {kind} {spec['Name']}", exc) from exc

    def put_services(self, specs: list[dict[str, Any]], resolve_image: str, auths: dict[str, str]) -> None:
        """Creates missing services and updates existing ones. Dependencies come first: an update waits for a job
        that runs again, and must find it in that state. ``auths`` has the credentials for each image."""
        images = ImageResolver(self._client)
        # Read again, as the cluster itself may have changed the versions meanwhile, to store how an earlier update
        # ended.
        self._services = self._listed_services()
        for spec in _in_order(specs):
            auth = auths.get(spec["TaskTemplate"]["ContainerSpec"]["Image"], "")
            self._put_service(self._with_file_ids(spec, self._file_ids), images, resolve_image, auth)

    def wait(self, quiet: bool) -> None:
        """Waits until all services have converged, or the user interrupts."""
        fail_with(wait_all_converged(self._client, {each: each for each in self._service_ids}, quiet))

    def _listed_services(self) -> dict[str, Any]:
        return {service["Spec"]["Name"]: service for service in listed(self._client, "services", self._stack)}

    def _found(self, kind: str, name: str) -> Any:
        """The object of exactly this name, or None."""
        try:
            found = self._client.one(kind, name)
        except DaemonError as exc:
            if exc.status == 404:
                return None
            raise
        # The daemon also finds objects by a unique prefix of their id.
        return found if name in (found.get("Name"), found.get("Spec", {}).get("Name")) else None

    def _with_file_ids(self, spec: dict[str, Any], ids: dict[tuple[str, str], str]) -> dict[str, Any]:
        """The spec with the ids of its secrets and configs; those in ``ids`` have precedence."""
        ids = {**self._file_ids, **ids}
        template = spec["TaskTemplate"]
        container = dict(template["ContainerSpec"])
        for kind, field in (("secret", "Secret"), ("config", "Config")):
            if f"{field}s" in container:
                container[f"{field}s"] = [
                    {**reference, f"{field}ID": ids[kind, reference[f"{field}Name"]]}
                    for reference in container[f"{field}s"]
                ]
        return {**spec, "TaskTemplate": {**template, "ContainerSpec": container}}

    def _put_service(self, spec: dict[str, Any], images: ImageResolver, resolve_image: str, auth: str) -> None:
        name, image = spec["Name"], spec["TaskTemplate"]["ContainerSpec"]["Image"]
        present = self._services.get(name)
        if present is None:
            emit(f"Creating service {name}")
            step, path, query = "create", "/services/create", {}
        else:
            emit(f"Updating service {name} (id: {present['ID']})")
            step, path = "update", f"/services/{quote(present['ID'])}/update"
            query = {"version": str(present["Version"]["Index"])}
            query["resolveImage"] = "0" if resolve_image == "changed" else "1"
            spec = _kept(spec, present["Spec"])
        unresolved: list[str] = []
        if resolve_image == "always" or present is None or not _is_of(image, present["Spec"]):
            unresolved = images.put(spec["TaskTemplate"], image, auth, ask=resolve_image != "never")
        try:
            answer = self._client.post(path, spec, registry_auth=auth, **query)
        except DaemonError as exc:
            raise failed(f"failed to {step} service {name}", exc) from exc
        warn(answer, unless_spread(answer, unresolved))
        self._service_ids.append(answer["ID"] if present is None else present["ID"])


def _in_order(specs: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """The services, sorted so that dependencies come first."""
    by_name = {spec["Name"]: spec for spec in specs}
    first = {
        name: [dependency["Service"] for dependency in spec.get("Pyswarm", {}).get("DependsOn", ())]
        for name, spec in by_name.items()
    }
    # Dependencies that are not in these files may be deployed separately, before or after.
    return [by_name[name] for name in TopologicalSorter(first).static_order() if name in by_name]


def _is_of(image: str, present: dict[str, Any]) -> bool:
    """Whether the service was last deployed from a file with exactly this image."""
    from pyswarm.cli.composefile.convert import IMAGE_LABEL

    return bool((present.get("Labels") or {}).get(IMAGE_LABEL) == image)


def _kept(spec: dict[str, Any], present: dict[str, Any]) -> dict[str, Any]:
    """The new spec with present values that a stack file does not have: the number of forced updates, and the
    digest and platforms that were found for its image."""
    template, old = spec["TaskTemplate"], present["TaskTemplate"]
    kept = {**template, "ForceUpdate": old.get("ForceUpdate", 0)}
    if _is_of(template["ContainerSpec"]["Image"], present):
        kept["ContainerSpec"] = {**template["ContainerSpec"], "Image": old["ContainerSpec"]["Image"]}
        if platforms := (old.get("Placement") or {}).get("Platforms"):
            kept["Placement"] = {**(template.get("Placement") or {}), "Platforms": platforms}
    return {**spec, "TaskTemplate": kept}
