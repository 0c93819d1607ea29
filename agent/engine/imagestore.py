"""The interface that the agent needs of an engine to exchange images with other hosts, and to remove images."""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Collection, Container, Sequence
from pathlib import Path
from typing import NamedTuple, Protocol

import msgspec

from pyswarm.agent.engine.archives import SavedLayer
from pyswarm.agent.engine.errors import NoSuchImage
from pyswarm.common.docker.image_content import ImageContent
from pyswarm.common.types import ImageFilter, ImageInfo, ImagesPruned

#: A fallback that gets an image from elsewhere, given the error of the failed pull. It returns the engine's ID of
#: the image if the image could not get its name, as with a name that has a registry's digest, and otherwise an
#: empty string. It raises PyswarmError.
Otherwise = Callable[[NoSuchImage], Awaitable[str]]


class LocalImage(msgspec.Struct, frozen=True):
    """An image of this host. ``id`` is the engine's image ID, and ``names`` are its tags. ``content`` (platform,
    configuration and layer digests) identifies the image on any engine. ``created_s`` and ``tagged_s`` say when it
    was built and last tagged, in seconds since 1970, or are 0 if that is unknown.
    """

    id: str
    content: ImageContent
    size_bytes: int = 0
    names: tuple[str, ...] = ()
    created_s: float = 0.0
    tagged_s: float = 0.0


class DiskSpace(NamedTuple):
    """The free and total bytes of a file system to which the engine writes images."""

    free_bytes: int
    total_bytes: int


class ImageStore(Protocol):
    """The operations that find, export, load and remove the images of an engine. Each call may raise
    ``EngineError``.
    """

    #: Called with the id and the name of each image that a pull has added.
    on_added: Callable[[str, str], None]

    async def find(self, name: str, key: str = "") -> LocalImage | None:
        """Returns this host's image of that name, or None. With a ``key``, which is the digest of an image's
        platform, configuration and layers, it returns the image with that digest, even if another image has taken
        the name.
        """
        ...

    async def is_incomplete(self, name: str) -> bool:
        """Returns whether the engine lists an image of that name but lacks parts of it, so that it cannot be
        saved.
        """
        ...

    async def retain(self, image: LocalImage) -> None:
        """Makes sure that the image stays, without a name, when a new build takes its name."""
        ...

    async def tag(self, image_id: str, name: str) -> None:
        """Gives an image a further name, unless the engine refuses that."""
        ...

    def assume(self, image_id: str, content: ImageContent) -> None:
        """Records ``content`` (platform, configuration and layer digests) for an image, to be used from now on in
        place of what the engine reports. An engine drops the settings that it does not know, so it may show an
        image from another host differently.
        """
        ...

    def parts(
        self, image: LocalImage, wanted: Container[str], folder: Path
    ) -> AsyncGenerator[SavedLayer | bytes, None]:
        """Exports an image, and yields its configuration file and the layers whose digests are in ``wanted``, in
        any order. The layers pass through temporary files in ``folder``.
        """
        ...

    async def present(self, layers: Sequence[str]) -> int:
        """Returns how many of an image's layers, counted from the first, an archive can leave out because the
        engine has them already. The number is 0 for an engine that needs all layers in the archive.
        """
        ...

    async def all(self, wanted: ImageFilter) -> Sequence[ImageInfo]:
        """Returns the images that match the filters, without the intermediate images of builds."""
        ...

    async def every(self) -> Sequence[ImageInfo]:
        """Returns all images, including intermediate images."""
        ...

    async def prune(self, wanted: ImageFilter, needed: Collection[str] = ()) -> ImagesPruned:
        """Removes the images that match the filters and that no container uses, except those whose IDs are in
        ``needed`` or that have a name in ``wanted.keep``. Images with a tag match only if the filter ``dangling``
        is false.
        """
        ...

    async def remove_unused(self, image_ids: Sequence[str], spared: Container[str]) -> Sequence[str]:
        """Removes each of the given images that no container uses and no other image is built on, together with
        its intermediate parent images that are not in ``spared``. Returns the given IDs whose images are gone.
        """
        ...

    async def disks(self) -> Sequence[DiskSpace]:
        """Returns the space of each file system to which the engine writes images, except for those that this
        process cannot see.
        """
        ...

    async def prune_build_cache(self, unused_for_h: int) -> int:
        """Has the engine prune BuildKit's cache that has not been used for ``unused_for_h`` hours, and returns the
        freed bytes.
        """
        ...

    async def load(self, archive: AsyncIterator[bytes], name: str) -> LocalImage:
        """Loads an image archive into the engine, and returns the image. ``name`` is the tag in the archive, or
        empty. An image that the engine stores but cannot unpack is removed again, and EngineError is raised.
        """
        ...
