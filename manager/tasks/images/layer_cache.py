"""The on-disk cache of the image layers that this manager relays.

The layers are copies of what nodes or backup stores have, so the cache may remove them at any time. They are
removed after a while without use, when other layers need the room, and when the manager restarts.

Only threads write to the disk, because a manager must still answer while its disk hangs. Each file has a new name,
so that a late removal never deletes a layer that was added again.
"""

import asyncio
import hashlib
import shutil
from collections.abc import AsyncGenerator, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound, Unavailable
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import uninterrupted
from pyswarm.common.runtime.clock import Clock

PIECE_BYTES = 512 * 1024


class LayerCacheLimits(msgspec.Struct, frozen=True):
    """The limits of the layer cache: its size, the disk space that it leaves free, and how long unused layers
    stay.

    The managers' Raft log is on the same disk, and must never run out of space.
    """

    most_bytes: int = 20 * 1024**3
    free_bytes: int = 2 * 1024**3
    free_share: float = 0.1
    unused_s: float = 900.0


class CachedImage(msgspec.Struct, frozen=True):
    """An image whose layers are all in the layer cache. ``giver`` names the host or the backup store from which
    the image came.
    """

    key: str
    configuration: bytes
    layers: tuple[str, ...]
    giver: str


@dataclass
class _Layer:
    path: Path
    size: int
    used_s: float


@dataclass(eq=False)
class NewLayer:
    """An image layer that is being written to the cache, with its size and its checksum so far."""

    path: Path
    size: int = 0
    digest: Any = field(default_factory=hashlib.sha256)

    def create(self) -> None:
        """Creates the layer's empty file. It blocks, and may raise OSError."""
        self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.path.touch()

    def put(self, data: bytes) -> None:
        """Appends data to the layer's file, and updates its size and checksum. It blocks, and may raise
        OSError.
        """
        self.digest.update(data)
        # This mode does not create the file again after a cancelled transfer has removed it.
        with self.path.open("r+b") as file:
            file.seek(self.size)
            self.size += file.write(data)


