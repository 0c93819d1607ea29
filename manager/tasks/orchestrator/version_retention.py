"""Decides which versions of secrets and configs are kept: the newest few, and those that the services which use
them still need.
"""

from msgspec.structs import replace

from pyswarm.common.docker.secret_versions import file_of
from pyswarm.common.docker.secrets_configs import FileKey, FileKind, file_keys, key_of
from pyswarm.common.types import Config, ConfigSpec, Secret, SecretSpec, Service
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.consensus.state.references import file_versions, keys_in, users_of
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_unfinished

#: How many of the newest versions are kept even if no service needs them.
KEPT_VERSIONS = 5


def drop_old(tx: Transaction, kind: FileKind, file_id: str) -> None:
    """Removes the versions of a secret or config beyond the newest ``KEPT_VERSIONS``.

    If a service's current or previous spec uses the secret or config, the versions that these specs or the
    service's tasks need are kept.
    """
    versions = file_versions(tx.view, kind, file_id)
    old = versions[:-KEPT_VERSIONS]
    users = users_of(tx.view, versions[0], previous=True) if old else ()
    needed = {key for service in users for key in needed_by(tx.view, service, to_go_back=True)}
    for version in old:
        if key_of(version) not in needed:
            drop(tx, version)


def services_needing(view: View, file: Secret | Config, *, any_version: bool) -> list[Service]:
    """Returns the services that still need this version of a secret or config, or with ``any_version`` any version
    of it.

    A service whose update is under way or paused also needs the versions of its old tasks and of its previous
    spec.
    """
    kind, wanted = key_of(file)
    named = {service.id for service in users_of(view, file, previous=True)}
    found = []
    for service in view.services.values():
        is_updating = is_unfinished(service)
        keys = needed_by(view, service, to_go_back=is_updating) if is_updating or service.id in named else ()
        if any((of, file_of(version) if any_version else version) == (kind, wanted) for of, version in keys):
            found.append(service)
    return found


def needed_by(view: View, service: Service, *, to_go_back: bool) -> set[FileKey]:
    """Returns the kind and version ID of each secret and config that a service's spec and its tasks need.

    With ``to_go_back`` the versions of the previous spec are included, for a rollback. A task that has ended or
    was told to stop does not count, because it has its files already or will never start.
    """
    keys = set(keys_in(service.spec))
    if to_go_back and service.previous_spec is not None:
        keys |= keys_in(service.previous_spec)
    # Tasks share their specs, so there are few different ones.
    tasks = view.tasks.by_service(service.id)
    specs = {id(task.spec): task.spec for task in tasks if task.is_wanted and not task.status.state.ended}
    return keys.union(*(file_keys(spec.container_spec) for spec in specs.values()))


def drop(tx: Transaction, version: Secret | Config) -> None:
    """Removes one version of a secret or config.

    The first version is emptied instead of deleted, because its ID is the ID of the whole secret or config. It
    keeps its name and its labels, which say to which stack it belongs.
    """
    if version.number > 1:
        tx.delete(version)
    elif isinstance(version, Secret):
        tx.update(replace(version, number=0, spec=SecretSpec(name=version.spec.name, labels=version.spec.labels)))
    else:
        tx.update(replace(version, number=0, spec=ConfigSpec(name=version.spec.name, labels=version.spec.labels)))
