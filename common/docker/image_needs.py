"""Decides which container images must not be removed from a host, because services need them. Pure."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from pyswarm.common.types import ImageInfo


class NeededImage(NamedTuple):
    """A container image that a service needs. It is identified by ``key``, the hash of its platform, configuration
    and layers, or by its ``name`` if ``key`` is empty.
    """

    service: str
    name: str
    key: str

    def is_met_by(self, image: ImageInfo) -> bool:
        """Returns whether a host's image is the needed image. It compares the hashes of the images' contents, or
        the names if the needed image's hash is not known.
        """
        return image.key == self.key if self.key else self.name in image.names


def spared(images: Iterable[ImageInfo], needs: Sequence[NeededImage]) -> dict[str, str]:
    """Returns the IDs of the images that must not be removed, each with a service that needs the image.

    An image is also spared if it only has a needed name, because a host with another CPU architecture runs its own
    build.
    """
    by_key = {need.key: need.service for need in needs if need.key}
    by_name = {need.name: need.service for need in needs}
    service_by_image = {}
    for image in images:
        named_by = (by_name[name] for name in image.names if by_name.get(name))
        service_by_image[image.id] = by_key.get(image.key) or next(named_by, "")
    return {image_id: service for image_id, service in service_by_image.items() if service}
