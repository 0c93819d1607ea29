"""Keeps copies of images outside the engine, where no prune finds them, and loads them again after a prune.

The leader says which images this host saves (``manager/tasks/images/saving.py``). Each has a file ``KEY.image``
that describes it, and a file ``DIGEST.layer`` for each layer, which images share. The description is written last.
"""

import asyncio
import os
import shutil
from collections.abc import AsyncGenerator, Container, Iterable
from contextlib import aclosing, suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from pyswarm.agent.engine import EngineError, EngineUnavailable, ImageStore, LocalImage
from pyswarm.agent.engine.archives import ImageLayer, SavedLayer, loadable
from pyswarm.agent.images.owned import OwnedImages
from pyswarm.agent.images.received import ReceivedImages
from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.durable import make_directory_durably, read_struct, rename_durably, write_durably

log = get_logger("images")

#: What saved images leave free of their disk, which also has the swarm's state: a share, but at least some bytes.
FREE_SHARE, FREE_BYTES = 0.25, 2**30
#: For how long a host offers no room after it has failed to save an image, so that another host is chosen.
FAILED_FOR_S = 900.0
_PIECE_BYTES = 1024 * 1024


class _SavedImage(msgspec.Struct, frozen=True):
    """The description of a saved image: how the engine last showed it, and its configuration file."""

    image: LocalImage
    configuration: bytes
    #: The name under which pyswarm has added the image to this host; empty for a user's own image.
    owned_as: str = ""


