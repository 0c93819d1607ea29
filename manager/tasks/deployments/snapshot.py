"""Reads from the store what the history records of a project: its services, networks, secrets and configs.
Pure.
"""

import re
from collections.abc import Container, Iterable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.file_limits import SECRETS_FOLDER
from pyswarm.common.docker.labels import CRONJOB_SCALEDOWN_LABEL, DOMAIN_SECRET_LABELS, ONE_OFF_LABEL, STACK_LABEL
from pyswarm.common.docker.secret_versions import split_name
from pyswarm.common.docker.secrets_configs import FileKey, FileKind, FileUse, file_uses, key_of
from pyswarm.common.domains.labels import labels_of
from pyswarm.common.types import Config, Secret, Service, ServiceSpec
from pyswarm.common.types.deployment import DeploymentFile, DeploymentSpec
from pyswarm.manager.access.users.visibility import stack_of
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.references import file_content
from pyswarm.manager.resources.fileversions.present import newest_of

#: The kind and name of a secret or config.
FileName = tuple[FileKind, str]
#: Matches the end of the secret names that ``compose up`` gives to mounted files, and to the parts of mounted
#: directories.
_MOUNTED = re.compile(r"-[0-9a-f]{8}(?P<part>\.\d+\.\d+)?\Z")


class DeploymentSnapshot(NamedTuple):
    """The current state of a Compose project, in the form that its deployment history records.

    ``spec`` has the specs of the services and networks, and lists by id the copies of secrets and configs that are
    in ``files``.
    """

    spec: DeploymentSpec
    files: list[DeploymentFile]


def services_of(view: View, project: str) -> dict[str, Service]:
    """Returns the services of a project or stack, by name. The jobs of ``compose run`` are left out."""
    services = {}
    for service in view.services.values():
        labels = service.spec.labels
        if labels.get(STACK_LABEL) == project and ONE_OFF_LABEL not in labels:
            services[service.spec.name] = service
    return services


def take_snapshot(view: View, project: str, only: Container[str] | None = None) -> DeploymentSnapshot:
    """Returns a Compose project's current services, networks, secrets and configs in the form that its deployment
    history records. With ``only``, just the services of these names and what they use are included.

    External networks, secrets and configs are left out, as they do not belong to the project.
    """
    services = [
        service for name, service in sorted(services_of(view, project).items()) if only is None or name in only
    ]
    targets = {attached.target for service in services for attached in service.spec.task_template.networks}
    networks = (network for network in map(view.networks.get, targets) if network is not None)
    owned = (file for file in _used_files(view, services) if stack_of(file, view) == project)
    # A job keeps the version of its last run.
    copies = (_copy(project, file) for file in sorted(owned, key=lambda file: file.number))
    files = sorted({name_of(copy): copy for copy in copies}.values(), key=lambda copy: copy.id)
    spec = DeploymentSpec(
        name=project,
        services=tuple(as_recorded(view, service.spec) for service in services),
        stopped=tuple(service.spec.name for service in services if service.stopped is not None),
        networks=tuple(sorted((n.spec for n in networks if stack_of(n, view) == project), key=lambda n: n.name)),
        files=tuple(file.id for file in files),
    )
    return DeploymentSnapshot(spec, files)


def as_recorded(view: View, spec: ServiceSpec) -> ServiceSpec:
    """Returns a stored service spec in the form that a Compose project's history records: it refers to networks,
    secrets and configs by name instead of id, and its count of forced updates and its flag ``image_rebuilt`` are
    reset. It lacks the label with which swarm-cronjob suspends a schedule for a moment.
    """
    template, container = spec.task_template, spec.task_template.container_spec
    networks = []
    for attached in template.networks:
        network = view.networks.get(attached.target)
        networks.append(attached if network is None else replace(attached, target=network.spec.name))
    container = replace(
        container,
        secrets=tuple(replace(reference, secret_id="") for reference in container.secrets),
        configs=tuple(replace(reference, config_id="") for reference in container.configs),
    )
    template = replace(template, container_spec=container, networks=tuple(networks), force_update=0)
    labels = {key: value for key, value in spec.labels.items() if key != CRONJOB_SCALEDOWN_LABEL}
    return replace(spec, labels=labels, task_template=template, pyswarm=replace(spec.pyswarm, image_rebuilt=False))


