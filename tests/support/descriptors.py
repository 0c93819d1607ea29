"""Processes that have many open files, or may open only a few more."""

import gc
import os
import resource
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

#: FD_SETSIZE, see select(2).
SELECT_LIMIT = 1024


@contextmanager
def low_descriptors_taken() -> Iterator[None]:
    """Occupies all file descriptors below select()'s limit during the block, so that every new descriptor is above
    it.
    """
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        descriptor = 0
        while descriptor < SELECT_LIMIT:
            descriptor = os.open(os.devnull, os.O_RDONLY)
            stack.callback(os.close, descriptor)
        yield


@contextmanager
def only_free_descriptors(count: int) -> Iterator[None]:
    """Lets this process open only ``count`` more files during the block."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    gc.disable()  # A collection could close files of earlier tests.
    probes = [os.open(os.devnull, os.O_RDONLY) for _ in range(count + 1)]
    for probe in probes:
        os.close(probe)
    resource.setrlimit(resource.RLIMIT_NOFILE, (probes[-1], limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        gc.enable()


def open_descriptors() -> set[tuple[str, str]]:
    """Returns the number and the file of each open descriptor of this process."""
    found = set()
    for number in os.listdir("/proc/self/fd"):
        with suppress(FileNotFoundError):  # that of the listing itself
            found.add((number, os.readlink(f"/proc/self/fd/{number}")))
    return found
