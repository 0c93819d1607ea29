"""Gives a new version of a secret or config to services in the order of their dependencies. Pure.

- A service gets its new spec without waiting for its dependencies.
- Its rolling update then waits for each service that it depends on, directly or indirectly, and that also gets the
  new versions of this secret or config. Jobs are left out on both sides.
- If such a dependency is rolled back from the version, so is the service, provided that its update changed nothing
  but versions, and is still under way or has a new task in its first minute.
"""

from collections.abc import Iterator
from datetime import datetime
from typing import NamedTuple

from pyswarm.common.causes import Caused, UpdateCause
from pyswarm.common.docker.secret_versions import number_of
from pyswarm.common.docker.secrets_configs import FileKey
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Service
from pyswarm.manager.access.users.confined_stacks import find_dependency
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.references import file_content
from pyswarm.manager.resources.fileversions.following import followed, newer_versions
from pyswarm.manager.resources.fileversions.leaving import has_left
from pyswarm.manager.resources.fileversions.present import with_newest
from pyswarm.manager.tasks.orchestrator.plan_rollback import PAUSED, UPDATING
from pyswarm.manager.tasks.orchestrator.version_watch import is_watched, tries_versions


class _SharedVersion(NamedTuple):
    """A secret or config whose new versions go both to a service and to its ``dependency``, a service that it
    depends on.

    ``file`` has the kind and ID of the secret or config, and ``version`` is the ID of the version that the
    dependent service is getting.
    """

    dependency: Service
    file: FileKey
    version: str

    @property
    def is_behind(self) -> bool:
        """Whether the dependency's spec has an older version of the secret or config than the dependent service
        gets.
        """
        return number_of(_followed(self.dependency)[self.file]) < number_of(self.version)


def waits_for_versions(view: View, service: Service) -> str | Caused[UpdateCause]:
    """Returns a text that names the dependencies which must get a new secret or config version before the service.

    Returns an empty string if the service's update waits for none.
    """
    if service.update_status is not None and service.update_status.state != UPDATING:
        return ""
    awaited = {
        shared.dependency.spec.name: shared.dependency.update_status
        for shared in _shared(view, service)
        if _is_pending(view, shared) or (_went_back(view, shared) and tries_versions(service))
    }
    if paused := [name for name, status in awaited.items() if status is not None and status.state == PAUSED]:
        return Caused(f"waiting for {min(paused)}, whose update is paused", UpdateCause.AWAITS_PAUSED_UPDATE)
    return f"waiting for {', '.join(sorted(awaited))} to be updated" if awaited else ""


def dependency_gone_back(view: View, service: Service, now: datetime) -> str:
    """Returns the name of a service that ``service`` depends on, and that was rolled back from a secret or config
    version which ``service`` has got too. ``service`` must then be rolled back as well.

    Returns an empty string if there is none, if the service's update changed more than such versions or has
    failed, or if that update is over and no new task is in its first minute.
    """
    name = next((shared.dependency.spec.name for shared in _shared(view, service) if _went_back(view, shared)), "")
    if not name or not tries_versions(service):
        return ""
    is_updating = service.update_status is not None and service.update_status.state == UPDATING
    return name if is_updating or is_watched(service, view.tasks.by_service(service.id), now) else ""


def _shared(view: View, service: Service) -> Iterator[_SharedVersion]:
    """Yields each secret or config of which the service's last update brought a newer version, once for each
    service that it depends on and that also gets the new versions of that secret or config.

    Jobs are left out on both sides.
    """
    if not service.spec.pyswarm.depends_on or service.spec.mode.is_job:
        return
    versions = newer_versions(service)
    if not versions:
        return
    for dependency in _dependencies(view, service):
        # A job gets a version only when it runs again.
        if not dependency.spec.mode.is_job:
            for file in versions.keys() & _followed(dependency).keys():
                yield _SharedVersion(dependency, file, versions[file])


def _followed(service: Service) -> dict[FileKey, str]:
    return followed(versions_of(service).newest.template)


def _dependencies(view: View, service: Service) -> list[Service]:
    """Returns the services that the service depends on, directly or indirectly."""
    found, known = [service], {service.id}
    for dependent in found:
        for named in dependent.spec.pyswarm.depends_on:
            dependency = find_dependency(view, dependent.spec, named.service)
            if dependency is not None and dependency.id not in known:
                known.add(dependency.id)
                found.append(dependency)
    return found[1:]


def _is_pending(view: View, shared: _SharedVersion) -> bool:
    """Returns whether the service ``shared.dependency`` is about to get a new version of the secret or config that
    it shares with a dependent service, or is still being updated to it.
    """
    dependency, file = shared.dependency, shared.file
    own = _followed(dependency)[file]
    if shared.is_behind:
        due = with_newest(view, versions_of(dependency).newest.spec, follower=dependency.id)
        return followed(due.task_template)[file] != own
    if file not in newer_versions(dependency):
        return False
    if dependency.update_status is not None:
        return dependency.update_status.state in (UPDATING, PAUSED) and not dependency.awaits_promotion
    # An update has no status until it was planned once.
    running = {followed(task.spec).get(file) for task in view.tasks.by_service(dependency.id) if task.is_wanted}
    return bool(running) and own not in running


def _went_back(view: View, shared: _SharedVersion) -> bool:
    """Returns whether the service ``shared.dependency`` was rolled back from ``shared.version`` of a secret or
    config, and still has an older version.
    """
    content = file_content(view, shared.file[0], shared.version)
    return shared.is_behind and content is not None and has_left(content, shared.dependency.id)
