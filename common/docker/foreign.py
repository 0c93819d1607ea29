"""The containers and networks of a host that are not the swarm's own, such as those of Docker Compose. Pure."""

import posixpath
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from pyswarm.common.docker.container_states import RUNNING_STATES
from pyswarm.common.docker.ownership import (
    COMPOSE_PROJECT_LABEL,
    is_keeper,
    is_own_network,
    project_of_container,
    task_of_container,
)

COMPOSE_SERVICE_LABEL = "com.docker.compose.service"
COMPOSE_DIRECTORY_LABEL = "com.docker.compose.project.working_dir"
COMPOSE_NUMBER_LABEL = "com.docker.compose.container-number"


class ForeignMount(msgspec.Struct, frozen=True, rename="pascal"):
    """A volume or bind mount of a container that pyswarm did not make. ``source`` is the name of the volume, or
    the path on the host.
    """

    type: str
    source: str
    target: str
    is_writable: bool = True


class ForeignContainer(msgspec.Struct, frozen=True, rename="pascal"):
    """A container that pyswarm did not make, such as one of Docker Compose."""

    id: str
    name: str
    #: The engine's word, such as ``running`` or ``exited``.
    state: str
    image_id: str = ""
    labels: dict[str, str] = {}
    mounts: tuple[ForeignMount, ...] = ()
    #: The names of its networks.
    networks: tuple[str, ...] = ()

    @property
    def project(self) -> str:
        """The name of the container's Compose project; empty unless Docker Compose has made the container."""
        if not self.id:
            # An operator gets neither the ID nor the other labels, so the gateway has decided already.
            return self.labels.get(COMPOSE_PROJECT_LABEL, "")
        return project_of_container(self.labels)

    @property
    def service(self) -> str:
        """The name of the container's service in its Compose file; empty without that label."""
        return self.labels.get(COMPOSE_SERVICE_LABEL, "")

    @property
    def is_running(self) -> bool:
        """Whether the container has a process, or is about to have one again. A paused or restarting container
        counts.
        """
        return self.state in RUNNING_STATES


class ForeignNetwork(msgspec.Struct, frozen=True, rename="pascal"):
    """A network of one engine that pyswarm did not make."""

    id: str
    name: str
    driver: str
    labels: dict[str, str] = {}


class ForeignHost(msgspec.Struct, frozen=True, rename="pascal"):
    """Lists the containers, networks and listening ports of one node that do not belong to the swarm. In the
    answer to a ``ForeignQuery``, it has only the selected containers, and only an admin gets the networks and
    ports.
    """

    id: str
    hostname: str
    #: Why the node's containers and networks could not be listed; empty if they were.
    error: str = ""
    containers: tuple[ForeignContainer, ...] = ()
    networks: tuple[ForeignNetwork, ...] = ()
    #: The ports of the host's own programs that the routing mesh would take, such as ``tcp/80``.
    listening: tuple[str, ...] = ()


class ForeignQuery(msgspec.Struct, frozen=True, rename="pascal"):
    """Selects containers outside the swarm: those of a Compose ``project``, and running containers that have a
    writable mount whose source is among the ``volumes`` or the host's ``paths``. Without a project, it selects
    all.
    """

    project: str = ""
    volumes: tuple[str, ...] = ()
    paths: tuple[str, ...] = ()

    def shared_by(self, container: ForeignContainer) -> tuple[ForeignMount, ...]:
        """Returns the container's writable mounts whose source is one of the query's volumes, or exactly one of
        its host paths.

        The mount of a directory above one of the paths does not count, because backup tools and file managers have
        such mounts.
        """
        paths = set(map(posixpath.normpath, self.paths))
        return tuple(
            mount
            for mount in container.mounts
            if mount.is_writable and mount.source in (self.volumes if mount.type == "volume" else paths)
        )

    def selects(self, container: ForeignContainer) -> bool:
        """Returns whether the container matches the query: it belongs to the query's Compose project, or it runs
        and has a writable mount of one of the query's volumes or host paths. If the query names no project, every
        container matches.
        """
        is_of_project = self.project in ("", container.project)
        return is_of_project or (container.is_running and bool(self.shared_by(container)))


def container_name(names: Sequence[str] | None) -> str:
    """Returns a container's own name among those that an engine lists. Links add names like ``/other/alias``."""
    return min(names or [""], key=lambda name: name.count("/")).lstrip("/")


def foreign_container(listed: Mapping[str, Any]) -> ForeignContainer | None:
    """Converts an entry of an engine's list of containers to a ``ForeignContainer``. Returns None for a task's
    container, and for the keeper of volumes.
    """
    labels = listed.get("Labels") or {}
    name = container_name(listed.get("Names"))
    if task_of_container(name, labels) or is_keeper(name, labels):
        return None
    mounts = tuple(
        ForeignMount(mount["Type"], mount.get("Name") or mount["Source"], mount["Destination"], mount["RW"])
        for mount in listed.get("Mounts") or ()
        if mount["Type"] in ("volume", "bind")
    )
    networks = tuple((listed.get("NetworkSettings") or {}).get("Networks") or ())
    return ForeignContainer(listed["Id"], name, listed["State"], listed["ImageID"], labels, mounts, networks)


def foreign_network(listed: Mapping[str, Any]) -> ForeignNetwork | None:
    """Converts an entry of an engine's list of networks to a ``ForeignNetwork``. Returns None for a network that
    pyswarm has made.
    """
    labels = listed.get("Labels") or {}
    if is_own_network(labels):
        return None
    return ForeignNetwork(listed["Id"], listed["Name"], listed["Driver"], labels)
