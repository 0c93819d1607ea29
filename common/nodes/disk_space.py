"""When a disk counts as nearly full, in ``pyswarm status`` and in ``pyswarm doctor``. Pure."""

_LOW_SHARE = 0.1
_LOW_BYTES = 10 * 1024**3
#: Fewer free inodes than this are few, as one large image has that many files.
_LOW_INODES = 100_000


def is_nearly_full(free_bytes: int, size_bytes: int) -> bool:
    """Returns whether a disk's free space is below both a tenth of its size and 10 GiB. A tenth of a large disk
    still lasts long.
    """
    return free_bytes < min(size_bytes * _LOW_SHARE, _LOW_BYTES)


def lacks_inodes(free_inodes: int, inodes: int) -> bool:
    """Returns whether a disk's free inodes are below both a tenth of all its inodes and 100,000."""
    return free_inodes < min(inodes * _LOW_SHARE, _LOW_INODES)
