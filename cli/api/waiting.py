"""Connects to a daemon that may still be starting, as after ``systemctl restart pyswarmd`` or ``pyswarmd &``."""

import os
import socket
import sys
import time

#: An older daemon is not starting any more: if it does not listen here, it has another socket.
STARTING_S = 10.0
_POLL_S = 0.05
#: The kernel's name for the process of a script.
_PROGRAM = b"pyswarmd"


def connect(sock: socket.socket, path: str) -> None:
    """Connects; if nothing listens, waits for a daemon that is starting. Raises OSError."""
    while True:
        try:
            sock.connect(path)
            return
        except (FileNotFoundError, ConnectionRefusedError):
            if not a_daemon_starts():
                raise
            time.sleep(_POLL_S)


def a_daemon_starts() -> bool:
    """Whether a ``pyswarmd`` of this host has just started. One in another network namespace belongs to another
    host."""
    return sys.platform == "linux" and any(_starts(name) for name in os.listdir("/proc") if name.isdecimal())


def _starts(pid: str) -> bool:
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            name, _, rest = file.read().partition(b"(")[2].rpartition(b") ")
        if name != _PROGRAM:
            return False
        began_s = int(rest.split()[19]) / os.sysconf("SC_CLK_TCK")
        if time.clock_gettime(time.CLOCK_BOOTTIME) - began_s > STARTING_S:
            return False
    except OSError:  # the process has ended
        return False
    try:
        return os.stat(f"/proc/{pid}/ns/net").st_ino == os.stat("/proc/self/ns/net").st_ino
    except PermissionError:  # only root can see the namespace
        return True
    except OSError:
        return False