class LayerCache:
    """A manager's disk cache, in ``folder``, of the image layers that it passes on to nodes. It finds layers by
    their digest, and complete images by the hash of their content.
    """

    def __init__(self, folder: Path, clock: Clock, limits: LayerCacheLimits | None = None) -> None:
        self._folder = folder
        self._clock = clock
        self._limits = limits or LayerCacheLimits()
        self._layers: dict[str, _Layer] = {}
        self._images: dict[str, CachedImage] = {}
        self._new: list[NewLayer] = []

    def clear(self) -> None:
        """Empties the cache, including the files that an earlier process left."""
        shutil.rmtree(self._folder, ignore_errors=True)
        self._layers, self._images = {}, {}

    def image(self, key: str) -> CachedImage | None:
        """Returns the image with the content hash ``key`` if all its layers are cached, and otherwise None. Marks
        the layers of a returned image as just used.
        """
        image = self._images.get(key)
        if image is None or self.lacking(image.layers):
            return None
        now_s = self._clock.monotonic()
        for digest in image.layers:
            self._layers[digest].used_s = now_s
        return image

    def size(self, digest: str) -> int:
        """Returns the size in bytes of a cached layer."""
        return self._layers[digest].size

    def lacking(self, layers: Collection[str]) -> list[str]:
        """Returns the digests among ``layers`` that are not in the cache, without duplicates."""
        return [digest for digest in dict.fromkeys(layers) if digest not in self._layers]

    def put(self, image: CachedImage) -> None:
        """Adds an image to the cache's index. Its layers must have been added before."""
        self._images[image.key] = image

    # --- writing ---

    @asynccontextmanager
    async def adding(self, digest: str) -> AsyncGenerator[NewLayer, None]:
        """Opens a new layer to be filled with ``write``, and adds it to the cache when the ``with`` block ends.

        Raises InvalidArgument at the end if the content does not match ``digest``, and FailedPrecondition for a
        disk error.
        """
        layer = NewLayer(self._folder / new_id())
        unused: Path | None = layer.path
        self._new.append(layer)
        try:
            await uninterrupted(asyncio.to_thread(layer.create))
            yield layer
            found = f"sha256:{layer.digest.hexdigest()}"
            if found != digest:
                raise InvalidArgument(f"a layer has the digest {found} instead of {digest}")
            if digest not in self._layers:  # Another transfer may have added the layer meanwhile.
                self._layers[digest], unused = _Layer(layer.path, layer.size, self._clock.monotonic()), None
        except OSError as exc:
            raise _no_room(exc) from exc
        finally:
            self._new.remove(layer)
            if unused is not None:
                await _delete(unused)

    async def write(self, layer: NewLayer, data: bytes, needed: Collection[str]) -> None:
        """Appends data to a new layer, first evicting the least recently used layers if space is short.

        The ``needed`` layers are not evicted. Raises FailedPrecondition if there is still no room.
        """
        await self._make_room(len(data), needed)
        try:
            await asyncio.to_thread(layer.put, data)
        except OSError as exc:
            raise _no_room(exc) from exc

    async def _make_room(self, size: int, needed: Collection[str]) -> None:
        limits = self._limits
        while True:
            disk = shutil.disk_usage(self._folder)
            free = disk.free - max(limits.free_bytes, int(disk.total * limits.free_share))
            used = sum(layer.size for layer in self._layers.values()) + sum(layer.size for layer in self._new)
            if size <= min(free, limits.most_bytes - used):
                return
            others = [digest for digest in self._layers if digest not in needed]
            if not others:
                raise FailedPrecondition("this manager's disk has no room for the image")
            await self._remove(min(others, key=lambda digest: self._layers[digest].used_s))

    # --- reading ---

    async def read(self, key: str, digest: str, offset: int) -> AsyncGenerator[bytes, None]:
        """Yields the bytes of the layer ``digest`` in pieces, from ``offset`` on. ``key`` is the content hash of
        the image that has the layer.

        Reading continues even if the layer is evicted meanwhile. Raises NotFound if the image or the layer is not
        cached, and Unavailable for a disk error.
        """
        image = self.image(key)
        if image is None or digest not in image.layers:
            raise NotFound("this manager does not have the layer any more")
        try:
            with self._layers[digest].path.open("rb") as file:
                file.seek(offset)
                while piece := await asyncio.to_thread(file.read, PIECE_BYTES):
                    yield piece
                    self._touch(digest)
        except OSError as exc:
            raise Unavailable(f"this manager cannot read the layer: {exc.strerror}") from exc

    @asynccontextmanager
    async def linked(self, names: Mapping[str, str], files: Mapping[str, bytes]) -> AsyncGenerator[Path, None]:
        """Provides a temporary directory with hard links to cached layers, which stay even if the cache evicts the
        layers.

        ``names`` maps each layer's digest to its file name. ``files`` has the content of further files, by name.
        """
        directory = self._folder / f"linked-{new_id()}"
        if self.lacking(names):
            raise NotFound("this manager does not have the layer any more")
        targets = {name: self._layers[digest].path for digest, name in names.items()}

        def fill() -> None:
            directory.mkdir(mode=0o700, parents=True)
            for name, target in targets.items():
                (directory / name).hardlink_to(target)
            for name, content in files.items():
                (directory / name).write_bytes(content)

        try:
            await uninterrupted(asyncio.to_thread(fill))
            yield directory
        except OSError as exc:
            raise _no_room(exc) from exc
        finally:
            await asyncio.to_thread(shutil.rmtree, directory, ignore_errors=True)

    def _touch(self, digest: str) -> None:
        if (layer := self._layers.get(digest)) is not None:
            layer.used_s = self._clock.monotonic()

    # --- removing ---

    async def run(self) -> None:
        """Periodically removes the layers that were not used for a while, until it is cancelled."""
        while True:
            await self.tidy()
            await self._clock.sleep(self._limits.unused_s / 10)

    async def tidy(self) -> None:
        """Removes the layers that were not used for ``unused_s``, and the images that need them."""
        until_s = self._clock.monotonic() - self._limits.unused_s
        await self._remove(*(digest for digest, layer in self._layers.items() if layer.used_s <= until_s))

    async def _remove(self, *digests: str) -> None:
        paths = [self._layers.pop(digest).path for digest in digests]
        self._images = {key: image for key, image in self._images.items() if not self.lacking(image.layers)}
        for path in paths:
            await _delete(path)


async def _delete(path: Path) -> None:
    with suppress(OSError):
        await asyncio.to_thread(path.unlink)


def _no_room(exc: OSError) -> FailedPrecondition:
    return FailedPrecondition(f"this manager cannot keep the image: {exc.strerror or exc}")
