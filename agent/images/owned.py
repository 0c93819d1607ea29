"""Remembers which images pyswarm has built, pulled or copied on this host. Automatic cleanup removes only these
images, and the intermediate images of their builds.
"""

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from pyswarm.agent.images.received import ReceivedImages, read_names, write_names
from pyswarm.common.docker.image import built_name, is_swarm_tag, repository_of, with_tag
from pyswarm.common.types import ImageInfo


class OwnedImages:
    """The persistent record of the images that pyswarm has added to this host.

    ``names`` maps each image's ID to the name under which the image came, in the order in which the images were
    recorded. An image that was named by a registry's digest is recorded under its repository, because the engine
    gives it no tag.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self.names = read_names(path)

    def add(self, image_id: str, name: str) -> None:
        """Records that pyswarm has added an image to this host under ``name``. An image that is recorded already
        keeps its first name.
        """
        if image_id not in self.names:
            self._save({**self.names, image_id: repository_of(name) if "@" in name else with_tag(name)})

    def add_known(self, images: Sequence[ImageInfo], received: ReceivedImages) -> None:
        """Adds images to the list of those that pyswarm has put on this host: the ``images`` that have the tag
        which ``pyswarm compose`` gives its builds, and those that ``received`` lists as downloaded from the
        managers.
        """
        for image in sorted(images, key=lambda image: image.created_s):
            for tag in image.names:
                if name := built_name(tag):
                    self.add(image.id, name)
                elif image.key and received.key(tag) == image.key:
                    self.add(image.id, tag)

    def forget(self, image_ids: Collection[str]) -> None:
        """Drops images that no longer exist from the list of those that pyswarm has added to this host, so that
        they do not count as pyswarm's if a user loads them again.
        """
        if image_ids:
            self._save({image_id: name for image_id, name in self.names.items() if image_id not in image_ids})

    def _save(self, names: dict[str, str]) -> None:
        self.names = names
        write_names(self._path, names)


def superseded(images: Sequence[ImageInfo], owned: Mapping[str, str]) -> list[ImageInfo]:
    """Returns the images that pyswarm added (``owned``, names by ID) and that another image has replaced, in the
    order of ``owned``.

    An image is replaced if another image has its name as a tag or, when no image has that tag, if a later entry of
    ``owned`` with the same name is among ``images``. An image with a tag that a user chose is never superseded.
    """
    present = {image.id: image for image in images}
    newest = {name: image_id for image_id, name in owned.items() if image_id in present}
    newest |= {name: image.id for image in images for name in image.names}
    return [
        present[image_id]
        for image_id, name in owned.items()
        if image_id in present and newest[name] != image_id and all(map(is_swarm_tag, present[image_id].names))
    ]
