"""Images in memory, which come and go as archives like a real engine's."""

import hashlib
import io
import json
import os
import tarfile
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Container, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any

from pyswarm.agent.engine import EngineError, LocalImage
from pyswarm.agent.engine.archives import SavedLayer, parts_of
from pyswarm.agent.engine.imagestore import DiskSpace
from pyswarm.common.docker.architecture import architecture
from pyswarm.common.docker.image_content import ImageContent, architecture_of, content_from_configuration
from pyswarm.common.types import ImageFilter, ImageInfo, ImagesPruned


def digest_of(layer: bytes) -> str:
    return f"sha256:{hashlib.sha256(layer).hexdigest()}"


def a_configuration(
    *layers: bytes, created: str = "2026-01-01T00:00:00Z", made_for: str = "", **config: Any
) -> bytes:
    """Returns the configuration file of an image with these layers, by default for this machine's architecture."""
    made_for = made_for or architecture(os.uname().machine)
    image = {"architecture": made_for, "os": "linux", "created": created, "config": config}
    return json.dumps({**image, "rootfs": {"type": "layers", "diff_ids": list(map(digest_of, layers))}}).encode()


def saved(configuration: bytes, layers: Sequence[bytes]) -> bytes:
    """Returns an image's tar archive as engines before release 25 save it, without layer digests in its paths or
    manifest.
    """
    made = io.BytesIO()
    with tarfile.open(fileobj=made, mode="w") as archive:

        def add(path: str, content: bytes) -> None:
            member = tarfile.TarInfo(path)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))

        for number, layer in enumerate(layers):
            add(f"{number}/VERSION", b"1.0")
            add(f"{number}/json", b'{"id": "x"}')
            add(f"{number}/layer.tar", layer)
        add("config.json", configuration)
        add("manifest.json", b'[{"Config": "config.json"}]')
    return made.getvalue()


