"""The digests with which a client and a node compare the files of a directory with the files of its volume.

File names are relative, and are bytes, as they need not be text. The top directory has the empty name.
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

#: The largest directory that is compared. A comparison may read all of it, and a digest of each file is stored.
MAX_FILES, MAX_BYTES = 75_000, 2 * 1024**3
_MAX_UNPACKED_BYTES = 64 * 1024**2
#: The length of a file's hash. It is compared only with other hashes of the same file, so a short one will do, and
#: the managers store them all.
_HASH_BYTES = 6
_READ_BYTES = 256 * 1024

#: The digests that are no hash. ``EMPTY`` is a directory with nothing but directories and placeholders, and
#: ``UNREAD`` is anything that was not hashed.
ABSENT, DIRECTORY, EMPTY, UNREAD = b"", b"d", b"e", b"?"
#: Files that only keep an empty directory in a repository, or that a file manager has left.
PLACEHOLDERS = frozenset({b".gitkeep", b".keep", b".gitignore", b".empty", b".DS_Store"})
#: In the archive of a sync, the name of its ``Expected``. The files that follow are named by their positions.
EXPECTED_NAME = "expected"


class Expected(msgspec.Struct, frozen=True):
    """The digests that a client expects the files of a volume to have, by name."""

    digests: dict[bytes, bytes]
    #: The names of the files to write if the volume has these digests, parents first.
    sent: list[bytes] = []
    #: If set, the node also reports which of the files were modified after this time.
    since_s: float | None = None


class Differences(msgspec.Struct, frozen=True):
    """A node's result of comparing the files of a volume with the digests that a client expects: the actual digest
    of each file that differs, and the names of the files that were modified after a given time.
    """

    #: The actual digest of each file that has another than the expected digest.
    digests: dict[bytes, bytes] = {}
    #: The names of the files that were modified after ``Expected.since_s``.
    modified: set[bytes] = set()


def digest_of(path: str | bytes, mode: int) -> bytes:
    """Returns a short digest of the file, link or directory at ``path``, whose ``st_mode`` is ``mode``. Raises
    OSError if it cannot be read.

    The digest covers the type, and a file's content or a link's target. Owners, permissions and times are no part
    of it. Any other type of file, such as a socket, gives the constant ``UNREAD``.
    """
    if stat.S_ISDIR(mode):
        return DIRECTORY
    if stat.S_ISLNK(mode):
        return b"l" + hashlib.sha256(os.readlink(os.fsencode(path))).digest()[:_HASH_BYTES]
    if not stat.S_ISREG(mode):
        return UNREAD
    content = hashlib.sha256()
    # The file may have been replaced by a link or a pipe meanwhile.
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    try:
        while data := os.read(descriptor, _READ_BYTES):
            content.update(data)
    finally:
        os.close(descriptor)
    return b"f" + content.digest()[:_HASH_BYTES]


def packed(value: msgspec.Struct) -> bytes:
    """Encodes a struct as compressed MessagePack, the form in which lists of files are sent and stored."""
    return zlib.compress(msgspec.msgpack.encode(value))


def unpacked(data: bytes, of: type[T]) -> T:
    """Decodes compressed MessagePack, as ``packed`` makes it, into the type ``of``. Raises InvalidArgument."""
    try:
        return msgspec.msgpack.decode(zlib.decompressobj().decompress(data, _MAX_UNPACKED_BYTES), type=of)
    except (zlib.error, *UNREADABLE_DATA) as exc:
        raise InvalidArgument(f"the list of files cannot be read: {exc}") from exc
