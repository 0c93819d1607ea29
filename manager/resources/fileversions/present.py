"""Secrets and configs as users see them: with their newest version's content, or named by version. Pure."""

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from pyswarm.common.docker.secret_versions import file_of, split_name, versioned
from pyswarm.common.docker.secrets_configs import FileKind, key_of
from pyswarm.common.types import Config, FileHistory, FileVersion, LeftBy, Secret, ServiceSpec
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.references import file_versions, users_of_version
from pyswarm.manager.resources.fileversions.following import Versions, followed, with_versions
from pyswarm.manager.resources.fileversions.leaving import has_left


def newest_of(view: View, kind: FileKind, file_id: str) -> Secret | Config | None:
    """Returns the newest version of a secret or config, or None if it does not exist."""
    versions = file_versions(view, kind, file_id)
    return versions[-1] if versions else None


def find_file(view: View, kind: FileKind, ref: str) -> Secret | Config:
    """Returns a secret or config by its ID, name or ID prefix, with its newest content. A reference such as
    ``NAME@2`` gives that version. Raises NotFound if nothing matches.
    """
    name, number = split_name(ref)
    table = view.secrets if kind == "secret" else view.configs
    if not number:
        return shown(view, table.find(ref))
    named = table.by_name(name)
    if named is not None:
        for version in file_versions(view, kind, named.id):
            if version.number == number:
                return _by_version(version)
    found: Secret | Config = table.find(ref)
    return found


def shown(view: View, file: Secret | Config) -> Secret | Config:
    """Returns a secret or config as users see it: its newest version, with the ID, name and creation time of the
    first. So it counts as changed whenever it gets a version. If ``file`` is itself a later version, it is
    returned as it is.
    """
    newest = newest_of(view, key_of(file)[0], file.id) if file.number < 2 else None
    if newest is None or newest.id == file.id:
        return file
    return _with_name(replace(newest, id=file.id, created_at=file.created_at), file.spec.name)


def listed(view: View, kind: FileKind, names: Collection[str]) -> Iterator[Secret | Config]:
    """Yields all secrets or all configs, each with its newest content. If any of the requested ``names`` has an
    ``@``, each version is also yielded as ``NAME@NUMBER``, because clients look up in a list what a service refers
    to.
    """
    by_version = any("@" in name for name in names)
    for file in [*(view.secrets if kind == "secret" else view.configs).values()]:
        if file.number < 2:
            yield shown(view, file)
        if by_version and file.number:
            yield _by_version(file)


def _by_version(file: Secret | Config) -> Secret | Config:
    """Returns a version of a secret or config with the name ``NAME@NUMBER``. The first version is stored under the
    plain name.
    """
    return _with_name(file, versioned(split_name(file.spec.name)[0], file.number))


def _with_name(file: Secret | Config, name: str) -> Secret | Config:
    if isinstance(file, Secret):
        return replace(file, spec=replace(file.spec, name=name))
    return replace(file, spec=replace(file.spec, name=name))


def history_of(view: View, kind: FileKind, ref: str) -> FileHistory:
    """Returns the versions of a secret or config, each with the services that use it and those that have rolled
    back from it.
    """
    return FileHistory(
        versions=tuple(
            FileVersion(
                number=version.number,
                created_at=version.created_at,
                services=tuple(sorted(service.spec.name for service in users_of_version(view, version))),
                left=_left(view, version),
            )
            for version in file_versions(view, kind, file_of(find_file(view, kind, ref).id))
        )
    )


def _left(view: View, version: Secret | Config) -> tuple[LeftBy, ...]:
    """Returns the services that have rolled back from this version, by name and with their reasons. Services that
    were removed or have the version again are left out.
    """
    present = {service.id for service in users_of_version(view, version)}
    by_name = []
    for left in version.left:
        if left.service not in present and (service := view.services.get(left.service)) is not None:
            by_name.append(LeftBy(service=service.spec.name, why=left.why))
    return tuple(by_name)


def with_newest(view: View, spec: ServiceSpec, kept: Versions | None = None, follower: str = "") -> ServiceSpec:
    """Returns the service's spec with the newest version of each secret and config that it does not pin to a
    version number. The versions in ``kept`` are used instead of the newest. ``follower`` is the service's ID: a
    newest version from which that service has rolled back is not taken.
    """
    versions = {}
    for kind, file_id in followed(spec.task_template):
        newest = newest_of(view, kind, file_id)
        if newest is not None and not has_left(newest, follower):
            versions[kind, file_id] = newest.id
    template = with_versions(spec.task_template, {**versions, **(kept or {})})
    return spec if template is spec.task_template else replace(spec, task_template=template)
