"""Reports where a service waits for more than its ``depends_on`` asks, or cannot reach a started dependency.
Pure.
"""

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.cluster.values import has_health_check, with_nanoseconds
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.common.services.start_times import extra_wait_s
from pyswarm.common.types import SECOND_NS


def declare_waits(name: str, dependencies: Config, owner: str, services: Config, notices: Notices) -> None:
    """Declares the differences for those ``dependencies`` of the service ``name`` that have a health check, but
    only have to be started. ``owner`` is the service whose network namespace the service uses, or empty.
    """
    for other, dependency in dependencies.items():
        asks_start = dependency.get("condition", "service_started") == "service_started"
        if not asks_start or not has_health_check(services[other]):
            continue
        seconds = f"{_wait_s(services[other]):g}"
        if other == owner:
            if _may_be_vpn(services[owner]):
                notices.declare("checked-sidecar-owner", name, owner=owner)
            else:
                notices.declare("started-sidecar-owner", name, owner=owner, seconds=seconds)
            continue
        notices.declare("started-dependency", name, service=other, seconds=seconds)


def _wait_s(service: Config) -> float:
    """Returns for how long the service's health is awaited by a service that only needs it to start."""
    check = with_nanoseconds(service["healthcheck"], "interval", "start_period")
    start_period_s, interval_s = check.get("start_period", 0) / SECOND_NS, check.get("interval", 0) / SECOND_NS
    return extra_wait_s(start_period_s, interval_s, int(check.get("retries", 0)))


def _may_be_vpn(service: Config) -> bool:
    """Returns whether the service is privileged or adds the capability NET_ADMIN."""
    added = {name.upper().removeprefix("CAP_") for name in service.get("cap_add", ())}
    return bool(service.get("privileged")) or not added.isdisjoint({"NET_ADMIN", "ALL"})
