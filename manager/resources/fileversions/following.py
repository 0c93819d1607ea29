"""Reads and changes which versions of secrets and configs a service's spec has. Pure.

A reference in a stored spec has the ID of a version. If its name has no version number, the service *follows* the
secret or config: it gets each new version (``common.docker.secret_versions``).
"""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from pyswarm.common.docker.secret_versions import file_of, number_of, split_name
from pyswarm.common.docker.secrets_configs import FileKey, FileUse, file_uses
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import ContainerSpec, Service, ServiceSpec, TaskSpec

#: The id of a version for each secret or config.
Versions = Mapping[FileKey, str]


def followed(template: TaskSpec) -> dict[FileKey, str]:
    """Returns the secrets and configs that a task spec follows, which means that it does not pin them to a version
    number, as ``NAME@2`` would. The result maps the kind and ID of each to the ID of the version that the spec has
    now.
    """
    return {(use.kind, file_of(use.id)): use.id for use in _following(template)}


def following_specs(service: Service) -> list[ServiceSpec]:
    """Returns the service's specs that get new versions: that of each version that it runs, the newest first."""
    return [version.spec for version in versions_of(service).running]


def followed_by(specs: Sequence[ServiceSpec]) -> dict[FileKey, str]:
    """Returns what ``followed`` does, for several specs. The first spec that follows a secret or config decides
    about its version.
    """
    return {key: version for spec in reversed(specs) for key, version in followed(spec.task_template).items()}


def _following(template: TaskSpec) -> list[FileUse]:
    return [use for use in file_uses(template.container_spec) if not split_name(use.name)[1]]


def with_versions(template: TaskSpec, versions: Versions) -> TaskSpec:
    """Returns the spec with its references to secrets and configs changed to these versions. References that are
    pinned to a version number, or that ``versions`` lacks, stay as they are.
    """
    if all(versions.get(key, present) == present for key, present in followed(template).items()):
        return template
    return replace(template, container_spec=_container(template.container_spec, versions))


def _container(spec: ContainerSpec, versions: Versions) -> ContainerSpec:
    def chosen(key: FileKey, name: str) -> str:
        kind, version_id = key
        is_pinned = bool(split_name(name)[1])
        return version_id if is_pinned else versions.get((kind, file_of(version_id)), version_id)

    return replace(
        spec,
        secrets=tuple(
            replace(ref, secret_id=chosen(("secret", ref.secret_id), ref.secret_name)) for ref in spec.secrets
        ),
        configs=tuple(
            replace(ref, config_id=chosen(("config", ref.config_id), ref.config_name)) for ref in spec.configs
        ),
    )


def newer_versions(service: Service) -> dict[FileKey, str]:
    """Returns the IDs of the versions of secrets and configs that are newer in the service's present spec than in
    its previous spec. References that are pinned to a version number, as ``NAME@2`` is, do not count.
    """
    if service.previous_spec is None:
        return {}
    before, present = followed(service.previous_spec.task_template), followed(service.spec.task_template)
    return {key: new for key, new in present.items() if number_of(new) > number_of(before.get(key, new))}
