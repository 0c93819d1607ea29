"""Frees the engine's disk of old build cache, and of images that a newer image of the same name has replaced.

The rules:

- An image is removed only if pyswarm added it to this host, a newer image has its name, and it has no tag that a
  user chose (``owned.py``). The unused intermediate images of its build are removed with it.
- The leader must also name the image, because only the leader knows that no service needs it. A host that cannot
  reach the leader removes no images automatically.
- An image stays while a container uses it or another image is built on it. No image is removed while an image is
  being downloaded from the managers.
- Build cache is removed only when the disk is nearly full, the oldest first, and only on a host that has an image
  with the tag that ``pyswarm compose`` gives its builds.

``removal.py`` has the rules for the removals that users ask for.
"""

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
#: The ages, in hours since the last use, above which build cache is removed. They are tried in turn until there is
#: enough space.
CACHE_AGES_H = (7 * 24, 24, 1)


async def is_low_on_space(store: ImageStore) -> bool:
    """Returns whether a disk to which the engine writes images is known to be nearly full."""
    return any(disk.free_bytes < disk.total_bytes * LOW_SPACE_SHARE for disk in await store.disks())


class ImageCleanup:
    """Removes the images that a newer image of the same name has replaced, when the leader asks for it, and old
    build cache when the disk is nearly full.

    The leader decides which images no service needs, so a host that cannot reach the leader removes no images.
    """

    def __init__(self, store: ImageStore, owned: OwnedImages, clock: Clock, download_lock: asyncio.Lock) -> None:
        self._store = store
        self._owned = owned
        self._clock = clock
        #: Whether the last trimming of the build cache has ended with an exception.
        self._is_trim_due = False
        #: The lock that is held while an image arrives. The transfer relies on the layers that the host had when
        #: it began.
        self._download_lock = download_lock

    async def remove(self, image_ids: Collection[str]) -> None:
        """Removes each of the given images that pyswarm added to this host and that a newer image of the same name
        has replaced, together with the unused intermediate images of its build. An image stays if it has a tag
        that a user chose, a container uses it, or another image is built on it. Does nothing while an image is
        being downloaded from the managers, or another call of this method runs.
        """
        if self._download_lock.locked():
            return
        async with self._download_lock:
            images = superseded(await self._store.every(), self._owned.names)
            # The newest images go first, because they may be built on older images.
            chosen = [image.id for image in reversed(images) if image.id in image_ids]
            removed: Sequence[str] = await self._store.remove_unused(chosen, self._owned.names.keys())
        for image_id in removed:
            log.info("removed a superseded image", image=self._owned.names.get(image_id), id=image_id)
        self._owned.forget(removed)

    async def run(self) -> None:
        """Removes old build cache whenever space is low, until cancelled."""
        while True:
            if not self._is_trim_due:
                await self._clock.sleep(CACHE_CHECK_INTERVAL_S)
            self._is_trim_due = True
            try:
                await self.trim_build_cache()
            except EngineError as exc:
                log.info("cannot remove old build cache", reason=str(exc))
            self._is_trim_due = False

    async def trim_build_cache(self) -> None:
        """Removes build cache while the disk is nearly full: first what was unused for a week, then for a day, and
        then for an hour. It does so only on a host that has an image with the tag that ``pyswarm compose`` gives
        its builds; on any other host, all of the cache counts as the user's.
        """
        for age_h in CACHE_AGES_H:
            if not await is_low_on_space(self._store) or not await self._has_compose_builds():
                return
            if freed_bytes := await self._store.prune_build_cache(age_h):
                log.info("removed old build cache, as space is low", freed_bytes=freed_bytes)

    async def _has_compose_builds(self) -> bool:
        return any(source_tags_in(image.names) for image in await self._store.every())
