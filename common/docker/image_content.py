"""Compares images by content, regardless of the IDs that their engines give them. Pure.

The same content can have different IDs: importing the same files on two hosts gives two IDs, and engines with
containerd's image store have yet other IDs. What counts are the platform, the layers, by the digests of their
uncompressed archives, and the configuration.
"""

import hashlib
import json
from collections.abc import Mapping
from datetime import datetime
from typing import Any, TypeVar

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA

T = TypeVar("T")

#: The parts of a configuration that are ignored. They describe the container that the image was made from, or only
#: some engines show them.
_NOT_OF_THE_IMAGE = frozenset(
    {
        *("Hostname", "Domainname", "Image", "MacAddress", "NetworkDisabled", "ArgsEscaped"),
        *("AttachStdin", "AttachStdout", "AttachStderr", "Tty", "OpenStdin", "StdinOnce"),
    }
)
_DIGEST_CHARS = len("sha256:") + 64


class ImageContent(msgspec.Struct, frozen=True):
    """Identifies the content of a container image, which is its platform, configuration and layers, independently
    of the ID that a Docker Engine gives to the image. ``key`` is a SHA-256 of that content, and two images with
    the same ``key`` count as the same image.
    """

    #: The canonical JSON of the image's platform, configuration and layers.
    text: bytes
    #: The SHA-256 of ``text``.
    key: str
    layers: tuple[str, ...]


def content_from_inspect(shown: Mapping[str, Any]) -> ImageContent:
    """Returns an image's platform, configuration and layer digests, with a hash of them, from the output of
    ``docker image inspect``. Raises ValueError if that does not describe an image with layers.
    """
    return _content(shown, "Architecture", "Os", "Config", "RootFS", "Layers")


def content_from_configuration(configuration: bytes) -> ImageContent:
    """Returns an image's platform, configuration and layer digests, with a hash of them, from its JSON
    configuration file. Raises ValueError if that does not describe an image with layers.
    """
    return _content(_read(configuration, Any), "architecture", "os", "config", "rootfs", "diff_ids")


def content_from_text(text: bytes) -> ImageContent:
    """Rebuilds an ``ImageContent`` from its field ``text``, which is the canonical JSON of an image's platform,
    configuration and layer digests. Raises ValueError for an invalid text.
    """
    *_, layers = _read(text, tuple[str, str, dict[str, Any], tuple[str, ...]])
    return _of_text(text, layers)


def declared_volumes(content: ImageContent) -> list[str]:
    """Returns the paths that the image declares with ``VOLUME``."""
    _, _, config, _ = json.loads(content.text)
    return list(config.get("Volumes") or ())


def declared_variables(content: ImageContent) -> list[str]:
    """Returns the environment variables that the image sets, each as ``NAME=VALUE``."""
    _, _, config, _ = json.loads(content.text)
    return list(config.get("Env") or ())


def architecture_of(content: ImageContent) -> str:
    """Returns the CPU architecture that the image is made for, or "" if it names none."""
    return str(json.loads(content.text)[0])


class _Step(msgspec.Struct, omit_defaults=True):
    """An entry of the history in an image's configuration file, which says how a layer was made."""

    created: datetime | None = None
    created_by: str | None = None
    author: str | None = None
    comment: str | None = None
    empty_layer: bool | None = None


class _Configuration(msgspec.Struct, omit_defaults=True):
    """The known fields of an image's configuration file. Engines treat null like an absent value."""

    architecture: str | None = None
    os: str | None = None
    variant: str | None = None
    created: datetime | None = None
    author: str | None = None
    config: dict[str, Any] | None = None
    rootfs: dict[str, Any] | None = None
    history: list[_Step] | None = None


def configuration_for(content: ImageContent, given: bytes) -> bytes:
    """Builds an image's JSON configuration file with the platform, container settings and layers in ``content``.
    Raises ValueError if ``given`` is no JSON object, or a known field in it has an invalid value.

    Only the history, the author, the time of creation and the CPU variant are taken from the untrusted
    configuration file ``given``. That file is not passed on as it is, because Docker Engine would find further
    settings in it, under keys that are written in capitals or twice.
    """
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
    """Returns the platform, configuration and layer digests of the decoded image description ``image``, with a
    hash of them. Raises ValueError if it describes no image with layers.

    The other arguments are the description's JSON keys, which differ between ``docker image inspect`` and a
    configuration file.
    """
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
    """Returns whether this is a layer's digest: ``sha256:`` and 64 hex digits. Files are named after digests, so
    nothing else may pass.
    """
    return (
        isinstance(text, str)
        and len(text) == _DIGEST_CHARS
        and text.startswith("sha256:")
        and not set(text[len("sha256:") :]) - set("0123456789abcdef")
    )


def is_key(text: str) -> bool:
    """Returns whether the text has the form of an ``ImageContent.key``, which is 64 hex digits."""
    return is_digest(f"sha256:{text}")
