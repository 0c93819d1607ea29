"""Decides whether the tasks of a service's stack may reach its tasks that are still starting. Pure."""

from pyswarm.common.docker.labels import PROJECT_LABEL, REACH_STARTING_LABEL
from pyswarm.common.types import ServiceSpec


def lets_peers_in(spec: ServiceSpec) -> bool:
    """Returns whether the service follows Docker Compose's rule, and not Docker Swarm's."""
    default = "true" if PROJECT_LABEL in spec.labels else "false"
    return spec.labels.get(REACH_STARTING_LABEL, default) == "true"
