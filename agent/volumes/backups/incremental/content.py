"""Copies the content of one open file to another. All calls block."""

import errno
import os

_BLOCK_BYTES = 128 * 1024
#: The most that one system call copies. The kernel counts a call's bytes as progress only when the call returns.
_MAX_SENT_BYTES = 8 * 1024**2


def copy_content(source: int, copy: int, size_bytes: int) -> None:
    """Copies the first ``size_bytes`` of a file into an empty file, with their holes."""
    os.ftruncate(copy, size_bytes)
    offset = 0
    while offset < size_bytes:
        try:
            offset = os.lseek(source, offset, os.SEEK_DATA)
            end = min(os.lseek(source, offset, os.SEEK_HOLE), size_bytes)
        except OSError as exc:
            if exc.errno == errno.ENXIO:  # only a hole follows
                return
            raise
        os.lseek(copy, offset, os.SEEK_SET)
        while offset < end:
            if not (sent_bytes := os.sendfile(copy, source, offset, min(end - offset, _MAX_SENT_BYTES))):
                return  # the file has shrunk meanwhile
            offset += sent_bytes


def update_content(source: int, copy: int, size_bytes: int) -> None:
    """Brings an earlier copy of a file up to date by writing only the blocks that differ. A database changes few
    pages in each of its large files, so this shortens the pause of its container.
    """
    os.ftruncate(copy, size_bytes)
    for offset in range(0, size_bytes, _BLOCK_BYTES):
        block = os.pread(source, min(_BLOCK_BYTES, size_bytes - offset), offset)
        if block != os.pread(copy, len(block), offset):
            written_bytes = 0
            while written_bytes < len(block):
                written_bytes += os.pwrite(copy, block[written_bytes:], offset + written_bytes)
