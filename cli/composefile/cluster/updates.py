"""Makes the service labels from which the managers choose whether an update starts or stops a task first. Pure."""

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
    """Returns the labels from which the managers choose the order of a service's updates: whether the file leaves
    the order open, the ports that it exposes, and whether it has sidecars.

    ``deploy`` is translated already. A job gets no labels.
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
    """Returns whether a sidecar normally runs beside its owner: it has no schedule, and no inactive profile.

    A sidecar that only the command line has left out counts, so that ``up OWNER`` gives the same labels.
    """
    service = project.all_services[name]
    is_active = name in project.model["services"] or not service.get("profiles")
    return is_active and not schedule_labels(name, service)
