"""Decides whose containers and networks an engine has: the swarm's, Docker Compose's, or somebody else's. Pure.

The swarm is a guest on its hosts. It may remove, rename or stop only what is its own, what a user's command asks
for, what a confirmed plan has listed, or what rule 5 allows. These rules say what belongs to whom:

1. A label alone proves nothing about a container, because a container inherits the labels of its image. Docker
   Compose labels the images that it builds, and ``docker commit`` copies all labels of a task's container.
2. A container is a task's if it has pyswarm's label, and the name that its labels give to the task.
3. A container is a Compose project's if it has the project's label, and a label that Docker Compose gives only to
   containers.
4. A network inherits nothing, so its labels say whether pyswarm or a Compose project has made it.
5. The swarm may replace a network of Docker Compose only for the same project, and only if no container is
   connected to it. A stopped container counts: the engine would remove the network, and the container could never
   start again.

For volumes, the managers keep records (``manager/resources/volume_records/``). For images, each host notes which
of them the swarm has brought (``agent/images/owned.py``).
"""

from collections.abc import Mapping

from pyswarm.common.docker.labels import EGRESS_LABEL, NETWORK_LABEL, OURS_LABEL, TASK_ID_LABEL, TASK_NAME_LABEL
from pyswarm.common.types.volume import is_anonymous

COMPOSE_PROJECT_LABEL = "com.docker.compose.project"
COMPOSE_ONE_OFF_LABEL = "com.docker.compose.oneoff"
_COMPOSE_CONFIG_HASH_LABEL = "com.docker.compose.config-hash"
#: On a volume that has a project's label, but that the project has mounted as external, and that is therefore not
#: the project's.
EXTERNAL_VOLUME_LABEL = "pyswarm.compose.external"
#: On the containers, volumes and networks of a restore drill, whose names begin with ``DRILL_PREFIX``.
DRILL_OBJECT_LABEL = "com.pyswarm.drill"
DRILL_PREFIX = "pyswarm-drill."
#: On the container that keeps prunes away from the volumes of services, whose name begins with ``KEEPER_PREFIX``.
#: Also on a volume that the engine has created for that container's mount.
KEEPER_LABEL = "com.pyswarm.keeper"
KEEPER_PREFIX = "pyswarm-keeper."


def task_of_container(name: str, labels: Mapping[str, str]) -> str:
    """Returns the ID of the task for which pyswarm has made the container, or "" for any other container."""
    if OURS_LABEL in labels and name.lstrip("/") == labels.get(TASK_NAME_LABEL):
        return labels.get(TASK_ID_LABEL, "")
    return ""


def is_of_drill(name: str, labels: Mapping[str, str]) -> bool:
    """Returns whether a restore drill has made the container, volume or network."""
    return DRILL_OBJECT_LABEL in labels and name.startswith(DRILL_PREFIX)


def is_keeper(name: str, labels: Mapping[str, str]) -> bool:
    """Returns whether the container is the one that keeps prunes away from the volumes of services."""
    return KEEPER_LABEL in labels and name.startswith(KEEPER_PREFIX)


def project_of_container(labels: Mapping[str, str]) -> str:
    """Returns the project for which Docker Compose has made the container, or "" for any other container."""
    # Compose 1.29 gives no hash to the containers of "docker-compose run".
    if _COMPOSE_CONFIG_HASH_LABEL in labels or labels.get(COMPOSE_ONE_OFF_LABEL) == "True":
        return labels.get(COMPOSE_PROJECT_LABEL, "")
    return ""


def is_volume_of_compose(name: str, labels: Mapping[str, str], project: str) -> bool:
    """Returns whether Docker Compose has made this volume for the project that uses it.

    An anonymous volume counts too, because the swarm gives a name to each volume that it makes for a project.
    """
    return labels.get(COMPOSE_PROJECT_LABEL) == project or is_anonymous(name, labels)


def cluster_network_of(labels: Mapping[str, str]) -> str:
    """Returns the ID of the swarm's network for which an engine has this bridge, or "" for any other network."""
    return labels.get(NETWORK_LABEL, "")


def is_own_egress(labels: Mapping[str, str]) -> bool:
    """Returns whether a Docker network with these labels is pyswarm's egress bridge, through which containers
    reach addresses outside the swarm. The label decides, because Docker Swarm leaves a network of the same name
    behind.
    """
    return EGRESS_LABEL in labels


def is_own_network(labels: Mapping[str, str]) -> bool:
    """Returns whether pyswarm has made the Docker network with these labels: as the local bridge of an overlay
    network, or as the bridge through which containers reach addresses outside the swarm.
    """
    return bool(cluster_network_of(labels)) or is_own_egress(labels)


def is_network_of_project(labels: Mapping[str, str], project: str) -> bool:
    """Returns whether Docker Compose has made an engine's network for this project."""
    return bool(project) and labels.get(COMPOSE_PROJECT_LABEL) == project
