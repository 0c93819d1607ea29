"""Remembers which images of this host came from the swarm, that is, from another host by way of the managers.

When a task needs another build of such an image from the managers, that build takes over the name. An image that
somebody built or loaded here keeps its name in that case, and the other build is loaded without a tag.
"""

import threading
from contextlib import suppress
from pathlib import Path

import msgspec

from pyswarm.agent.engine import LocalImage
from pyswarm.common.docker.image import source_tags_in, with_tag
from pyswarm.common.docker.image_content import ImageContent, content_from_text
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.recent import remember
from pyswarm.common.runtime.threads import ThreadPool
from pyswarm.common.system.durable import read_struct, write_durably

log = get_logger("images")

_MEANING = "the images on this host count as its own"
#: How many names are remembered. An image whose name was forgotten counts as the host's own.
MAX_NAMES = 1000
#: For how many images the content is remembered.
MAX_CONTENTS = 1000

#: The lists are written in a thread, because a disk that hangs must not stop the event loop and its heartbeats.
_writer = ThreadPool(max_workers=1, thread_name_prefix="image-lists")
#: The newest content of each file that is not written yet.
_unwritten: dict[Path, dict[str, str]] = {}
_unwritten_lock = threading.Lock()


class ReceivedImages:
    """The persistent list of the images that this host has downloaded from the managers under a name: each name,
    with the digest of the image's content (platform, configuration and layers). Images that were loaded without a
    tag are not in this list.

    A second file has that content itself for the images that this host's engine shows differently from the
    sender's engine. Engines drop settings that they do not know, so the digest of such an image cannot be computed
    here. A third file says which image had the name when an image was loaded without a tag.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._contents_path = path.with_name(f"{path.name}-contents")
        self._nameless_path = path.with_name(f"{path.name}-nameless")
        self._keys: dict[str, str] | None = None

    def key(self, name: str) -> str:
        """Returns the content digest of the image that this host has downloaded from the managers under this name,
        or an empty string if none is recorded.
        """
        return self._known().get(name, "")

    def is_received(self, name: str, image: LocalImage) -> bool:
        """Returns whether ``image``, which has this name, was downloaded from the managers. An image that has
        since got the tag which ``pyswarm compose`` gives its builds counts as built here instead.
        """
        return self.key(with_tag(name)) == image.content.key and not source_tags_in(image.names)

    def put(self, name: str, key: str) -> None:
        """Records that the image with the content digest ``key`` was downloaded from the managers under ``name``.
        An empty key deletes the entry, so the image of that name counts as built or loaded on this host.
        """
        known = self._known()
        if known.get(name, "") == key:
            return
        if key:
            remember(known, name, key, MAX_NAMES)
        else:
            del known[name]
        write_names(self._path, known)

    def came_after(self, key: str) -> str:
        """Returns the content digest of the image that kept its name when the image with the digest ``key`` was
        downloaded, or an empty string if none is recorded.
        """
        return read_names(self._nameless_path).get(key, "")

    def put_nameless(self, key: str, named_key: str) -> None:
        """Records that the image with the digest ``key`` was downloaded while ``named_key`` had its name."""
        known = read_names(self._nameless_path)
        remember(known, key, named_key, MAX_NAMES)
        write_names(self._nameless_path, known)

    def contents(self) -> dict[str, ImageContent]:
        """Returns the original content (platform, configuration and layer digests) of each downloaded image that
        this host's engine shows differently from the sender's engine, by image ID. ``put_content`` stores them.
        """
        found = {}
        for image_id, text in read_names(self._contents_path).items():
            with suppress(ValueError):
                found[image_id] = content_from_text(text.encode())
        return found

    def put_content(self, image_id: str, content: ImageContent) -> None:
        """Stores the original content (platform, configuration and layer digests) of a downloaded image that this
        host's engine shows differently from the sender's engine.
        """
        texts = read_names(self._contents_path)
        remember(texts, image_id, content.text.decode(), MAX_CONTENTS)
        write_names(self._contents_path, texts)

    def _known(self) -> dict[str, str]:
        if self._keys is None:
            self._keys = read_names(self._path)
        return self._keys


def read_names(path: Path) -> dict[str, str]:
    """Returns the mapping of strings that is stored in a file; empty if the file is missing or damaged."""
    if (values := _unwritten.get(path)) is not None:
        return dict(values)
    try:
        return read_struct(path, dict[str, str], _MEANING) or {}
    except FailedPrecondition as exc:
        log.warning("cannot read the list of images received from the swarm", reason=str(exc))
        return {}


def write_names(path: Path, values: dict[str, str]) -> None:
    """Has a mapping of strings written to a file durably, in the background. ``read_names`` returns the new
    mapping at once. A failure is only logged.
    """
    with _unwritten_lock:
        _unwritten[path] = dict(values)
    _writer.submit(_write, path)


def _write(path: Path) -> None:
    if (values := _unwritten.get(path)) is None:
        return
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_durably(path, msgspec.msgpack.encode(values))
    except OSError as exc:
        log.warning("cannot save the list of images received from the swarm", reason=exc.strerror)
    with _unwritten_lock:
        if _unwritten[path] is values:
            del _unwritten[path]
