"""Reads input files and standard input, up to a size limit.

The limit is needed because a wrong path may name a disk image or ``/dev/zero``. Every error of reading is an
OSError whose ``strerror`` gives the cause.
"""

import errno
import io
import os
import stat
import sys
from typing import BinaryIO

from pyswarm.cli.shared.errors import CliError
from pyswarm.common.system import strict_path
from pyswarm.common.system.text_files import is_utf16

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
    """Returns the content of a file, which may be a pipe or a device. Raises InputTooLarge beyond
    ``max_bytes``.
    """
    if "\0" in os.fspath(path):
        raise OSError(errno.EINVAL, "a path cannot have a NUL character")
    with open(path, "rb") as file:
        status = os.fstat(file.fileno())
        if stat.S_ISREG(status.st_mode) and status.st_size > max_bytes:
            raise InputTooLarge(max_bytes)
        return _read(file, max_bytes)


def is_visible(path: str | os.PathLike[str]) -> bool:
    """Returns whether a path exists for this user. It does not in a directory that the user may not enter, as in
    another user's home under sudo. Raises CliError for any other error, such as that of a failing disk.
    """
    try:
        return "\0" not in os.fspath(path) and strict_path.exists(path)
    except PermissionError:
        return False
    except OSError as exc:
        raise CliError(f"cannot read {path}: {exc.strerror}") from exc


def read_input(path: str, max_bytes: int) -> bytes:
    """Returns the content of a file, or of standard input if ``path`` is ``-``. Raises InputTooLarge beyond
    ``max_bytes``.
    """
    return _read(sys.stdin.buffer, max_bytes) if path == "-" else read_file(path, max_bytes)


def read_input_line(max_bytes: int) -> bytes:
    """Returns the first line of standard input, without waiting for the end of the input."""
    line = sys.stdin.buffer.readline(max_bytes + 1)
    if len(line) > max_bytes:
        raise InputTooLarge(max_bytes)
    if is_utf16(line) and len(line) % 2:
        # In little-endian UTF-16, the line feed has a second byte.
        line += sys.stdin.buffer.read(1)
    return line


def with_line_feeds(text: str) -> str:
    """Returns the text with each CRLF and CR replaced by a line feed."""
    return text.replace("\r\n", "\n").replace("\r", "\n")


def _read(file: BinaryIO, max_bytes: int) -> bytes:
    # The file is read in chunks, as ``read(max_bytes)`` would allocate the whole limit even for a small file.
    content = io.BytesIO()
    while chunk := file.read(_CHUNK_BYTES):
        if content.tell() + len(chunk) > max_bytes:
            raise InputTooLarge(max_bytes)
        content.write(chunk)
        # This is the end. Another read would make a terminal wait for a second Ctrl-D.
        if len(chunk) < _CHUNK_BYTES:
            break
    return content.getvalue()


def _size(count_bytes: int) -> str:
    for unit, unit_bytes in (("GiB", 1024 * MIB), ("MiB", MIB), ("KiB", KIB)):
        if count_bytes % unit_bytes == 0:
            return f"{count_bytes // unit_bytes} {unit}"
    return f"{count_bytes} bytes"
