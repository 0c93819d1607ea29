"""Tells the leader which images this node has, and prefetches the images that the leader wants here before any
task needs them.
"""

import asyncio
from collections.abc import Sequence
from contextlib import nullcontext

from msgspec.structs import replace

from pyswarm.agent.engine import Engine, LocalImage, NoSuchImage
from pyswarm.agent.images.cleanup import is_low_on_space
from pyswarm.agent.images.emulators import emulated_architectures
from pyswarm.agent.images.owned import superseded
from pyswarm.agent.images.transfer import MAX_REMEMBERED, SwarmImages, TransferProgress
from pyswarm.common.docker.image_content import architecture_of
from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.recent import remember
from pyswarm.common.types.image import COMING, FAILED, ImageInfo, ImageInventory, WantedImage

log = get_logger("images")

#: How long a failed fetch is reported, so that the leader chooses another node. Afterwards the leader may try this
#: node again.
FAILED_FOR_S = 120.0
#: The upper bound of that time, which doubles with each further pull that a registry refuses, because registries
#: count pulls.
MAX_FAILED_FOR_S = 3600.0
#: The disk space that a prefetched image must leave free for tasks. An engine needs twice an image's size while it
#: loads the image.
KEEP_FREE_BYTES = 2**30


class NodeImages:
    """Answers the leader's queries that list this node's images and that have it prefetch or save images."""

    def __init__(self, engine: Engine, images: SwarmImages) -> None:
        self._engine = engine
        self._images = images
        #: The progress of running and recently failed fetches, by the image's name and content key. An image that
        #: has arrived is in the engine's list instead.
        self._fetching: dict[tuple[str, str], TransferProgress] = {}
        #: For how long the last refused pull of an image was reported, by its name.
        self._refused_for_s: dict[str, float] = {}
        #: Pulls run one at a time, so that each pull sees the disk space that the previous pull has left.
        self._pulling = asyncio.Lock()

    async def inventory(self, _request: None) -> ImageInventory:
        """Returns all images of this node, the IDs of those that pyswarm added and that a newer image of the same
        name has replaced, and the progress of the prefetches that the leader has ordered. It also updates the
        stored list of the images that pyswarm has added here.

        The leader's request names no images, because any node that knows the digest of an image's content can
        download the image.
        """
        # The fetches are read before the images, so that an image that arrives meanwhile is in one of the two
        # lists.
        arrivals = tuple(
            replace(progress.arrival(), name=name, key=key) for (name, key), progress in self._fetching.items()
        )
        owned = self._images.owned
        known = set(owned.names)
        images = await self._engine.image_store.every()
        owned.forget(known - {image.id for image in images})
        owned.add_known(images, self._images.received)
        superseded_ids = tuple(image.id for image in superseded(images, owned.names))
        saved, present = self._images.saved.images, {image.key for image in images}
        # A saved image counts while the engine lacks it, because this host can still run it and pass it on.
        images = [*images, *(_info_of(image) for key, image in saved.items() if key not in present)]
        images = self._with_lost_names(images)
        return ImageInventory(
            saved=tuple(saved),
            room_to_save_bytes=self._images.saved.room_bytes(),
            images=tuple(replace(image, labels={}, parent="") for image in images),
            superseded=superseded_ids,
            arrivals=arrivals,
            emulated=emulated_architectures(),
            is_low_on_space=bool(superseded_ids) and await is_low_on_space(self._engine.image_store),
        )

    def _with_lost_names(self, images: Sequence[ImageInfo]) -> list[ImageInfo]:
        """Adds to the saved images the names that a prune has taken, and that they get back for a task."""
        taken = {name for image in images for name in image.names}
        named = []
        for image in images:
            lost = (name for name in self._images.saved.names_of(image.key) if name not in taken)
            named.append(replace(image, names=(*image.names, *lost)))
        return named

    def save(self, keys: Sequence[str]) -> None:
        """Starts to make the images with these content digests the saved images of this host."""
        self._images.tasks.spawn(self._images.saved.keep(keys), "save")

    def fetch(self, images: Sequence[WantedImage]) -> None:
        """Starts to fetch each of the images in the background, unless it is being fetched or has recently
        failed.
        """
        for image in images:
            if (image.name, image.key) not in self._fetching:
                progress = self._fetching[image.name, image.key] = TransferProgress(state=COMING)
                self._images.tasks.spawn(self._fetch(image, progress), "fetch")

    async def _fetch(self, image: WantedImage, progress: TransferProgress) -> None:
        """Prefetches one image for the leader. After a failure it keeps the error in ``progress``, where the
        leader's queries see it, for a while, which also delays a retry.
        """
        try:
            async with nullcontext() if image.key else self._pulling:
                await self._get(image, progress)
            self._refused_for_s.pop(image.name, None)
        except PyswarmError as exc:
            log.warning("cannot keep a copy of an image", image=image.name, reason=str(exc))
            progress.state, progress.error = FAILED, str(exc)
            wait_s = FAILED_FOR_S
            if isinstance(exc, NoSuchImage):
                wait_s = min(2 * self._refused_for_s.get(image.name, wait_s / 2), MAX_FAILED_FOR_S)
                remember(self._refused_for_s, image.name, wait_s, MAX_REMEMBERED)
            await self._images.clock.sleep(wait_s)
        finally:
            del self._fetching[image.name, image.key]

    async def _get(self, image: WantedImage, progress: TransferProgress) -> None:
        """Downloads an image that this host lacks: from the managers if ``image.key``, the digest of its content,
        is set, and otherwise from its registry. Raises FailedPrecondition if the disk has too little free space.
        """
        store = self._engine.image_store
        if any(disk.free_bytes < 2 * image.size_bytes + KEEP_FREE_BYTES for disk in await store.disks()):
            raise FailedPrecondition("its disk has too little free space")
        if image.key:
            await self._images.take_copy(image, progress)
        elif await store.find(image.name) is None:
            await self._engine.pull_image(image.name, image.auth)


def _info_of(image: LocalImage) -> ImageInfo:
    """Describes an image that is only saved. It has no names, because other images may have taken them."""
    content = image.content
    return ImageInfo(
        id=image.id, key=content.key, size_bytes=image.size_bytes, architecture=architecture_of(content)
    )
