"""An exclusive lock for a directory that only one process may use at a time."""

import asyncio
import fcntl
import os
from pathlib import Path

from pyswarm.common.errors import FailedPrecondition, Unavailable

POLL_S = 0.05


async def take_lock(path: Path, what: str, wait_s: float = 10.0) -> int:
    """Takes an exclusive lock on the file ``path``, and returns a file descriptor that holds the lock until it is
    closed.

    It waits up to ``wait_s`` seconds, as the last holder may be about to end. Then it raises Unavailable, whose
    message calls the holder ``what``. Raises FailedPrecondition if the file cannot be opened or created.
    """
    try:
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as exc:
        raise FailedPrecondition(f"cannot use the directory {path.parent}: {exc.strerror}") from exc
    loop = asyncio.get_running_loop()
    deadline = loop.time() + wait_s
    while True:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return fd
        except BlockingIOError as exc:
            if loop.time() > deadline:
                os.close(fd)
                raise Unavailable(f"another {what} is using {path.parent}") from exc
            await asyncio.sleep(POLL_S)
