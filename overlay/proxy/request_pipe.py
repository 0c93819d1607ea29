"""The named pipe through which haproxy's log of requests reaches the daemon."""

import fcntl
import os
from contextlib import suppress
from pathlib import Path

#: The size of the pipe, which is the most that Linux allows by default. It holds some 20,000 requests, or 4,000
#: with the access log's details.
PIPE_BYTES = 1024 * 1024


def open_request_pipe(run_dir: Path) -> int:
    """Opens the named pipe for haproxy's request log, creating it if it is missing, and returns the descriptor.

    Both sides open the pipe for reading and writing, so either can restart while the other keeps its contents. The
    pipe does not block: haproxy drops the lines that do not fit, and requests never wait for the reader.
    """
    path = run_dir / "proxy-requests.fifo"
    with suppress(FileExistsError):
        os.mkfifo(path, 0o600)
    fd = os.open(path, os.O_RDWR | os.O_NONBLOCK)
    with suppress(PermissionError):  # the host has a lower limit
        fcntl.fcntl(fd, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
    return fd
