"""Reads the image archives of ``docker save``, and writes archives for ``docker load``.

An engine has no call for a single layer, so layers are picked out of an archive of the whole image. A layer is
identified by the digest of its uncompressed form, which is the same for all engines: some engines save layers
compressed, and some do not name them. Reading an archive blocks, so do it in a thread.
"""

import gzip
import hashlib
import io
import json
import sys
import tarfile
import tempfile
import zlib
from collections.abc import AsyncIterator, Callable, Container, Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO, Any, NamedTuple

from pyswarm.agent.engine.errors import EngineError
from pyswarm.common.docker.image_content import content_from_configuration

#: The size above which a file in an archive is taken for a layer. Configurations have tens of kilobytes.
MAX_CONFIGURATION_BYTES = 4 * 1024 * 1024
_CHUNK_BYTES = 1024 * 1024
_GZIP, _ZSTD = b"\x1f\x8b", b"\x28\xb5\x2f\xfd"
_BLOCK_BYTES = 512


class SavedLayer(NamedTuple):
    """An uncompressed image layer in a temporary file. ``file`` is positioned at its beginning, and is deleted
    when it is closed.
    """

    digest: str
    size: int
    file: IO[bytes]


class ImageLayer(NamedTuple):
    """The digest of an image layer, and the size in bytes of its uncompressed archive."""

    digest: str
    size: int


def parts_of(
    archive: IO[bytes], layers: tuple[str, ...], wanted: Container[str], folder: Path
) -> Iterator[SavedLayer | bytes]:
    """Reads an archive from ``docker save``, and yields the image's configuration file (as bytes) and the layers
    whose digests are in ``wanted``, in any order.

    ``layers`` are the digests of all of the image's layers, by which its configuration is recognised. Each layer
    stays in a temporary file in ``folder`` until the caller asks for the next part.
    """
    with tarfile.open(fileobj=archive, mode="r|", bufsize=_CHUNK_BYTES) as files:
        for member in files:
            # Engines save a layer that an image has twice as a link to the first.
            file: Any = files.extractfile(member) if member.isreg() else None
            if file is None:
                continue
            if member.size <= MAX_CONFIGURATION_BYTES and file.peek(1)[:1] in (b"{", b"["):
                text = file.read()
                if _is_configuration(text, layers):
                    yield text
                    continue
                file = io.BufferedReader(io.BytesIO(text))
            with tempfile.TemporaryFile(dir=folder) as layer_file:
                digest, size = _decompress(file, layer_file)
                if digest in wanted:
                    layer_file.seek(0)
                    yield SavedLayer(digest, size, layer_file)


def _is_configuration(text: bytes, layers: tuple[str, ...]) -> bool:
    """Returns whether ``text`` is the configuration file of the image with these layers.

    Only the layers are compared, because an engine shows other settings than the file has: it drops the settings
    that it does not know, and corrects the case of keys.
    """
    try:
        return content_from_configuration(text).layers == layers
    except (ValueError, AttributeError):
        return False


def _decompress(file: Any, target: IO[bytes]) -> tuple[str, int]:
    """Writes a layer to ``target`` without its compression, and returns the digest and size of the written
    data.
    """
    beginning = file.peek(4)[:4]
    damaged: tuple[type[Exception], ...] = (EOFError, zlib.error, gzip.BadGzipFile)
    if beginning == _ZSTD:
        # Imported here, as few hosts ever meet such a layer.
        if sys.version_info >= (3, 14):
            from compression import zstd
        else:
            from backports import zstd
        file, damaged = zstd.ZstdFile(file), (EOFError, zstd.ZstdError)
    elif beginning.startswith(_GZIP):
        file = gzip.GzipFile(fileobj=file)
    try:
        return _copy_and_hash(file, target)
    except damaged as exc:
        raise EngineError(f"a layer of the image cannot be decompressed: {exc}") from exc


def _copy_and_hash(source: IO[bytes], target: IO[bytes]) -> tuple[str, int]:
    """Copies ``source`` to ``target``, and returns the SHA-256 digest and the size of the data."""
    digest, size = hashlib.sha256(), 0
    while chunk := source.read(_CHUNK_BYTES):
        digest.update(chunk)
        size += target.write(chunk)
    return f"sha256:{digest.hexdigest()}", size


async def loadable(
    name: str,
    configuration: bytes,
    layers: Sequence[ImageLayer],
    present: int,
    read: Callable[[ImageLayer], AsyncIterator[bytes]],
) -> AsyncIterator[bytes]:
    """Yields the chunks of a tar archive from which an engine can load an image, tagged as ``name`` unless that is
    empty.

    The first ``present`` layers are left out, because the engine has them. ``read`` yields the bytes of a layer.
    """
    paths = [f"{layer.digest.partition(':')[2]}/layer.tar" for layer in layers]
    manifest = [{"Config": "config.json", "RepoTags": [name] if name else None, "Layers": paths}]
    yield _tar_entry("manifest.json", json.dumps(manifest).encode())
    yield _tar_entry("config.json", configuration)
    written = set(paths[:present])
    for path, layer in zip(paths[present:], layers[present:], strict=True):
        if path in written:
            continue
        written.add(path)
        yield _header(path, layer.size)
        async for chunk in read(layer):
            yield chunk
        yield _padding(layer.size)
    yield bytes(2 * _BLOCK_BYTES)


async def reference_to(descriptor: Mapping[str, Any], new_manifest: bytes = b"") -> AsyncIterator[bytes]:
    """Yields a tar archive without layers or tags, which only refers to an image whose parts containerd's image
    store has already. ``new_manifest`` is the manifest that ``descriptor`` describes, if the store lacks it.
    """
    manifest = {field: descriptor[field] for field in ("mediaType", "digest", "size")}
    yield _tar_entry("oci-layout", b'{"imageLayoutVersion": "1.0.0"}')
    yield _tar_entry("index.json", json.dumps({"schemaVersion": 2, "manifests": [manifest]}).encode())
    if new_manifest:
        yield _tar_entry(f"blobs/{descriptor['digest'].replace(':', '/')}", new_manifest)
    yield bytes(2 * _BLOCK_BYTES)


def _tar_entry(path: str, content: bytes) -> bytes:
    """Returns one file as an entry of a tar archive: header, content and padding."""
    return _header(path, len(content)) + content + _padding(len(content))


def _header(path: str, size: int) -> bytes:
    member = tarfile.TarInfo(path)
    member.size = size
    return member.tobuf(tarfile.GNU_FORMAT)


def _padding(size: int) -> bytes:
    return bytes(-size % _BLOCK_BYTES)
