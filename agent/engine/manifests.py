"""Reads and writes the manifests of images in containerd's image store, to complete an image that lacks layers.

A pull into that store skips the download of a layer that another image has unpacked already, even if that image
has the layer in another form, such as uncompressed after a copy from the swarm (moby issue 49784). The pulled
image runs, and so does what the classic builder builds on it. But the engine exports only their manifests.

The skipped layers are always the first layers. So a manifest that takes these layers from the other image, and
everything else from the incomplete image, describes a complete image with the same content.
"""

import hashlib
import tarfile
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from typing import IO, NamedTuple, Self

import msgspec

from pyswarm.agent.engine.archives import MAX_CONFIGURATION_BYTES, reference_to

_MEDIA_TYPE = "application/vnd.oci.image.manifest.v1+json"


class BlobDescriptor(msgspec.Struct, frozen=True, rename="camel"):
    """A manifest's reference to a configuration or a layer."""

    media_type: str
    digest: str
    size: int


class ImageManifest(msgspec.Struct, frozen=True):
    """The configuration and the layers of an image for one platform."""

    config: BlobDescriptor
    layers: tuple[BlobDescriptor, ...]

    def on_layers_of(self, other: Self, count: int) -> "ImageManifest":
        """Returns this manifest with the first ``count`` layers of ``other`` in place of its own."""
        return ImageManifest(self.config, other.layers[:count] + self.layers[count:])

    @property
    def image_id(self) -> str:
        """The ID that the image gets when the engine loads ``archive``."""
        return f"sha256:{hashlib.sha256(self._text()).hexdigest()}"

    def archive(self) -> AsyncIterator[bytes]:
        """Returns a tar archive with only this manifest, which loads as an image without a name."""
        text = self._text()
        return reference_to({"mediaType": _MEDIA_TYPE, "digest": self.image_id, "size": len(text)}, text)

    def _text(self) -> bytes:
        fields = {"schemaVersion": 2, "mediaType": _MEDIA_TYPE, "config": self.config, "layers": self.layers}
        return msgspec.json.encode(fields)


class ExportedManifest(NamedTuple):
    """The manifest in an exported image, and whether the archive also has all that the manifest refers to."""

    manifest: ImageManifest
    is_complete: bool


class _ArchivedImage(msgspec.Struct, rename="pascal"):
    """An entry of an archive's ``manifest.json``, with the path of the configuration for the engine's platform."""

    config: str


def manifests_in(archive: IO[bytes]) -> Iterator[ExportedManifest]:
    """Reads an archive from ``docker save``, and yields the manifest for the engine's platform. The archives of
    old engines have none. Blocks.
    """
    paths, configurations, manifests = set[str](), set[str](), list[ImageManifest]()
    with tarfile.open(fileobj=archive, mode="r|") as files:
        for member in files:
            paths.add(member.name)
            file = files.extractfile(member) if member.isreg() else None
            if file is None or member.size > MAX_CONFIGURATION_BYTES:
                continue
            # Most files are layers or configurations.
            with suppress(ValueError):
                if member.name == "manifest.json":
                    configurations = {
                        i.config for i in msgspec.json.decode(file.read(), type=list[_ArchivedImage])
                    }
                else:
                    manifests.append(msgspec.json.decode(file.read(), type=ImageManifest))
    for manifest in manifests:
        if _path_of(manifest.config) in configurations:
            yield ExportedManifest(manifest, paths.issuperset(map(_path_of, (manifest.config, *manifest.layers))))


def _path_of(blob: BlobDescriptor) -> str:
    return f"blobs/{blob.digest.replace(':', '/')}"
