"""Parses and normalizes the names of images."""

import re
from collections.abc import Iterable

# The grammar of image references, as in the registry protocol's own library.
_DOMAIN_PART = r"(?:[a-zA-Z0-9]|[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9])"
_DOMAIN = rf"(?:{_DOMAIN_PART}(?:\.{_DOMAIN_PART})*|\[(?:[a-fA-F0-9:]+)\])(?::[0-9]+)?"
_PATH_PART = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
_REFERENCE = re.compile(
    rf"(?:{_DOMAIN}/)?{_PATH_PART}(?:/{_PATH_PART})*"
    r"(?::[\w][\w.-]{0,127})?"
    r"(?:@[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,})?",
    re.ASCII,
)
_MAX_REFERENCE_CHARS = 4096
#: Docker's own registry.
HUB = "docker.io"
#: Prefixes that names of images in Docker's own registry may have: ``docker.io/library/busybox``.
_HUB = re.compile(r"(?:(?:index\.)?docker\.io/)?(?:library/(?=[^/]+$))?")
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128}")
_TAGGED = re.compile(r"[@:][^/]*$")
_SOURCE_TAG = re.compile(r"(.+:[^:/]+)-source-[0-9a-f]{16}")
_FROM_SWARM_TAG = re.compile(r".+:from-swarm-[0-9a-f]{12}")
_MOVED_IN_SUFFIX = re.compile(r"-moved-in-[0-9a-f]{12}$")


def is_image_reference(text: str) -> bool:
    """Returns whether ``text`` can name an image, as ``busybox`` or
    ``registry.example:5000/team/web:1.2@sha256:...`` do.
    """
    return len(text) <= _MAX_REFERENCE_CHARS and _REFERENCE.fullmatch(text) is not None


def is_digest(text: str) -> bool:
    """Returns whether ``text`` is the digest of a manifest, such as ``sha256:...``."""
    return _DIGEST.fullmatch(text) is not None


def with_tag(image: str) -> str:
    """Normalizes an image's name as Docker's clients do: ``busybox:latest`` for ``docker.io/library/busybox``.

    It drops Docker Hub's prefixes, and adds ``:latest`` if there is neither tag nor digest. An invalid name is
    returned unchanged.
    """
    if not is_image_reference(image):
        return image
    short = _HUB.sub("", image, count=1)
    return short if _TAGGED.search(short) else f"{short}:latest"


def without_moved_in_suffix(image: str) -> str:
    """Returns the original name for a tag that ``compose up --move-in`` has made, and any other name unchanged.
    The move makes such a tag if neither a digest nor the original name is sure to mean one image on all hosts.
    """
    return _MOVED_IN_SUFFIX.sub("", image)


def name_in_store(image: str) -> str:
    """Returns the name that an image has on hosts that got it from the swarm instead of from its registry.

    An engine knows an image by a digest only if it has pulled the image. So a name with a digest gets a tag with
    the beginning of that digest: ``web:from-swarm-0123456789ab``. Other names are only normalized.
    """
    name = with_tag(image)
    _, pinned, digest = name.partition("@")
    hexadecimal = digest.rpartition(":")[2]
    return f"{_TAGGED.sub('', name)}:from-swarm-{hexadecimal[:12]}" if pinned else name


def repository_of(image: str) -> str:
    """Returns an image's normalized name without its tag and digest."""
    return _TAGGED.sub("", with_tag(image))


def built_name(tag: str) -> str:
    """Returns the image name in a tag of the form ``NAME:TAG-source-DIGEST``, such as ``shop:1`` for
    ``shop:1-source-DIGEST``, or "" for any other tag. ``pyswarm compose`` adds such a second tag to each image
    that it builds, with a digest of the build's source.
    """
    return found[1] if (found := _SOURCE_TAG.fullmatch(tag)) else ""


def source_tags_in(tags: Iterable[str]) -> tuple[str, ...]:
    """Returns those of an image's tags that have the form ``NAME:TAG-source-DIGEST``, sorted. They say from which
    source ``compose`` built the image.
    """
    return tuple(sorted(filter(built_name, tags)))


def is_swarm_tag(tag: str) -> bool:
    """Returns whether an image's tag has one of two forms that pyswarm generates: ``NAME:TAG-source-DIGEST`` or
    ``NAME:from-swarm-DIGEST``. The tags that a move-in from Docker Compose creates do not count.
    """
    return bool(built_name(tag) or _FROM_SWARM_TAG.fullmatch(tag))


def registry_of(image: str) -> str:
    """Returns the host of the registry in an image's name. Returns ``docker.io`` if the name has no host, or has
    ``index.docker.io``.
    """
    first, separator, _ = image.partition("/")
    # Paths within Docker Hub have no capital letters, so a first part with a capital letter is a host.
    named = separator and ("." in first or ":" in first or first == "localhost" or first != first.lower())
    return first if named and first != "index.docker.io" else HUB
