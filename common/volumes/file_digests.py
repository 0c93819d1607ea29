"""How a client and a node compare the files of a directory with those of its volume.

Names are relative, and bytes, as they need not be text. The top is the empty name.
"""

import hashlib
import os
import stat
import zlib
from typing import TypeVar

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import InvalidArgument

T = TypeVar("T")

#: The largest directory that is compared. Every ``up`` reads all of it, and its baseline takes 14 bytes a file.
MAX_FILES, MAX_BYTES = 75_000, 2 * 1024**3
_MAX_UNPACKED_BYTES = 64 * 1024**2
#: A digest is compared only with others of the same file, so a short one will do. The managers store them all.
_HASH_BYTES = 6
_READ_BYTES = 256 * 1024

#: ``EMPTY`` is a directory with nothing but directories and placeholders, ``UNREAD`` anything that was not hashed.
ABSENT, DIRECTORY, EMPTY, UNREAD = b"", b"d", b"e", b"?"
#: Files that only keep an empty directory in a repository, or that a file manager has left.
PLACEHOLDERS = frozenset({b".gitkeep", b".keep", b".gitignore", b".empty", b".DS_Store"})
#: In the archive of a sync, the name of its ``Expected``. The files that follow are named by their positions.
EXPECTED_NAME = "expected"


class Expected(msgspec.Struct, frozen=True):
    """The digests that a volume should have. ``sent`` are the names to write if it has, parents first."""

    digests: dict[bytes, bytes]
    sent: list[bytes] = []
    #: If set, the node also says which of the names were modified later.
    since_s: float | None = None


class Differences(msgspec.Struct, frozen=True):
    """``digests`` are those that a volume has in place of the expected ones."""

    digests: dict[bytes, bytes] = {}
    modified: set[bytes] = set()


def digest_of(path: str | bytes, mode: int) -> bytes:
    """The digest of what has this ``st_mode``. Owners, permissions and times are no part of it. Raises OSError."""
    if stat.S_ISDIR(mode):
        return DIRECTORY
    if stat.S_ISLNK(mode):
        return b"l" + hashlib.sha256(os.readlink(os.fsencode(path))).digest()[:_HASH_BYTES]
    if not stat.S_ISREG(mode):
        return UNREAD
    content = hashlib.sha256()
    # It may have been replaced by a link or a pipe meanwhile.
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    try:
        while data := os.read(descriptor, _READ_BYTES):
            content.update(data)
    finally:
        os.close(descriptor)
    return b"f" + content.digest()[:_HASH_BYTES]


def packed(value: msgspec.Struct) -> bytes:
    """The value as it is sent and stored."""
    return zlib.compress(msgspec.msgpack.encode(value))


def unpacked(data: bytes, of: type[T]) -> T:
    """Undoes ``packed``. Raises InvalidArgument."""
    try:
        return msgspec.msgpack.decode(zlib.decompressobj().decompress(data, _MAX_UNPACKED_BYTES), type=of)
    except (zlib.error, *UNREADABLE_DATA) as exc:
        raise InvalidArgument(f"the list of files cannot be read: {exc}") from exc
