"""A process that has so many open files that select() fails for all new ones."""

import os
import resource
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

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
