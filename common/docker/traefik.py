"""The labels of containers that Traefik's Docker provider reads. Pure.

The provider asks one engine, so it finds only the containers on its own host.
"""

from collections.abc import Mapping

#: On a service of a Compose project, with the value ``true``: it is Traefik.
TRAEFIK_LABEL = "pyswarm.compose.traefik"
#: On a container: the network on which Traefik connects to it. Without it, Traefik takes any.
NETWORK_LABEL = "traefik.docker.network"
_FALSE = ("0", "f", "false")


def traefik_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Returns the labels that begin with ``traefik.``, with their names in lower case, as Traefik ignores their
    case.
    """
    return {name.lower(): value for name, value in labels.items() if name.lower().startswith("traefik.")}


def is_routed(labels: Mapping[str, str]) -> bool:
    """Returns whether a container's labels ask Traefik to act on it: it has a ``traefik.`` label, and
    ``traefik.enable`` is not false. Traefik's own configuration is not considered.
    """
    found = traefik_labels(labels)
    return bool(found) and found.get("traefik.enable", "").lower() not in _FALSE
