"""The child's side of the socket pair between the daemon and one of its child processes. Through it, the child
detects that the daemon has ended, and reports that it has released its ports and files. The module also defines
the exit codes and the signal on which both sides agree.
"""

import asyncio
import os
import signal
from collections.abc import Callable
from contextlib import suppress

#: The exit code of a child whose disk has failed. The child is started again after a long pause.
EXIT_DISK_ERROR = 74
#: The exit code of a child that cannot run at the moment, for a reason that it has expected. That is no crash.
EXIT_NOT_NOW = 75
#: The exit code of a child that a restart cannot help; its log says why.
EXIT_FATAL = 78
#: The exit code of a child that ended because nobody used it.
EXIT_IDLE = 79
#: The signal that asks a child to make way for a new process. The child may finish its users' connections after
#: ``report_released``.
REPLACE_SIGNAL = signal.SIGHUP


def watch_parent(fd: int, gone: Callable[[], None]) -> None:
    """Calls ``gone`` on the running event loop once the daemon, which is this process's parent, has ended for
    whatever reason. ``fd`` is this process's end of a socket pair whose other end the daemon holds.
    """
    loop = asyncio.get_running_loop()
    os.set_blocking(fd, False)

    def readable() -> None:
        try:
            data = os.read(fd, 1)
        except BlockingIOError:
            return
        except ConnectionResetError:  # the daemon ended before it had read a report
            data = b""
        if not data:
            loop.remove_reader(fd)
            gone()

    loop.add_reader(fd, readable)


def report_released(fd: int) -> None:
    """Tells the daemon, this process's parent, through ``fd`` that this process has released its ports and files,
    so that the process that replaces it can start.
    """
    with suppress(BrokenPipeError):
        os.write(fd, b"\n")
