"""Which containers get the swarm's API socket instead of Docker's. Pure.

With Docker, one daemon is both engine and swarm, so public stack files of Traefik, Portainer and the like mount
its socket to manage the swarm. Here the engine does not know the swarm, so a service that mounts the engine's
socket gets the one on which pyswarm answers, for the swarm and for the engine behind it. The label
``pyswarm.engine-socket=true`` turns that off.
"""

from collections.abc import Mapping

#: On most hosts /var/run is a link to /run.
ENGINE_SOCKETS = frozenset({"/var/run/docker.sock", "/run/docker.sock"})
#: With the value ``true``, on a service or on its containers, this label gives them the engine's own socket.
KEEP_LABEL = "pyswarm.engine-socket"


def leads_to_swarm(kind: str, source: str, *labels: Mapping[str, str]) -> bool:
    """Returns whether a mount gets pyswarm's API socket in place of the engine's. That holds for a bind mount of
    ``/var/run/docker.sock`` or ``/run/docker.sock``, unless one of the sets of ``labels`` opts out with
    ``KEEP_LABEL``.
    """
    return kind == "bind" and source in ENGINE_SOCKETS and all(found.get(KEEP_LABEL) != "true" for found in labels)
