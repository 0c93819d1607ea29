"""Tells the leader which images this node has, and gets those that the leader wants here before any task does."""

import asyncio
from collections.abc import Sequence
from contextlib import nullcontext

from msgspec.structs import replace

from pyswarm.agent.engine import Engine, NoSuchImage
from pyswarm.agent.images.cleanup import is_low_on_space
from pyswarm.agent.images.owned import superseded
from pyswarm.agent.images.transfer import MOST_REMEMBERED, SwarmImages, TransferProgress
from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.recent import remember
from pyswarm.common.types.image import COMING, FAILED, ImageInventory, WantedImage

log = get_logger("images")

#: For how long a failure is reported, so that the leader chooses another node. Then it may try this one again.
FAILED_FOR_S = 120.0
#: Each further pull that a registry refuses doubles that time, as registries count pulls.
MAX_FAILED_FOR_S = 3600.0
#: A copy in reserve must leave this much for tasks. An engine needs twice an image's size while it loads it.
KEEP_FREE_BYTES = 2**30


class NodeImages:
    """Answers the leader's loop for images."""

    def __init__(self, engine: Engine, images: SwarmImages) -> None:
        self._engine = engine
        self._images = images
        #: By name and key. One that has arrived is in the engine's list instead.
        self._fetching: dict[tuple[str, str], TransferProgress] = {}
        #: For how long the last refused pull of an image was reported, by its name.
        self._refused_for_s: dict[str, float] = {}
        #: One pull at a time, so that each sees the space that the one before has left.
        self._pulling = asyncio.Lock()

    async def inventory(self, _request: None) -> ImageInventory:
        """Lists all images: the leader names none, as a key lets a node download the image."""
        # Read before the list, so that an image that arrives meanwhile is in one of the two.
        arrivals = tuple(
            replace(each.arrival(), name=name, key=key) for (name, key), each in self._fetching.items()
        )
        owned = self._images.owned
        known = set(owned.names)
        images = await self._engine.image_store.every()
        owned.forget(known - {image.id for image in images})
        owned.add_known(images, self._images.brought)
        old = tuple(image.id for image in superseded(images, owned.names))
        return ImageInventory(
            images=tuple(replace(image, labels={}, parent="") for image in images),
            superseded=old,
            arrivals=arrivals,
            is_low_on_space=bool(old) and await is_low_on_space(self._engine.image_store),
        )

    def fetch(self, images: Sequence[WantedImage]) -> None:
        """Begins to get the images that are not on their way yet."""
        for image in images:
            if (image.name, image.key) not in self._fetching:
                progress = self._fetching[image.name, image.key] = TransferProgress(state=COMING)
                self._images.tasks.spawn(self._fetch(image, progress), "fetch")

    async def _fetch(self, image: WantedImage, progress: TransferProgress) -> None:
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
                remember(self._refused_for_s, image.name, wait_s, MOST_REMEMBERED)
            await self._images.clock.sleep(wait_s)
        finally:
            del self._fetching[image.name, image.key]

    async def _get(self, image: WantedImage, progress: TransferProgress) -> None:
        store = self._engine.image_store
        space = await store.space()
        if space is not None and space.free_bytes < 2 * image.size_bytes + KEEP_FREE_BYTES:
            raise FailedPrecondition("its disk has too little free space")
        if image.key:
            await self._images.take_copy(image, progress)
        elif await store.find(image.name) is None:
            await self._engine.pull_image(image.name, image.auth)
