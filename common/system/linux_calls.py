"""The system calls of Linux that a Python lacks if it was built for an old C library, as conda-forge's is."""

import ctypes
import os

#: These system calls have the same numbers on all architectures. glibc has functions for them only from 2.36 on.
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434
_MFD_CLOEXEC = 1
_LIBC = ctypes.CDLL(None, use_errno=True)


def memfd_create(name: str) -> int:
    """Returns the descriptor of a new file that exists only in memory. Child processes do not inherit it."""
    return _checked(_LIBC.memfd_create(os.fsencode(name), _MFD_CLOEXEC))


def pidfd_open(pid: int) -> int:
    """Returns a descriptor that refers to a process, and becomes readable when the process ends."""
    return _checked(_LIBC.syscall(_PIDFD_OPEN, pid, 0))


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """Sends a signal to the process of a descriptor from ``pidfd_open``."""
    _checked(_LIBC.syscall(_PIDFD_SEND_SIGNAL, pidfd, int(number), None, 0))


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
