"""Lets one thread enter another network namespace, such as a container's."""

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager

from pyswarm.common.runtime.process_end import abort
from pyswarm.overlay.errors import OverlayError

_CLONE_NEWNET = 0x40000000
_OWN = "/proc/thread-self/ns/net"
_LIBC = ctypes.CDLL(None, use_errno=True)


def present_namespace() -> int:
    """Returns the inode that identifies the calling thread's network namespace. Raises OSError."""
    return os.stat(_OWN).st_ino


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
            _return_to(own)
    finally:
        os.close(own)


def _return_to(own: int) -> None:
    """Takes this thread back to its own network namespace, or else ends the process. The thread would otherwise
    make the host's devices, rules and sockets inside a container.
    """
    try:
        _set(own, _OWN)
    except OverlayError as exc:
        abort(OverlayError(f"a thread cannot leave a container's network namespace: {exc}"))


def _set(fd: int, path: str) -> None:
    if _LIBC.setns(fd, _CLONE_NEWNET):
        raise OverlayError(f"cannot enter the network namespace {path}: {os.strerror(ctypes.get_errno())}")
