"""Frees the engine's disk of superseded images and old build cache."""

import asyncio
from collections.abc import Collection, Sequence

from pyswarm.agent.engine import EngineError, ImageStore
from pyswarm.agent.images.owned import OwnedImages, superseded
from pyswarm.common.docker.image import source_tags_in
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger

log = get_logger("images")

#: Below this share of free space, the disk counts as nearly full. The kubelet has the same threshold.
LOW_SPACE_SHARE = 0.15
CACHE_CHECK_INTERVAL_S = 300.0
#: Build cache goes in steps, by the hours since it was last used, until there is enough space.
CACHE_AGES_H = (7 * 24, 24, 1)


async def is_low_on_space(store: ImageStore) -> bool:
    """Whether the engine's disk is known to be nearly full."""
    space = await store.space()
    return space is not None and space.free_bytes < space.total_bytes * LOW_SPACE_SHARE


class ImageCleanup:
    """The leader decides which images no service needs, so a host that is cut off removes none."""

    def __init__(self, store: ImageStore, owned: OwnedImages, clock: Clock, taking: asyncio.Lock) -> None:
        self._store = store
        self._owned = owned
        self._clock = clock
        #: An image that arrives relies on the layers that the host had when the transfer began.
        self._taking = taking

    async def remove(self, image_ids: Collection[str]) -> None:
        """Removes those of the images that are still superseded, and that no container uses."""
        if self._taking.locked():
            return
        async with self._taking:
            images = superseded(await self._store.every(), self._owned.names)
            # The newest first, as they may be built on older ones.
            chosen = [image.id for image in reversed(images) if image.id in image_ids]
            removed: Sequence[str] = await self._store.remove_unused(chosen, self._owned.names.keys())
        for image_id in removed:
            log.info("removed a superseded image", image=self._owned.names.get(image_id), id=image_id)
        self._owned.forget(removed)

    async def run(self) -> None:
        """Removes old build cache whenever space is low, until cancelled."""
        while True:
            await self._clock.sleep(CACHE_CHECK_INTERVAL_S)
            try:
                await self.trim_build_cache()
            except EngineError as exc:
                log.info("cannot remove old build cache", reason=str(exc))

    async def trim_build_cache(self) -> None:
        """Removes the oldest build cache until there is enough space, on a host where ``compose`` builds images.
        On any other host, all of the cache is the user's."""
        for age_h in CACHE_AGES_H:
            if not await is_low_on_space(self._store) or not await self._has_compose_builds():
                return
            if freed_bytes := await self._store.prune_build_cache(age_h):
                log.info("removed old build cache, as space is low", freed_bytes=freed_bytes)

    async def _has_compose_builds(self) -> bool:
        return any(source_tags_in(image.names) for image in await self._store.every())
