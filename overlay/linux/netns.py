"""Lets one thread enter another network namespace, such as a container's."""

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager

from pyswarm.overlay.errors import OverlayError

_CLONE_NEWNET = 0x40000000
_OWN = "/proc/thread-self/ns/net"
_LIBC = ctypes.CDLL(None, use_errno=True)


@contextmanager
def entered(path: str) -> Iterator[None]:
    """Moves the calling thread, and no other, into the network namespace at ``path`` (``/proc/PID/ns/net``) for
    the duration of the block. Sockets opened there stay in that namespace. Raises OverlayError if the namespace
    cannot be entered, for example because it is gone.
    """
    own = os.open(_OWN, os.O_RDONLY | os.O_CLOEXEC)
    try:
        try:
            other = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        except OSError as exc:
            raise OverlayError(f"cannot enter the network namespace {path}: {exc.strerror}") from exc
        try:
            _set(other, path)
        finally:
            os.close(other)
        try:
            yield
        finally:
            _set(own, _OWN)
    finally:
        os.close(own)


def _set(fd: int, path: str) -> None:
    if _LIBC.setns(fd, _CLONE_NEWNET):
        raise OverlayError(f"cannot enter the network namespace {path}: {os.strerror(ctypes.get_errno())}")
