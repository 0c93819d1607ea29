"""The containers and networks of a host that pyswarm did not make, such as those of Docker Compose. Pure."""

import posixpath
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from pyswarm.common.docker.container_states import RUNNING_STATES
from pyswarm.common.docker.ownership import (
    COMPOSE_PROJECT_LABEL,
    is_own_network,
    project_of_container,
    task_of_container,
)

COMPOSE_SERVICE_LABEL = "com.docker.compose.service"
COMPOSE_DIRECTORY_LABEL = "com.docker.compose.project.working_dir"
COMPOSE_NUMBER_LABEL = "com.docker.compose.container-number"


class ForeignMount(msgspec.Struct, frozen=True, rename="pascal"):
    """``source`` is the name of a volume, or the host's path of a bind mount."""

    type: str
    source: str
    target: str
    is_writable: bool = True


class ForeignContainer(msgspec.Struct, frozen=True, rename="pascal"):
    """``networks`` are names. ``state`` is the engine's, such as ``running`` or ``exited``."""

    id: str
    name: str
    state: str
    image_id: str = ""
    labels: dict[str, str] = {}
    mounts: tuple[ForeignMount, ...] = ()
    networks: tuple[str, ...] = ()

    @property
    def project(self) -> str:
        """The name of its project; empty unless Docker Compose has made it."""
        if not self.id:
            # An operator gets neither the ID nor the other labels, so the gateway has decided already.
            return self.labels.get(COMPOSE_PROJECT_LABEL, "")
        return project_of_container(self.labels)

    @property
    def service(self) -> str:
        """Its service's name in the Compose file."""
        return self.labels.get(COMPOSE_SERVICE_LABEL, "")

    @property
    def is_running(self) -> bool:
        """Whether it has a process, or is about to have one again."""
        return self.state in RUNNING_STATES


class ForeignNetwork(msgspec.Struct, frozen=True, rename="pascal"):
    """A network of one engine."""

    id: str
    name: str
    driver: str
    labels: dict[str, str] = {}


class ForeignHost(msgspec.Struct, frozen=True, rename="pascal"):
    """A node with what it has beside the swarm's. ``error`` says why that is not known. ``listening`` are
    the ports of its own programs, such as ``tcp/80``."""

    id: str
    hostname: str
    error: str = ""
    containers: tuple[ForeignContainer, ...] = ()
    networks: tuple[ForeignNetwork, ...] = ()
    listening: tuple[str, ...] = ()


class ForeignQuery(msgspec.Struct, frozen=True, rename="pascal"):
    """Asks for the containers of a Compose ``project``, and for running ones that write to its ``volumes`` or
    to its ``paths``. Without a project, it asks for everything."""

    project: str = ""
    volumes: tuple[str, ...] = ()
    paths: tuple[str, ...] = ()

    def shared_by(self, container: ForeignContainer) -> tuple[ForeignMount, ...]:
        """The mounts through which the container can write to these volumes and paths. A directory above one of
        the paths does not count: backup tools and file managers mount those."""
        paths = set(map(posixpath.normpath, self.paths))
        return tuple(
            mount
            for mount in container.mounts
            if mount.is_writable and mount.source in (self.volumes if mount.type == "volume" else paths)
        )

    def selects(self, container: ForeignContainer) -> bool:
        """Whether the container is asked for."""
        is_of_project = self.project in ("", container.project)
        return is_of_project or (container.is_running and bool(self.shared_by(container)))


def container_name(names: Sequence[str] | None) -> str:
    """Returns a container's own name among those that an engine lists. Links add names like ``/other/alias``."""
    return min(names or [""], key=lambda name: name.count("/")).lstrip("/")


def foreign_container(listed: Mapping[str, Any]) -> ForeignContainer | None:
    """An entry of an engine's list of containers; None for a task's."""
    labels = listed.get("Labels") or {}
    name = container_name(listed.get("Names"))
    if task_of_container(name, labels):
        return None
    mounts = tuple(
        ForeignMount(each["Type"], each.get("Name") or each["Source"], each["Destination"], each["RW"])
        for each in listed.get("Mounts") or ()
        if each["Type"] in ("volume", "bind")
    )
    networks = tuple((listed.get("NetworkSettings") or {}).get("Networks") or ())
    return ForeignContainer(listed["Id"], name, listed["State"], listed["ImageID"], labels, mounts, networks)


def foreign_network(listed: Mapping[str, Any]) -> ForeignNetwork | None:
    """An entry of an engine's list of networks; None for one that pyswarm has made."""
    labels = listed.get("Labels") or {}
    if is_own_network(labels):
        return None
    return ForeignNetwork(listed["Id"], listed["Name"], listed["Driver"], labels)
