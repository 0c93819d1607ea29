"""Looks up secrets and configs, their versions, and the services that use them. Pure."""

from pyswarm.common.docker.secret_versions import file_of, split_name
from pyswarm.common.docker.secrets_configs import FileKey, FileKind, FileUse, file_keys, file_uses, key_of
from pyswarm.common.types import ENGINE_NETWORKS, Config, Secret, Service, ServiceSpec
from pyswarm.manager.consensus.state.view import View


def file_object(view: View, kind: FileKind, object_id: str) -> Secret | Config | None:
    """Returns the secret or config, or the version of one, with exactly this ID; None if there is none."""
    return view.secrets.get(object_id) if kind == "secret" else view.configs.get(object_id)


def file_content(view: View, kind: FileKind, version: str) -> Secret | Config | None:
    """Returns the version of a secret or config whose ID is ``version``, or None if its content is not stored any
    more.
    """
    found = file_object(view, kind, version)
    return found if found is not None and found.number else None


def file_versions(view: View, kind: FileKind, file_id: str) -> list[Secret | Config]:
    """Returns the versions of a secret or config that are kept, oldest first."""
    return [*(view.secrets if kind == "secret" else view.configs).versions(file_id)]


def missing_files(view: View, spec: ServiceSpec) -> list[FileUse]:
    """Returns the secrets and configs that a service spec gives its containers and that do not exist, have no
    content any more, or do not have the name that the spec uses.
    """
    missing = []
    for use in file_uses(spec.task_template.container_spec):
        found = file_content(view, use.kind, use.id)
        if found is None or not _matches_name(found, use.name):
            missing.append(use)
    return missing


def first_missing(view: View, spec: ServiceSpec) -> str:
    """Names the first secret, config or network of a spec that no longer exists; returns an empty string if all
    exist.
    """
    if missing := missing_files(view, spec):
        return f"{missing[0].kind} {missing[0].name}"
    for attachment in spec.task_template.networks:
        if attachment.target not in ENGINE_NETWORKS and view.networks.get(attachment.target) is None:
            return f"network {attachment.target}"
    return ""


def _matches_name(file: Secret | Config, name: str) -> bool:
    """Returns whether ``name``, with or without a version number, can refer to ``file``, which is one version of a
    secret or config.
    """
    base, number = split_name(name)
    return number in (0, file.number) and split_name(file.spec.name)[0] == base


def users_of(view: View, obj: Secret | Config, *, previous: bool = False) -> list[Service]:
    """Returns the services whose current spec gives their containers any version of the secret or config. With
    ``previous``, a use in the previous spec counts too.
    """
    wanted = key_of(obj)[0], file_of(obj.id)

    def names(spec: ServiceSpec | None) -> bool:
        return spec is not None and any((kind, file_of(version)) == wanted for kind, version in keys_in(spec))

    return [s for s in view.services.values() if names(s.spec) or (previous and names(s.previous_spec))]


def certificate_users(view: View, obj: Secret | Config) -> list[Service]:
    """Returns the services whose domains take their TLS certificate from any version of this secret."""
    wanted = file_of(obj.id)
    return [s for s in view.services.values() if s.endpoint.domain_certificate == wanted]


def protected_by(view: View, obj: Secret | Config) -> list[Service]:
    """Returns the services whose domains take their passwords from any version of this secret."""
    wanted = file_of(obj.id)
    return [s for s in view.services.values() if s.endpoint.domain_options.auth == wanted]


def users_of_version(view: View, obj: Secret | Config) -> list[Service]:
    """Returns the services whose current spec gives their containers exactly this version of a secret or
    config.
    """
    key = key_of(obj)
    return [s for s in view.services.values() if key in keys_in(s.spec)]


def keys_in(spec: ServiceSpec) -> frozenset[FileKey]:
    """Returns the kind and ID of each version of a secret or config that a service spec gives its containers."""
    return file_keys(spec.task_template.container_spec)
