"""Writes and rotates the access log of this host's HTTPS proxy."""

import os
from collections.abc import Iterable
from pathlib import Path

from pyswarm.overlay.proxy.log_format import access_entry

MAX_FILE_BYTES = 50 * 1024 * 1024


class AccessLog:
    """The proxy's access log, a file with one line of JSON for each request. When ``path`` reaches
    ``max_file_bytes``, it is renamed to ``path.1``, which replaces the older entries there.
    """

    def __init__(self, path: Path, max_file_bytes: int = MAX_FILE_BYTES) -> None:
        self._path = path
        self._max_file_bytes = max_file_bytes

    def append(self, lines: Iterable[bytes]) -> None:
        """Converts haproxy's log ``lines`` to JSON entries and appends them to the file, which is rotated if it is
        full. Blocks, and raises OSError.

        The file is opened for each call, so users may move or delete it.
        """
        entries = b"".join(map(access_entry, lines))
        with open(self._path, "ab", buffering=0, opener=_for_root_only) as file:
            size = file.tell()
            if file.write(entries) < len(entries):
                file.truncate(size)  # half a line would also spoil the next one
                raise OSError("the disk is full")
        if size + len(entries) >= self._max_file_bytes:
            self._path.replace(f"{self._path}.1")


def _for_root_only(path: str, flags: int) -> int:
    # Query strings may contain credentials.
    return os.open(path, flags, 0o600)
