"""Reads the files and the standard input that commands are given, never more of them than a limit.

A wrong path may name a disk image or ``/dev/zero``. All errors are an OSError whose ``strerror`` is the cause.
"""

import errno
import io
import os
import stat
import sys
from typing import BinaryIO

KIB = 1024
MIB = 1024 * KIB
#: The limit for passwords, passphrases, keys and certificates.
MAX_CREDENTIAL_BYTES = MIB
#: The limit for Docker's ``config.json`` and contexts.
MAX_SETTINGS_BYTES = 4 * MIB
_CHUNK_BYTES = 64 * KIB


class InputTooLarge(OSError):
    """The input is larger than its limit."""

    def __init__(self, max_bytes: int) -> None:
        super().__init__(errno.EFBIG, f"it is larger than the limit of {_size(max_bytes)}")


def read_file(path: str | os.PathLike[str], max_bytes: int) -> bytes:
    """The content of a file, which may be a pipe or a device."""
    if "\0" in os.fspath(path):
        raise OSError(errno.EINVAL, "a path cannot have a NUL character")
    with open(path, "rb") as file:
        status = os.fstat(file.fileno())
        if stat.S_ISREG(status.st_mode) and status.st_size > max_bytes:
            raise InputTooLarge(max_bytes)
        return _read(file, max_bytes)


def read_input(path: str, max_bytes: int) -> bytes:
    """The content of a file, or of standard input for ``-``."""
    return _read(sys.stdin.buffer, max_bytes) if path == "-" else read_file(path, max_bytes)


def read_input_line(max_bytes: int) -> bytes:
    """The first line of standard input, without waiting for its writer to close it."""
    line = sys.stdin.buffer.readline(max_bytes + 1)
    if len(line) > max_bytes:
        raise InputTooLarge(max_bytes)
    return line


def with_line_feeds(text: str) -> str:
    """The text with the line ends of any system as line feeds."""
    return text.replace("\r\n", "\n").replace("\r", "\n")


def _read(file: BinaryIO, max_bytes: int) -> bytes:
    # In chunks, as ``read(max_bytes)`` would allocate all of the limit for a small file.
    content = io.BytesIO()
    while chunk := file.read(_CHUNK_BYTES):
        if content.tell() + len(chunk) > max_bytes:
            raise InputTooLarge(max_bytes)
        content.write(chunk)
        if len(chunk) < _CHUNK_BYTES:  # the end; a terminal would ask for a second Ctrl-D
            break
    return content.getvalue()


def _size(count_bytes: int) -> str:
    for unit, unit_bytes in (("GiB", 1024 * MIB), ("MiB", MIB), ("KiB", KIB)):
        if count_bytes % unit_bytes == 0:
            return f"{count_bytes // unit_bytes} {unit}"
    return f"{count_bytes} bytes"
