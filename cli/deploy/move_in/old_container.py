"""A container of Docker Compose, and what can be read from its inspection. Pure."""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from pyswarm.cli.deploy.move_in.mounts import MatchedMounts
from pyswarm.common.docker.foreign import COMPOSE_NUMBER_LABEL, ForeignContainer
from pyswarm.common.text import is_number

_VERSION_LABEL = "com.docker.compose.version"


class ServiceContainer(NamedTuple):
    """A container that Docker Compose has made for a service in the Compose files. It comes with the output of
    ``docker inspect`` for the container and its image, and with its mounts matched to those in the files.
    """

    listed: ForeignContainer
    #: The container as its engine inspects it.
    inspected: Mapping[str, Any]
    #: The inspected image with which the service starts. It is empty if the host has no image for a service that a
    #: profile disables.
    image: Mapping[str, Any]
    mounts: MatchedMounts

    @property
    def service(self) -> str:
        """The name of the container's service in the Compose files."""
        return self.listed.service

    @property
    def number(self) -> int:
        """The container's number among the replicas of its service; 0 if its labels have no valid number."""
        label = self.listed.labels.get(COMPOSE_NUMBER_LABEL, "")
        return int(label) if is_number(label) else 0

    @property
    def has_lost_image(self) -> bool:
        """Whether the image that the container runs was deleted. ``image`` is then the image that now has its name
        or the name in the Compose files, or is empty.
        """
        return bool(self.image.get("Id") != self.inspected["Image"])

    @property
    def endpoints(self) -> Mapping[str, Any]:
        """The container's settings on each of its networks, by the name of the network."""
        return self.inspected["NetworkSettings"].get("Networks") or {}


def is_of_compose_1(container: ForeignContainer) -> bool:
    """Returns whether the container was made by Docker Compose 1, which Debian 12 has."""
    return container.labels.get(_VERSION_LABEL, "").startswith("1.")


def compose_command(container: ForeignContainer) -> str:
    """Returns ``docker-compose`` if Docker Compose 1 has made the container, and ``docker compose`` otherwise."""
    return "docker-compose" if is_of_compose_1(container) else "docker compose"


def environment_of(config: Mapping[str, Any] | None) -> dict[str, str]:
    """Returns the environment variables that have a value in the ``Config`` of a container or an image."""
    variables = {}
    for text in (config or {}).get("Env") or ():
        name, separator, value = text.partition("=")
        if separator:
            variables[name] = value
    return variables


def requested_ports(inspected: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yields the protocol and the host's port, or range of ports, of each port binding of an inspected container.
    Bindings that let the engine choose the port by naming none are left out.
    """
    for target, bindings in (inspected["HostConfig"].get("PortBindings") or {}).items():
        for binding in bindings or ():
            if binding.get("HostPort"):
                yield target.partition("/")[2], binding["HostPort"]
