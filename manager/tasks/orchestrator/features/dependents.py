"""Finds the services that have to be planned again when a service that they wait for changes."""

from collections import defaultdict
from collections.abc import Collection, Iterable

from pyswarm.common.docker.secrets_configs import FileKey
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Service
from pyswarm.manager.resources.fileversions.following import followed, newer_versions
from pyswarm.manager.tasks.orchestrator.features.dependencies import watches_dependencies


class Dependents:
    """An index of the services that wait for other services, and must be planned again when those change.

    It finds a waiting service by the name of a dependency, or by a secret or config that the two share. Services
    that wait for nothing are not in the index.
    """

    def __init__(self, services: Iterable[Service] = ()) -> None:
        self._waiting: defaultdict[str, set[str]] = defaultdict(set)
        self._ordered: dict[str, frozenset[FileKey]] = {}
        for service in services:
            self.change(None, service)

    def change(self, old: Service | None, new: Service | None) -> None:
        """Updates the index after a service was created (``old`` is None), changed, or removed (``new`` is
        None).
        """
        if old is not None and watches_dependencies(old):
            for dependency in old.spec.pyswarm.depends_on:
                self._waiting[dependency.service].discard(old.id)
                if not self._waiting[dependency.service]:
                    del self._waiting[dependency.service]
        if new is not None and watches_dependencies(new):
            for dependency in new.spec.pyswarm.depends_on:
                self._waiting[dependency.service].add(new.id)
        if old is not None:
            self._ordered.pop(old.id, None)
        if new is not None and new.spec.pyswarm.depends_on and (versions := newer_versions(new)):
            self._ordered[new.id] = frozenset(versions)

    def sharing_with(self, service: Service) -> Collection[str]:
        """Returns the IDs of the services that may wait for ``service`` to get a new version of a secret or
        config.

        These services have dependencies, and their last update brought a newer version of a secret or config that
        ``service`` uses too, without naming a fixed version.
        """
        files = followed(versions_of(service).newest.template)
        return [service_id for service_id, own in self._ordered.items() if not own.isdisjoint(files)]

    def of(self, name: str) -> Collection[str]:
        """Returns the IDs of the services that depend on the service with this name, and whose start or update may
        still wait for their dependencies.
        """
        return self._waiting.get(name, ())
