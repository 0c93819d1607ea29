"""Reports where a service waits for more than its ``depends_on`` asks, or cannot reach a started dependency.
Pure.
"""

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.cluster.values import has_health_check
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.common.services.start_times import MAX_EXTRA_WAIT


def declare_waits(name: str, dependencies: Config, owner: str, services: Config, notices: Notices) -> None:
    """Declares the differences for those ``dependencies`` of the service ``name`` that have a health check, but
    only have to be started. ``owner`` is the service whose network namespace the service uses, or empty.
    """
    for other, dependency in dependencies.items():
        asks_start = dependency.get("condition", "service_started") == "service_started"
        if not asks_start or not has_health_check(services[other]):
            continue
        if other == owner:
            notices.declare("checked-sidecar-owner", name, owner=owner)
            continue
        notices.declare("started-dependency", name, service=other, seconds=MAX_EXTRA_WAIT.seconds)
        if services[other].get("deploy", {}).get("endpoint_mode", "").lower() == "dnsrr":
            notices.declare("started-dependency-name", name, service=other)
