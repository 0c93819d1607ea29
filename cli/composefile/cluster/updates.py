"""Makes the service labels from which the managers choose whether a rolling update starts the new task first, or
stops the old task first. Pure.
"""

from pyswarm.cli.composefile.cluster.sidecars import owner_of
from pyswarm.cli.composefile.convert.schedule import schedule_labels
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.common.docker.labels import (
    AUTO,
    EXPOSE_LABEL,
    HAS_SIDECARS_LABEL,
    ROLLBACK_ORDER_LABEL,
    UPDATE_ORDER_LABEL,
)

_ORDER_LABELS = {"update_config": UPDATE_ORDER_LABEL, "rollback_config": ROLLBACK_ORDER_LABEL}


def update_labels(project: Project, name: str, deploy: Config) -> dict[str, str]:
    """Returns the service labels from which the managers choose between start-first and stop-first updates. They
    say whether ``update_config`` or ``rollback_config`` is given without an ``order``, which ports the service
    exposes, and whether other services run in its network namespace.

    ``deploy`` is the service's ``deploy`` section in the form for a stack. A service in a job mode gets no labels.
    """
    if deploy["mode"].endswith("-job"):
        return {}  # a change of its labels would run it again
    labels = {label: AUTO for key, label in _ORDER_LABELS.items() if key in deploy and "order" not in deploy[key]}
    if exposed := project.model["services"][name].get("expose"):
        labels[EXPOSE_LABEL] = ",".join(exposed)
    services = project.all_services
    sidecars = (other for other in services if other != name and owner_of(other, services) == name)
    if any(_runs_with_owner(project, other) for other in sidecars):
        labels[HAS_SIDECARS_LABEL] = "true"
    return labels


def _runs_with_owner(project: Project, name: str) -> bool:
    """Returns whether the service ``name``, which uses another service's network namespace, normally runs all the
    time beside that service: it has no ``pyswarm.schedule`` label, and it is selected or has no profiles.

    A service without profiles counts even if the command line has left it out, so that starting the other service
    alone gives the same result.
    """
    service = project.all_services[name]
    is_active = name in project.model["services"] or not service.get("profiles")
    return is_active and not schedule_labels(name, service)
