"""When a disk counts as nearly full, in ``pyswarm status`` and in ``pyswarm doctor``. Pure."""

_LOW_SHARE = 0.1
_LOW_BYTES = 10 * 1024**3
#: A large image has that many files.
_LOW_INODES = 100_000


def is_nearly_full(free_bytes: int, size_bytes: int) -> bool:
    """The free space has to be below both limits, as a tenth of a large disk lasts long."""
    return free_bytes < min(size_bytes * _LOW_SHARE, _LOW_BYTES)


def lacks_inodes(free_inodes: int, inodes: int) -> bool:
    """The same for the number of files that the disk can hold."""
    return free_inodes < min(inodes * _LOW_SHARE, _LOW_INODES)
