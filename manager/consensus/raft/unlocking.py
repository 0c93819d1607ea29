"""The unlock keys that this host was given since its daemon started. They are on no disk."""

import os

import msgspec

#: The last two are kept: while the unlock key changes, the file that it opens may have either.
_KEPT = 2
_MAX_BYTES = 4096


class UnlockKeys:
    """Holds keys in a file in memory, which the daemon hands to each manager process that it starts.

    So a manager that was started again opens its files although the process before it changed the key. Without
    ``fd`` only this process knows the keys.
    """

    def __init__(self, fd: int | None = None) -> None:
        self._fd = os.memfd_create("pyswarm-unlock-keys") if fd is None else fd

    def fileno(self) -> int:
        """The file, to be inherited by a child."""
        return self._fd

    def read(self) -> tuple[bytes, ...]:
        """Returns the keys, the newest first."""
        data = os.pread(self._fd, _MAX_BYTES, 0)
        return msgspec.msgpack.decode(data, type=tuple[bytes, ...]) if data else ()

    def add(self, key: bytes) -> None:
        """Takes one more key."""
        keys = (key, *(known for known in self.read() if known != key))[:_KEPT]
        # All keys have the same length, so the file never becomes shorter.
        os.pwrite(self._fd, msgspec.msgpack.encode(keys), 0)
