"""The facts from which ``up`` finds data that a service would start without. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Literal, NamedTuple

from pyswarm.cli.deploy.storage.data_guard.image_paths import ImagePaths
from pyswarm.common.docker.image_volumes import RemountedVolume

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Volume
    from pyswarm.cli.api.types.specs import ServiceSpec


class DataChoice(NamedTuple):
    """The options of the command that concern data which a service would start without."""

    #: ``keep`` for ``--keep-data``, ``empty`` for ``--start-empty``, and an empty text for neither.
    answer: Literal["", "keep", "empty"] = ""
    #: The command as the user has typed it, to which a refusal adds one of these options.
    command: str = "pyswarm compose up"
    #: Whether the manager may pull an image to read its ``VOLUME`` lines.
    may_pull: bool = True


class ImageVolume(NamedTuple):
    """A volume in which a service has data at a ``VOLUME`` of its image."""

    name: str
    #: The volume as commands name it: ``HOST/NAME``.
    ref: str
    #: The path at which the service's containers have the volume.
    path: str
    node_id: str
    is_host_ready: bool


class ProjectFacts(NamedTuple):
    """A project's services and volumes in the swarm, and the user's options, from which ``up`` decides whether a
    service would start without its data.

    All services are known by their names in the swarm.
    """

    name: str
    choice: DataChoice
    #: The services that the Compose files define, including those of inactive profiles.
    defined: Collection[str]
    #: The specs of the services in the swarm, by name.
    deployed: Mapping[str, ServiceSpec]
    #: All volumes of the swarm.
    volumes: Sequence[Volume]
    #: The volumes with data at the ``VOLUME`` paths of their images, by service. They outlast ``compose down``.
    image_volumes: Mapping[str, Sequence[ImageVolume]]

    def former_services(self) -> list[str]:
        """Returns the services that have data in volumes of their images, but that the files no longer define."""
        return sorted(name for name in self.image_volumes if name not in self.defined)


class ServiceFacts(NamedTuple):
    """The spec of a service that might start without its data, usually because it is created or gets another
    image, with the paths at which its running, new and deployed image keep data.

    Each ``*_image`` field is None if that image was not needed or cannot be read.
    """

    spec: ServiceSpec
    #: What earlier runs of ``up`` have decided about the service's data, as far as it still applies.
    earlier_moves: Sequence[RemountedVolume]
    #: The image of a container that runs now.
    running_image: ImagePaths | None = None
    #: The image in ``spec``.
    new_image: ImagePaths | None = None
    #: The image in the deployed spec, which is read only in place of the ``running_image``.
    deployed_image: ImagePaths | None = None

    @property
    def name(self) -> str:
        """The service's name in the swarm."""
        return self.spec["Name"]
