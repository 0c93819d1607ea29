"""Compares images by content, regardless of the IDs that their engines give them. Pure.

An image's id does not tell that: importing the same files on two hosts gives two ids, and engines with
containerd's image store have others again. What counts are the layers, by the digests of their uncompressed
archives, and the configuration.
"""

import hashlib
import json
from collections.abc import Mapping
from datetime import datetime
from typing import Any, TypeVar

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA

T = TypeVar("T")

#: These parts of a configuration are of the container that the image was made from, or only shown by some engines.
_NOT_OF_THE_IMAGE = frozenset(
    {
        *("Hostname", "Domainname", "Image", "MacAddress", "NetworkDisabled", "ArgsEscaped"),
        *("AttachStdin", "AttachStdout", "AttachStderr", "Tty", "OpenStdin", "StdinOnce"),
    }
)
_DIGEST_CHARS = len("sha256:") + 64


class ImageContent(msgspec.Struct, frozen=True):
    """The content of an image. ``text`` says all of it in one way, and ``key`` is the digest of that: two images
    with the same key are interchangeable."""

    text: bytes
    key: str
    layers: tuple[str, ...]


def content_shown(shown: Mapping[str, Any]) -> ImageContent:
    """The content of an image as an engine's ``inspect`` shows it. Raises ValueError for anything else."""
    return _content(shown, "Architecture", "Os", "Config", "RootFS", "Layers")


def content_configured(configuration: bytes) -> ImageContent:
    """The content of an image with this configuration file. Raises ValueError for anything else."""
    return _content(_read(configuration, Any), "architecture", "os", "config", "rootfs", "diff_ids")


def content_described(text: bytes) -> ImageContent:
    """The content with this ``text``. Raises ValueError for anything else."""
    *_, layers = _read(text, tuple[str, str, dict[str, Any], tuple[str, ...]])
    return _of_text(text, layers)


def declared_volumes(content: ImageContent) -> list[str]:
    """The paths that the image declares with VOLUME."""
    _, _, config, _ = json.loads(content.text)
    return list(config.get("Volumes") or ())


def architecture_of(content: ImageContent) -> str:
    """The CPU architecture that the image is made for; empty if it names none."""
    return str(json.loads(content.text)[0])


class _Step(msgspec.Struct, omit_defaults=True):
    """How a layer was made."""

    created: datetime | None = None
    created_by: str | None = None
    author: str | None = None
    comment: str | None = None
    empty_layer: bool | None = None


class _Configuration(msgspec.Struct, omit_defaults=True):
    """A configuration file. Engines read null as they read an absent value."""

    architecture: str | None = None
    os: str | None = None
    variant: str | None = None
    created: datetime | None = None
    author: str | None = None
    config: dict[str, Any] | None = None
    rootfs: dict[str, Any] | None = None
    history: list[_Step] | None = None


def configuration_for(content: ImageContent, given: bytes) -> bytes:
    """A configuration file for an image with this ``content``. Only what does not matter to containers is taken
    from the file that somebody has ``given``: engines would also find other settings there, under keys that are
    written in capitals or twice. Raises ValueError for what is no such file."""
    made = _read(given, _Configuration)
    made.architecture, made.os, made.config, layers = json.loads(content.text)
    made.rootfs = {"type": "layers", "diff_ids": layers}
    return msgspec.json.encode(made)


def _read(text: bytes, of: type[T]) -> T:
    try:
        return msgspec.json.decode(text, type=of)
    except UNREADABLE_DATA as exc:
        raise ValueError(f"it cannot be read: {exc}") from exc


def _content(image: Any, architecture: str, system: str, config: str, root: str, layers: str) -> ImageContent:
    try:
        digests = tuple(image[root][layers] or ())
        settings = {k: v for k, v in (image.get(config) or {}).items() if v and k not in _NOT_OF_THE_IMAGE}
        platform = (str(image.get(architecture) or ""), str(image.get(system) or "linux"))
    except (AttributeError, KeyError, TypeError) as exc:
        raise ValueError("this is no image") from exc
    text = json.dumps([*platform, settings, digests], sort_keys=True, separators=(",", ":"))
    return _of_text(text.encode(), digests)


def _of_text(text: bytes, layers: tuple[Any, ...]) -> ImageContent:
    if not layers or not all(map(is_digest, layers)):
        raise ValueError("the image has no layers")
    return ImageContent(text, hashlib.sha256(text).hexdigest(), layers)


def is_digest(text: object) -> bool:
    """Whether this is the digest of a layer. As files are named after them, nothing else may pass."""
    return (
        isinstance(text, str)
        and len(text) == _DIGEST_CHARS
        and text.startswith("sha256:")
        and not set(text[len("sha256:") :]) - set("0123456789abcdef")
    )


def is_key(text: str) -> bool:
    """Whether this can be the key of an image's content."""
    return is_digest(f"sha256:{text}")
