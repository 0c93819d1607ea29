"""Tells whether a service is *gated*: its new tasks are prepared, but wait for other services before they start.
``features/dependencies.py`` decides when the gate opens. Pure.
"""

from pyswarm.common.services.service_versions import ServiceVersion, versions_of
from pyswarm.common.types import Service


def is_gated(service: Service, version: ServiceVersion | None = None) -> bool:
    """Returns whether the service depends on other services and has no record yet that they have met their
    conditions, so that its new tasks must not start. ``version`` is the newest version unless it is given.
    """
    version = version or versions_of(service).newest
    is_first_start = bool(version.spec.pyswarm.depends_on) and version.dependencies_met is None
    return is_first_start or waits_after_recovery(service)


def waits_after_recovery(service: Service) -> bool:
    """Returns whether a recovery has gated the service, whose dependencies were met before."""
    is_waiting = service.recovery is not None and service.recovery.is_waiting
    return is_waiting and bool(service.spec.pyswarm.depends_on) and service.dependencies_met is not None
