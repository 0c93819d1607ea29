"""Images in memory, which come and go as archives like a real engine's."""

import hashlib
import io
import json
import os
import tarfile
from collections.abc import AsyncGenerator, AsyncIterator, Container, Sequence
from pathlib import Path
from typing import Any

from pyswarm.agent.engine import EngineError, LocalImage
from pyswarm.agent.engine.archives import SavedLayer, parts_of
from pyswarm.common.architecture import architecture
from pyswarm.common.imagecontent import content_configured
from pyswarm.common.types import ImageFilter, ImageInfo, ImagesPruned


def digest_of(layer: bytes) -> str:
    return f"sha256:{hashlib.sha256(layer).hexdigest()}"


def a_configuration(*layers: bytes, created: str = "2026-01-01T00:00:00Z", **config: Any) -> bytes:
    """The configuration file of an image with these layers."""
    image = {"architecture": architecture(os.uname().machine), "os": "linux", "created": created, "config": config}
    return json.dumps({**image, "rootfs": {"type": "layers", "diff_ids": list(map(digest_of, layers))}}).encode()


def saved(configuration: bytes, layers: Sequence[bytes]) -> bytes:
    """An archive as engines before release 25 save it: nothing in it names the digests of layers."""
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
    """The images of one engine, by name."""

    def __init__(self) -> None:
        self.images: dict[str, tuple[bytes, list[bytes]]] = {}
        self.failure: EngineError | None = None
        #: The layers that came in archives, by digest.
        self.loaded: list[str] = []

    def add(self, name: str, *layers: bytes, **config: Any) -> str:
        """Adds an image; returns the key of its content."""
        self.images[name] = a_configuration(*layers, **config), list(layers)
        return content_configured(self.images[name][0]).key

    def key(self, name: str) -> str:
        """The key of an image's content; empty if there is none."""
        return content_configured(self.images[name][0]).key if name in self.images else ""

    # --- the protocol ---

    async def find(self, name: str, key: str = "") -> LocalImage | None:
        if key and self.key(name) != key:
            name = next((other for other in self.images if self.key(other) == key), "")
        if name not in self.images:
            return None
        configuration, layers = self.images[name]
        return LocalImage(name, content_configured(configuration), sum(map(len, layers)))

    async def parts(
        self, image: LocalImage, wanted: Container[str], folder: Path
    ) -> AsyncGenerator[SavedLayer | bytes, None]:
        """Raises ``failure`` after the first part."""
        archive = saved(*self.images[image.id])
        for part in parts_of(io.BytesIO(archive), image.content.layers, wanted, folder):
            yield part
            if self.failure is not None:
                raise self.failure

    async def all(self, wanted: ImageFilter) -> Sequence[ImageInfo]:
        """Returns all images, whatever the filters."""
        return [ImageInfo(id=name, key=self.key(name), names=(name,)) for name in self.images]

    async def prune(self, wanted: ImageFilter) -> ImagesPruned:
        """Removes all images but those to keep."""
        gone = [name for name in self.images if name not in wanted.keep]
        for name in gone:
            del self.images[name]
        return ImagesPruned(removed=tuple(f"untagged: {name}" for name in gone), reclaimed_bytes=len(gone))

    async def present(self, layers: Sequence[str]) -> int:
        """Counts the first layers that any image has."""
        own = {digest_of(layer) for _, present in self.images.values() for layer in present}
        return next((at for at, layer in enumerate(layers) if layer not in own), len(layers))

    async def load(self, archive: AsyncIterator[bytes]) -> None:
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
        layers = [(own | came)[digest] for digest in content_configured(configuration).layers]
        self.loaded += came
        (name,) = manifest["RepoTags"]
        self.images[name] = configuration, layers
