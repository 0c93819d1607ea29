"""Keeps in memory the two newest autolock unlock keys that this host has received since its daemon started. The
module writes nothing to disk.
"""

import os

import msgspec

from pyswarm.common.system import linux_calls

#: How many keys are kept. While the unlock key is being changed, the key file may need the old key or the new key.
_KEPT = 2
_MAX_BYTES = 4096


class UnlockKeys:
    """Holds the swarm's autolock unlock keys in an in-memory file, which the daemon passes to each manager process
    that it starts.

    So a restarted manager can open its files even if the previous process changed the key. Without ``fd``, a new
    empty file is created.
    """

    def __init__(self, fd: int | None = None) -> None:
        self._fd = linux_calls.memfd_create("pyswarm-unlock-keys") if fd is None else fd

    def fileno(self) -> int:
        """Returns the descriptor of the in-memory file, for a child process to inherit."""
        return self._fd

    def read(self) -> tuple[bytes, ...]:
        """Returns the unlock keys that the in-memory file holds, newest first."""
        data = os.pread(self._fd, _MAX_BYTES, 0)
        return msgspec.msgpack.decode(data, type=tuple[bytes, ...]) if data else ()

    def add(self, key: bytes) -> None:
        """Stores ``key`` as the newest unlock key. Only the two newest keys are kept."""
        keys = (key, *(known for known in self.read() if known != key))[:_KEPT]
        # All keys have the same length, so the file never becomes shorter.
        os.pwrite(self._fd, msgspec.msgpack.encode(keys), 0)
