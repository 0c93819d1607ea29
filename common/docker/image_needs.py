"""Which images of a host have to stay for services. Pure."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from pyswarm.common.types import ImageInfo


class NeededImage(NamedTuple):
    """An image that a service needs. Without a ``key``, it is whatever has the ``name``."""

    service: str
    name: str
    key: str

    def is_met_by(self, image: ImageInfo) -> bool:
        """Whether the image is a copy of the one that is needed."""
        return image.key == self.key if self.key else self.name in image.names


def spared(images: Iterable[ImageInfo], needs: Sequence[NeededImage]) -> dict[str, str]:
    """For the id of each image that has to stay, a service that needs it. That includes an image that only has the
    needed name: a host with other processors runs its own build."""
    by_key = {need.key: need.service for need in needs if need.key}
    by_name = {need.name: need.service for need in needs}
    found = {
        image.id: by_key.get(image.key) or next(filter(None, map(by_name.get, image.names)), "")
        for image in images
    }
    return {image_id: service for image_id, service in found.items() if service}
