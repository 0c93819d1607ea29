"""The file with the access log of this host's proxy."""

import os
from collections.abc import Iterable
from pathlib import Path

from pyswarm.overlay.proxy.log_format import access_entry

MAX_FILE_BYTES = 50 * 1024 * 1024


class AccessLog:
    """Keeps the newest entries in ``path``, and the ones before them in ``path.1``."""

    def __init__(self, path: Path, max_file_bytes: int = MAX_FILE_BYTES) -> None:
        self._path = path
        self._max_file_bytes = max_file_bytes

    def append(self, lines: Iterable[bytes]) -> None:
        """Writes the entries for lines of haproxy. Blocks, and raises OSError.

        The file is opened each time, so users may move or delete it.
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
