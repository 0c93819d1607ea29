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
from pyswarm.agent.engine.errors import IncompleteImage
from pyswarm.agent.images.owned import OwnedImages
from pyswarm.agent.images.received import ReceivedImages
from pyswarm.common.docker.image import source_tags_in
from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import make_directory_durably, read_struct, rename_durably, write_durably
from pyswarm.common.volumes.floor import default_floor_bytes, kept_free_by_trash_bytes

log = get_logger("images")

#: For how long a host offers no room after it has failed to save an image, so that another host is chosen.
FAILED_FOR_S = 900.0
_PIECE_BYTES = 1024 * 1024


def kept_free_bytes(disk_bytes: int) -> int:
    """Returns what saved images leave free of a disk: enough that they push nothing out of the trash."""
    return kept_free_by_trash_bytes(disk_bytes, default_floor_bytes(disk_bytes))


class _SavedImage(msgspec.Struct, frozen=True):
    """The description of a saved image: how the engine last showed it, and its configuration file."""

    image: LocalImage
    configuration: bytes
    #: The name under which pyswarm has added the image to this host; empty for a user's own image.
    owned_as: str = ""
    #: The names that the image has lost, and that no other image has taken. A prune untags even images in use.
    lost_names: tuple[str, ...] = ()
    #: The engine's time of the last tag that was only given back to the image.
    retagged_s: float | None = None

    @property
    def names(self) -> list[str]:
        """The present and the lost names by which a service may refer to the image."""
        return sorted({*self.image.names, *self.lost_names}.difference(source_tags_in(self.image.names)))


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
        self._writing = asyncio.Lock()
        self._saved: dict[str, _SavedImage] = {}
        for path in strict_path.children(folder, "*.image"):
            # An image whose description is unreadable is saved again.
            with suppress(FailedPrecondition, OSError):
                if saved := read_struct(path, _SavedImage, ""):
                    self._saved[saved.image.content.key] = saved

    @property
    def images(self) -> dict[str, LocalImage]:
        """The saved images by their keys, whether or not the engine has them."""
        return {key: saved.image for key, saved in self._saved.items()}

    def names_of(self, key: str) -> list[str]:
        """Returns the names that a saved image has or had. Another image may have taken them lately."""
        return self._saved[key].names if key in self._saved else []

    def tagged_s(self, image: LocalImage) -> float:
        """Returns when an image of the engine was last tagged. A tag that it only got back after a prune does not
        count, because an old build would then pass for the newest.
        """
        saved = self._saved.get(image.content.key)
        return saved.image.tagged_s if saved is not None and saved.retagged_s == image.tagged_s else image.tagged_s

    def room_bytes(self) -> int:
        """Returns how many bytes further images may take."""
        if self._clock.monotonic() < self._failed_until_s:
            return 0
        usage = shutil.disk_usage(strict_path.nearest_existing(self._folder))
        return max(usage.free - kept_free_bytes(usage.total), 0)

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

    async def restore_name(self, name: str) -> None:
        """Gives the engine back the saved image that had this name, unless some image has the name."""
        key = next((key for key, saved in self._saved.items() if name in saved.names), "")
        if key and await self._store.find(name) is None:
            image = await self.restore(key)
            if image is not None and name not in image.names:
                await self._store.tag(image.id, name)
                await self._note_retagging(name, key)

    async def _note_retagging(self, name: str, key: str) -> None:
        """Records that the present tags of a saved image were only given back to it."""
        image = await self._store.find(name, key)
        if image is not None and key in self._saved:
            saved = self._saved[key] = replace(self._saved[key], retagged_s=image.tagged_s)
            with suppress(OSError):  # A full disk must not keep a task from its image.
                await self._write_description(saved)

    async def _write_description(self, saved: _SavedImage) -> None:
        path = self._image_path(saved.image.content.key)
        async with self._writing:
            await asyncio.to_thread(write_durably, path, msgspec.msgpack.encode(saved))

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
        """Saves an image. After a failure the host offers no room for a while, unless its engine was away
        or the fault is that image's alone.
        """
        try:
            await self._save(image)
        except (PyswarmError, OSError) as exc:
            log.warning("cannot save an image", image=_name_of(image), reason=str(exc))
            if not isinstance(exc, EngineUnavailable | IncompleteImage):
                self._failed_until_s = self._clock.monotonic() + FAILED_FOR_S

    async def _save(self, image: LocalImage) -> None:
        """Writes the layers of an image that are not saved yet, and its description if that has changed."""
        key, before = image.content.key, self._saved.get(image.content.key)
        configuration = before.configuration if before is not None else b""
        lacking = {digest for digest in image.content.layers if not strict_path.exists(self._layer_path(digest))}
        if lacking or not configuration:
            await asyncio.to_thread(make_directory_durably, self._folder)
            async with aclosing(self._store.parts(image, frozenset(lacking), self._folder)) as parts:
                async for part in parts:
                    if isinstance(part, bytes):
                        configuration = part
                    else:
                        await asyncio.to_thread(self._write_layer, part)
                        lacking.discard(part.digest)
        if lacking or not configuration:
            raise EngineError("the engine has exported only a part of the image")
        former_names = [name for name in self.names_of(key) if name not in image.names]
        saved = _SavedImage(
            replace(image, tagged_s=self.tagged_s(image)),
            configuration,
            self._owned.names.get(image.id, ""),
            tuple([name for name in former_names if await self._store.find(name) is None]),
            self._saved[key].retagged_s if key in self._saved else None,
        )
        if saved != before:
            await self._write_description(saved)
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
        await self._note_retagging(loaded.id, content.key)
        log.info("loaded a saved image that the engine had lost", image=name or loaded.id)
        return replace(loaded, content=content, names=tuple(names), tagged_s=saved.image.tagged_s)

    async def _read_layer(self, layer: ImageLayer) -> AsyncGenerator[bytes, None]:
        with self._layer_path(layer.digest).open("rb") as file:
            while piece := await asyncio.to_thread(file.read, _PIECE_BYTES):
                yield piece

    def _delete_unused(self) -> None:
        """Deletes the files that belong to no saved image, the descriptions first."""
        used = set(map(self._image_path, self._saved))
        used.update(self._layer_path(digest) for image in self.images.values() for digest in image.content.layers)
        for path in sorted(set(strict_path.children(self._folder)) - used, key=lambda path: path.suffix):
            path.unlink()

    def _image_path(self, key: str) -> Path:
        return self._folder / f"{key.rpartition(':')[2]}.image"

    def _layer_path(self, digest: str) -> Path:
        return self._folder / f"{digest.rpartition(':')[2]}.layer"


def _name_of(image: LocalImage) -> str:
    return image.names[0] if image.names else image.id
