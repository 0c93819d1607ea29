"""Reads the ``pyswarm.schedule*`` labels, which make a service of a stack or Compose file run at set times, like a
cron job. Pure.
"""

from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.common.docker.labels import SCHEDULE_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.schedules import read_schedule


def without_schedule_labels(labels: dict[str, str]) -> dict[str, str]:
    """Returns the labels without the ``pyswarm.schedule*`` labels, which make a service run at set times."""
    return {name: value for name, value in labels.items() if not name.startswith(SCHEDULE_LABEL)}


def schedule_labels(key: str, service: Config) -> dict[str, str]:
    """Returns the service's ``pyswarm.schedule*`` labels, which make it run at set times, from ``labels`` and
    ``deploy.labels``. Raises InvalidValue if they cannot be read as a schedule.
    """
    of_deploy = service.get("deploy", {}).get("labels", {})
    written = {**service.get("labels", {}), **of_deploy}
    found = {name: written[name] for name in sorted(written) if name.startswith(SCHEDULE_LABEL)}
    so_far = {}
    for label, text in found.items():
        so_far[label] = text
        try:
            read_schedule(so_far)
        except InvalidArgument as exc:
            under = ("deploy",) if label in of_deploy else ()
            raise InvalidValue(str(exc), "services", key, *under, "labels", label) from exc
    return found