def name_of(file: DeploymentFile) -> FileName:
    """Returns the kind (``"secret"`` or ``"config"``) and the name of the secret or config of which ``file`` is a
    copy in a Compose project's history.
    """
    return "config" if file.secret is None else "secret", file.content.name


def is_credential(use: FileUse) -> bool:
    """Returns whether ``use``, a service's reference to a secret or config, is to a secret that the user has
    declared, for example a password.

    The other secrets are made by ``compose up`` to carry the project's bind-mounted files to the nodes, and are
    recognized by their names and paths.
    """
    mounted = _MOUNTED.search(use.name)
    is_in_folder = use.path.startswith(f"{SECRETS_FOLDER}/")
    return use.kind == "secret" and (mounted is None or (is_in_folder and not mounted["part"]))


def credentials_of(specs: Iterable[ServiceSpec]) -> set[FileName]:
    """Returns a pair ``("secret", name)`` for each secret of these services that the user has declared, such as a
    password. The secrets in which ``compose up`` carries bind-mounted files are left out.
    """
    uses = (use for spec in specs for use in file_uses(spec.task_template.container_spec))
    return {(use.kind, use.name) for use in uses if is_credential(use)}


def domain_secrets(specs: Iterable[ServiceSpec]) -> set[FileName]:
    """Returns the kinds and names of the secrets that hold the certificates and passwords of these services'
    domains.
    """
    names = (labels_of(spec).get(label, "").strip() for spec in specs for label in DOMAIN_SECRET_LABELS)
    return {("secret", name) for name in names if name}


def files_of(specs: Sequence[ServiceSpec]) -> set[FileName]:
    """Returns the kinds and names of all secrets and configs that these services need, including those of their
    domains.
    """
    uses = (use for spec in specs for use in file_uses(spec.task_template.container_spec))
    return domain_secrets(specs) | {(use.kind, use.name) for use in uses}


def newest_named(view: View, name: FileName) -> Secret | Config | None:
    """Returns the newest version of the secret or config with this kind and name, or None if there is none."""
    found = (view.secrets if name[0] == "secret" else view.configs).by_name(name[1])
    return None if found is None else newest_of(view, name[0], found.id)


def _used_files(view: View, services: list[Service]) -> Iterator[Secret | Config]:
    """Yields the version that the services use of each of their secrets and configs, and the newest version of the
    secrets with their domains' certificates and passwords. A reference that names a fixed version is left out.
    """
    specs = [service.spec for service in services]
    uses = (use for spec in specs for use in file_uses(spec.task_template.container_spec))
    yield from filter(None, (file_content(view, use.kind, use.id) for use in uses if not split_name(use.name)[1]))
    yield from filter(None, (newest_named(view, name) for name in domain_secrets(specs)))


def copy_id(project: str, key: FileKey) -> str:
    """Returns the ID of the copy that a project's history has of one version of a secret or config."""
    return "/".join((project, *key))


def _copy(project: str, file: Secret | Config) -> DeploymentFile:
    """Returns the copy of one version of a secret or config that a Compose project's history keeps for rollbacks.

    The copy's id depends only on the project and the version. The content of a version never changes, so
    deployments share the copy.
    """
    copy, name = DeploymentFile(id=copy_id(project, key_of(file)), project=project), file.spec.name
    if isinstance(file, Secret):
        return replace(copy, secret=replace(file.spec, name=split_name(name)[0]))
    return replace(copy, config=replace(file.spec, name=split_name(name)[0]))