class FakeImageStore:
    """The images of one engine, by name. Those without a name are under their id."""

    def __init__(self) -> None:
        self.images: dict[str, tuple[bytes, list[bytes]]] = {}
        self.failure: EngineError | None = None
        #: The layers that came in archives, by digest.
        self.loaded: list[str] = []
        self.incomplete: set[str] = set()
        #: Settings that this engine does not show.
        self.unknown: set[str] = set()
        self.on_added: Callable[[str, str], None] = lambda _image_id, _name: None
        self.disk: DiskSpace | None = None
        #: For how many hours each byte of build cache has been unused.
        self.build_cache: list[int] = []
        self._assumed: dict[str, ImageContent] = {}
        self._tagged_s: dict[str, float] = {}

    def add(self, name: str, *layers: bytes, **config: Any) -> str:
        """Adds an image; returns the key of its content."""
        self.images[name] = a_configuration(*layers, **config), list(layers)
        return content_from_configuration(self.images[name][0]).key

    def rebuild(self, name: str, *layers: bytes) -> str:
        """Adds an image, and leaves the one that had the name dangling; returns the key of the new content."""
        self.put(name, a_configuration(*layers), list(layers))
        return self.key(name)

    def put(self, name: str, configuration: bytes, layers: list[bytes]) -> None:
        if name in self.images:
            self.images[digest_of(self.images[name][0])] = self.images[name]
        self.images.pop(digest_of(configuration), None)
        self.images[name or digest_of(configuration)] = configuration, layers
        self._tagged_s[name] = time.time()

    def _content(self, configuration: bytes) -> ImageContent:
        shown = json.loads(configuration)
        shown["config"] = {name: value for name, value in shown["config"].items() if name not in self.unknown}
        return self._assumed.get(digest_of(configuration)) or content_from_configuration(
            json.dumps(shown).encode()
        )

    def key(self, name: str) -> str:
        """Returns the key of the named image's content, or an empty string if there is no such image."""
        return self._content(self.images[name][0]).key if name in self.images else ""

    # --- the protocol ---

    async def find(self, name: str, key: str = "") -> LocalImage | None:
        if key and self.key(name) != key:
            name = next((other for other in self.images if self.key(other) == key), "")
        if name not in self.images:
            return None
        configuration, layers = self.images[name]
        image_id = digest_of(configuration)
        names = () if name == image_id else (name,)
        content, size = self._content(configuration), sum(map(len, layers))
        created_s = datetime.fromisoformat(json.loads(configuration)["created"]).timestamp()
        return LocalImage(image_id, content, size, names, created_s, self._tagged_s.get(name, 0.0))

    async def is_incomplete(self, name: str) -> bool:
        return name in self.incomplete

    async def retain(self, image: LocalImage) -> None:
        """Does nothing, as ``rebuild`` deletes no image."""

    async def tag(self, image_id: str, name: str) -> None:
        self.images[name] = next(image for image in self.images.values() if digest_of(image[0]) == image_id)

    def assume(self, image_id: str, content: ImageContent) -> None:
        self._assumed[image_id] = content

    async def parts(
        self, image: LocalImage, wanted: Container[str], folder: Path
    ) -> AsyncGenerator[SavedLayer | bytes, None]:
        """Yields the parts of the image's saved archive. If ``failure`` is set, raises it after the first part."""
        archive = saved(*self.images[image.names[0] if image.names else image.id])
        for part in parts_of(io.BytesIO(archive), image.content.layers, wanted, folder):
            yield part
            if self.failure is not None:
                raise self.failure

    async def all(self, wanted: ImageFilter) -> Sequence[ImageInfo]:
        """Returns all images, whatever the filters."""
        found = [image for name in self.images if (image := await self.find(name)) is not None]
        return [
            ImageInfo(
                id=image.id, key=image.content.key, names=image.names, architecture=architecture_of(image.content)
            )
            for image in found
        ]

    async def every(self) -> Sequence[ImageInfo]:
        return await self.all(ImageFilter())

    async def prune(self, wanted: ImageFilter, needed: Collection[str] = ()) -> ImagesPruned:
        """Removes all images but those to keep."""
        spared = {*wanted.keep, *needed}
        gone = [name for name, (file, _) in self.images.items() if spared.isdisjoint({name, digest_of(file)})]
        for name in gone:
            del self.images[name]
        return ImagesPruned(removed=tuple(f"untagged: {name}" for name in gone), reclaimed_bytes=len(gone))

    async def remove_unused(self, image_ids: Sequence[str], spared: Container[str]) -> Sequence[str]:
        self.images = {name: image for name, image in self.images.items() if digest_of(image[0]) not in image_ids}
        return image_ids

    async def disks(self) -> Sequence[DiskSpace]:
        if self.disk is None:
            return []
        return [DiskSpace(self.disk.free_bytes - len(self.build_cache), self.disk.total_bytes)]

    async def prune_build_cache(self, unused_for_h: int) -> int:
        before, self.build_cache = self.build_cache, [age_h for age_h in self.build_cache if age_h < unused_for_h]
        return len(before) - len(self.build_cache)

    async def present(self, layers: Sequence[str]) -> int:
        """Returns how many of the leading ``layers`` this store already has in any image."""
        own = {digest_of(layer) for _, present in self.images.values() for layer in present}
        return next((at for at, layer in enumerate(layers) if layer not in own), len(layers))

    async def load(self, archive: AsyncIterator[bytes], name: str) -> LocalImage:
        """Adds the image of an archive, if all of it arrives."""
        data = b"".join([piece async for piece in archive])
        if self.failure is not None:
            raise self.failure
        with tarfile.open(fileobj=io.BytesIO(data)) as files:
            found = {member.name: files.extractfile(member).read() for member in files}  # type: ignore[union-attr]
        (manifest,) = json.loads(found["manifest.json"])
        own = {digest_of(layer): layer for _, present in self.images.values() for layer in present}
        came = {digest_of(layer): layer for path, layer in found.items() if path.endswith("layer.tar")}
        configuration = found[manifest["Config"]]
        layers = [(own | came)[digest] for digest in content_from_configuration(configuration).layers]
        self.loaded += came
        assert manifest["RepoTags"] == ([name] if name else None)
        self.put(name, configuration, layers)
        loaded = await self.find(name or digest_of(configuration))
        assert loaded is not None
        return loaded
