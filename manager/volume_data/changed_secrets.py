"""Finds the secrets that have changed since a copy of a volume was made. Pure.

A database keeps its password in its data, so data from before a rotation may not fit the present secret.

1. A secret has changed if a service now has other content at the same path in its containers. That includes a
   secret of another name, as Docker's way of rotating gives it.
2. The tasks that ran at the time say what the service had. Once they are forgotten, the stack's history says it.
   Without either, a secret has changed if its present version is newer than the copy.
3. A plan names the changed secrets of all services in the volume's stacks, as often only a database's clients
   have its password.
4. A rotation makes a backup due for the data of the services that use the secret, and of the services on which
   these depend.
"""

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator
from datetime import datetime

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.secret_versions import split_name
from pyswarm.common.docker.secrets_configs import FileUse, file_uses
from pyswarm.common.text import abridged
from pyswarm.common.types import Service, TaskSpec, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.deployment import Deployment
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.references import file_content
from pyswarm.manager.resources.volume_records.naming import display_name
from pyswarm.manager.resources.volume_records.states import set_aside_of
from pyswarm.manager.tasks.deployments.earlier import deployment_at, file_version, tasks_at
from pyswarm.manager.tasks.deployments.snapshot import credentials_of, is_credential, name_of


def secret_warnings(
    view: View, copies: Iterable[tuple[Volume, datetime]], only: Container[str] | None = None
) -> tuple[str, ...]:
    """Returns a warning for each secret that has changed since one of the copies was made. ``copies`` has each
    volume with the time of the data that it is going to get. With ``only``, just the secrets of these names
    count. Pass the caller's ``view``.
    """
    volumes_by_secret: dict[str, set[str]] = defaultdict(set)
    for volume, moment in copies:
        for service in _services_around(view, volume):
            for use in _changed_secrets(view, service, moment):
                if only is None or use.name in only:
                    volumes_by_secret[split_name(use.name)[0]].add(display_name(view, volume))
    return tuple(
        f"check that the secret {name} still fits, as it is newer than the data for {abridged(sorted(volumes))}"
        for name, volumes in sorted(volumes_by_secret.items())
    )


def rollback_warnings(view: View, target: Deployment, volumes: Iterable[Volume]) -> tuple[str, ...]:
    """Returns the warnings for a rollback to the deployment ``target`` that restores the project's ``volumes``.
    They name only external secrets, because the rollback puts back those of which the history has copies.
    """
    copied = {name_of(file) for file in filter(None, map(view.deployment_files.get, target.spec.files))}
    external = {name for _, name in credentials_of(target.spec.services) - copied}
    restored = (backup for backup in view.backups.values() if backup.original_id in target.backups)
    times = {backup.repository.volume_id: backup.fresh_at for backup in restored}
    return secret_warnings(view, ((v, times[v.uid]) for v in volumes if v.uid in times), external)


def time_of_data(source: Backup | Volume) -> datetime | None:
    """Returns the time whose data a restore gets from a backup, or from a volume that was set aside. Returns None
    for any other volume.
    """
    if isinstance(source, Backup):
        return source.fresh_at
    return mark.at if (mark := set_aside_of(source)) is not None else None


class Rotations:
    """Finds the rotations of secrets after which volumes need a backup, in one state of the swarm."""

    def __init__(self, view: View) -> None:
        self._view = view
        #: The services with secrets, by their own names and by the names of the services on which they depend.
        self._users: dict[str, list[Service]] = defaultdict(list)
        for service in view.services.values():
            if service.spec.task_template.container_spec.secrets:
                self._users[service.spec.name].append(service)
                for dependency in service.spec.pyswarm.depends_on:
                    self._users[dependency.service].append(service)

    def ended_at(self, volume: Volume, backed_up_at: datetime) -> datetime | None:
        """Returns since when the services of rule 4 run with the secrets that have changed since the volume's
        backup. Returns None if no secret has changed, or while a task is yet to run with its new secret.
        """
        names = {claim.service_name for claim in volume.claims}
        times = []
        for service in (service for name in names for service in self._users.get(name, ())):
            if service.updated_at <= backed_up_at:
                continue  # this spares most volumes the search through the service's tasks
            for use in _changed_secrets(self._view, service, backed_up_at):
                if (since := self._running_since(service, use)) is None:
                    return None
                times.append(since)
        return max(times, default=None)

    def _running_since(self, service: Service, use: FileUse) -> datetime | None:
        """Returns since when all the service's tasks run with a version of a secret, or None if they do not."""
        secret = file_content(self._view, "secret", use.id)
        times = [secret.created_at if secret is not None else service.updated_at]
        for task in self._view.tasks.by_service(service.id):
            if task.is_wanted and not task.status.state.ended and not service.spec.mode.is_job:
                if not task.is_serving or _credentials(task.spec).get(use.path) != use:
                    return None
                times.append(task.status.running_since or task.created_at)
        return max(times)


def _services_around(view: View, volume: Volume) -> list[Service]:
    """Returns the services that keep data in the volume or mount its name, and all services of their stacks."""
    names, users = {claim.service_name for claim in volume.claims}, set()
    stacks = {volume.spec.labels.get(STACK_LABEL)}
    for service in view.services.values():
        sources = (mount.source for mount in service.spec.task_template.container_spec.mounts)
        if service.spec.name in names or (not names and volume.spec.name in sources):
            users.add(service.id)
            stacks.add(service.spec.labels.get(STACK_LABEL))
    stacks.discard(None)
    return [s for s in view.services.values() if s.id in users or s.spec.labels.get(STACK_LABEL) in stacks]


def _credentials(template: TaskSpec) -> dict[str, FileUse]:
    """Returns the secrets that the user has declared for a task, by their paths in the container."""
    return {use.path: use for use in file_uses(template.container_spec) if is_credential(use)}


def _changed_secrets(view: View, service: Service, moment: datetime) -> Iterator[FileUse]:
    """Yields the service's present secrets that have changed since the moment, by rules 1 and 2."""
    stack = service.spec.labels.get(STACK_LABEL, "")
    for path, use in _credentials(service.spec.task_template).items():
        if (present := file_content(view, "secret", use.id)) is None:
            continue
        former_ids = _former_versions(view, service, path, moment)
        if former_ids is None:
            has_changed = present.created_at > moment
        else:
            formers = (file_version(view, stack, "secret", former_id) for former_id in former_ids)
            has_changed = any(former is None or former.spec.data != present.spec.data for former in formers)
        if has_changed:
            yield use


def _former_versions(view: View, service: Service, path: str, moment: datetime) -> set[str] | None:
    """Returns the IDs of the versions of secrets that the service had at a path at the moment, or None if nothing
    says what it had.
    """
    if tasks := tasks_at(view, service, moment):
        return {use.id for task in tasks if (use := _credentials(task.spec).get(path)) is not None}
    deployment = deployment_at(view, service.spec.labels.get(STACK_LABEL, ""), moment)
    if deployment is None:
        return None
    spec = next((spec for spec in deployment.spec.services if spec.name == service.spec.name), None)
    if spec is None or (use := _credentials(spec.task_template).get(path)) is None:
        return None
    for copy in filter(None, map(view.deployment_files.get, deployment.spec.files)):
        # A rotation is no deployment, and replaces the copy in the history by a newer copy.
        if name_of(copy) == ("secret", use.name) and copy.created_at <= moment:
            return {copy.id.rpartition("/")[2]}
    return None
