"""What Traefik's Docker provider reads of containers. Pure.

It asks one engine, so it finds only the containers on its own host.
"""

from collections.abc import Mapping

#: On a service of a Compose project, with the value ``true``: it is Traefik.
TRAEFIK_LABEL = "pyswarm.compose.traefik"
#: On a container: the network on which Traefik connects to it. Without it, Traefik takes any.
NETWORK_LABEL = "traefik.docker.network"
_FALSE = ("0", "f", "false")


def traefik_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """The labels for Traefik, with their names in lower case, as it ignores their case."""
    return {name.lower(): value for name, value in labels.items() if name.lower().startswith("traefik.")}


def is_routed(labels: Mapping[str, str]) -> bool:
    """Whether a container with these labels asks Traefik for requests, or configures it."""
    found = traefik_labels(labels)
    return bool(found) and found.get("traefik.enable", "").lower() not in _FALSE
