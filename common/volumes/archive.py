"""The tar archive of a volume, as ``backup download`` writes it.

It is an ordinary POSIX archive. Tar has no checksum for the content of files, so two parts are added that tar
programs skip: a comment at the start, with the volume's settings, and a block after the end, with the SHA-256 of
all that precedes it.
"""

import hashlib
import re
import tarfile
from typing import NamedTuple

from pyswarm.common.errors import InvalidArgument

BLOCK_BYTES = tarfile.BLOCKSIZE
#: The size of the comment at the start of an archive: its own tar header, and its text.
HEADER_BYTES = 2 * BLOCK_BYTES
TRUNCATED = "the archive is truncated; download or copy it again"

_COMMENT = re.compile(rb"\d+ comment=pyswarm volume size=(\d{1,19}) fs=([a-z]{0,16})\n")
_TRAILER_PREFIX = b"pyswarm sha256 "


class ArchivedVolume(NamedTuple):
    """The fixed size and the file system type of the volume that an archive was made from. An ordinary Docker
    volume has neither.
    """

    size_bytes: int = 0
    filesystem: str = ""


def header(volume: ArchivedVolume) -> bytes:
    """Returns the tar comment with a volume's settings that begins its archive. The output of tar follows it."""
    comment = f"pyswarm volume size={volume.size_bytes} fs={volume.filesystem}"
    return tarfile.TarInfo.create_pax_global_header({"comment": comment})


def read_header(start: bytes) -> ArchivedVolume | None:
    """Returns the volume's settings from the first ``HEADER_BYTES`` of an archive, or None if these bytes lack the
    comment with the settings, as when another program made the archive.
    """
    match = _COMMENT.match(start, BLOCK_BYTES)
    return ArchivedVolume(int(match[1]), match[2].decode()) if match else None


class Checksum:
    """Computes the SHA-256 of a volume's archive while that is written or read, in constant memory. It makes or
    verifies the trailer that has the checksum.
    """

    def __init__(self) -> None:
        self._start = b""
        self._hash = hashlib.sha256()
        #: The last block is not hashed yet, because it may be the trailer.
        self._last_block = b""

    def update(self, data: bytes) -> None:
        """Adds the next bytes of the archive."""
        self._start += data[: HEADER_BYTES - len(self._start)]
        pending = self._last_block + data
        self._hash.update(memoryview(pending)[:-BLOCK_BYTES])
        self._last_block = pending[-BLOCK_BYTES:]

    def trailer(self) -> bytes:
        """Returns the block to append to the archive, which has the checksum of all bytes so far."""
        whole = self._hash.copy()
        whole.update(self._last_block)
        return _trailer(whole.hexdigest())

    @property
    def has_trailer(self) -> bool:
        """Whether the bytes so far end with a checksum."""
        return self._last_block.startswith(_TRAILER_PREFIX)

    def verify(self) -> None:
        """Raises InvalidArgument if the checksum of the archive that was read is wrong, or if the archive begins
        with pyswarm's comment but has no checksum, and so is truncated. An archive with neither, as other programs
        make it, passes.
        """
        if self.has_trailer:
            if self._last_block != _trailer(self._hash.hexdigest()):
                raise InvalidArgument("the archive is corrupt: its checksum does not match; download it again")
        elif read_header(self._start) is not None:
            raise InvalidArgument(TRUNCATED)


def _trailer(digest: str) -> bytes:
    return (_TRAILER_PREFIX + digest.encode() + b"\n").ljust(BLOCK_BYTES, b"\0")