class SavedImages:
    """The images that this host has saved in ``folder``, each known by the digest of its content (its key)."""

    def __init__(
        self, store: ImageStore, owned: OwnedImages, received: ReceivedImages, clock: Clock, folder: Path
    ) -> None:
        self._store = store
        self._owned = owned
        self._received = received
        self._clock = clock
        self._folder = folder
        self._failed_until_s = 0.0
        self._keeping = asyncio.Lock()
        self._loading = asyncio.Lock()
        self._saved: dict[str, _SavedImage] = {}
        for path in folder.glob("*.image"):
            # An image whose description is unreadable is saved again.
            with suppress(FailedPrecondition, OSError):
                if saved := read_struct(path, _SavedImage, ""):
                    self._saved[saved.image.content.key] = saved

    @property
    def images(self) -> dict[str, LocalImage]:
        """The saved images by their keys, whether or not the engine has them."""
        return {key: saved.image for key, saved in self._saved.items()}

    def room_bytes(self) -> int:
        """Returns how many bytes further images may take."""
        if self._clock.monotonic() < self._failed_until_s:
            return 0
        usage = shutil.disk_usage(next(path for path in (self._folder, *self._folder.parents) if path.exists()))
        return max(usage.free - max(int(usage.total * FREE_SHARE), FREE_BYTES), 0)

    async def keep(self, keys: Iterable[str]) -> None:
        """Saves the images with these keys, loads those that the engine has lost, and deletes all other saved
        images. Failures are only logged, and nothing is done while an earlier call works, because the leader
        repeats its order.
        """
        if self._keeping.locked():
            return
        async with self._keeping:
            wanted = set(keys)
            for key in wanted:
                with suppress(EngineError):  # The outage of an engine is logged elsewhere.
                    if image := await self.restore(key):
                        await self._try_to_save(image)
            async with self._loading:
                self._saved = {key: saved for key, saved in self._saved.items() if key in wanted}
                try:
                    await asyncio.to_thread(self._delete_unused)
                except OSError as exc:
                    log.warning("cannot delete a saved image", reason=str(exc))

    async def restore(self, key: str) -> LocalImage | None:
        """Returns the engine's image with this key. If the engine lacks the image, it is loaded from its saved
        copy, with those of its tags that no other image has taken. Returns None if there is no usable copy.
        """
        async with self._loading:
            saved = self._saved.get(key)
            image = await self._store.find(saved.image.id if saved else "", key)
            if image is None and saved is not None:
                try:
                    return await self._load(saved)
                except (PyswarmError, OSError) as exc:
                    log.warning("cannot load a saved image", image=_name_of(saved.image), reason=str(exc))
                    if isinstance(exc, FileNotFoundError):
                        del self._saved[key]
            return image

    async def parts(self, key: str, wanted: Container[str]) -> AsyncGenerator[SavedLayer | bytes, None]:
        """Yields a saved image's configuration file, and the layers whose digests are in ``wanted``."""
        saved = self._saved.get(key)
        if saved is None:
            raise EngineError("the saved image was deleted")
        yield saved.configuration
        for digest in dict.fromkeys(saved.image.content.layers):
            if digest in wanted:
                try:
                    file = self._layer_path(digest).open("rb")
                except OSError as exc:
                    raise EngineError(f"a saved layer of the image cannot be read: {exc.strerror}") from exc
                with file:
                    yield SavedLayer(digest, os.fstat(file.fileno()).st_size, file)

    async def _try_to_save(self, image: LocalImage) -> None:
        """Saves an image. After a failure the host offers no room for a while, unless its engine was away."""
        try:
            await self._save(image)
        except (PyswarmError, OSError) as exc:
            log.warning("cannot save an image", image=_name_of(image), reason=str(exc))
            if not isinstance(exc, EngineUnavailable):
                self._failed_until_s = self._clock.monotonic() + FAILED_FOR_S

    async def _save(self, image: LocalImage) -> None:
        """Writes the layers of an image that are not saved yet, and its description if that has changed."""
        key, before = image.content.key, self._saved.get(image.content.key)
        configuration = before.configuration if before is not None else b""
        lacking = {digest for digest in image.content.layers if not self._layer_path(digest).exists()}
        if lacking or not configuration:
            make_directory_durably(self._folder)
            async with aclosing(self._store.parts(image, frozenset(lacking), self._folder)) as parts:
                async for part in parts:
                    if isinstance(part, bytes):
                        configuration = part
                    else:
                        await asyncio.to_thread(self._write_layer, part)
                        lacking.discard(part.digest)
        if lacking or not configuration:
            raise EngineError("the engine has exported only a part of the image")
        saved = _SavedImage(image, configuration, self._owned.names.get(image.id, ""))
        if saved != before:
            await asyncio.to_thread(write_durably, self._image_path(key), msgspec.msgpack.encode(saved))
            self._saved[key] = saved

    def _write_layer(self, layer: SavedLayer) -> None:
        # The leader has judged the room by the size that the engine shows, which may be that of compressed layers.
        if layer.size > self.room_bytes():
            raise FailedPrecondition("the disk has too little free space")
        partial = self._folder / "partial"
        with partial.open("wb") as file:
            shutil.copyfileobj(layer.file, file, _PIECE_BYTES)
            file.flush()
            os.fsync(file.fileno())
        rename_durably(partial, self._layer_path(layer.digest))

    async def _load(self, saved: _SavedImage) -> LocalImage:
        content = saved.image.content
        layers = [ImageLayer(digest, self._layer_path(digest).stat().st_size) for digest in content.layers]
        names = [name for name in saved.image.names if await self._store.find(name) is None]
        name = names[0] if names else ""
        loaded = await self._store.load(loadable(name, saved.configuration, layers, 0, self._read_layer), name)
        for further_name in names[1:]:
            await self._store.tag(loaded.id, further_name)
        if saved.owned_as:
            self._owned.add(loaded.id, saved.owned_as)
        if loaded.content.key != content.key:
            self._store.assume(loaded.id, content)
            self._received.put_content(loaded.id, content)
        log.info("loaded a saved image that the engine had lost", image=name or loaded.id)
        return replace(loaded, content=content, names=tuple(names))

    async def _read_layer(self, layer: ImageLayer) -> AsyncGenerator[bytes, None]:
        with self._layer_path(layer.digest).open("rb") as file:
            while piece := await asyncio.to_thread(file.read, _PIECE_BYTES):
                yield piece

    def _delete_unused(self) -> None:
        """Deletes the files that belong to no saved image, the descriptions first."""
        used = set(map(self._image_path, self._saved))
        used.update(self._layer_path(digest) for image in self.images.values() for digest in image.content.layers)
        for path in sorted(set(self._folder.glob("*")) - used, key=lambda path: path.suffix):
            path.unlink()

    def _image_path(self, key: str) -> Path:
        return self._folder / f"{key.rpartition(':')[2]}.image"

    def _layer_path(self, digest: str) -> Path:
        return self._folder / f"{digest.rpartition(':')[2]}.layer"


def _name_of(image: LocalImage) -> str:
    return image.names[0] if image.names else image.id
