"""Works on the sockets of a running ``docker-proxy``, which has no option for a filter or for a limit."""

import ctypes
import errno
import os
import select
import socket
import struct
import time
from collections.abc import Iterator
from contextlib import suppress

from pyswarm.common.system.descriptors import as_socket
from pyswarm.overlay.ipv6.admission import set_admission

#: The connections that the relay of one TCP port keeps.
MAX_CONNECTIONS = 10_000
#: A connection takes at least its two sockets.
_MIN_FDS_PER_CONNECTION = 2
#: How long to wait for the relay to accept the connections in its queue, which a flood may keep filled.
_ACCEPT_TIMEOUT_S, _ACCEPT_POLL_S = 1.0, 0.01
_SYS_PIDFD_GETFD = 438
#: ``tcpi_last_data_sent`` and ``tcpi_last_data_recv`` in ``struct tcp_info``, in milliseconds.
_IDLE_TIMES = struct.Struct("44xI4xI")
_libc = ctypes.CDLL(None, use_errno=True)


def restrict_sockets(pid: int, pidfd: int, *, is_restricted: bool) -> None:
    """Lets the relay's listener and its open connections take only admitted clients if ``is_restricted``, and else
    all. Blocking. Raises OSError.
    """
    # The listener comes first, because new connections inherit its filter.
    for _, sock in _sockets(pidfd, _descriptors(pid)):
        if _is_listening(sock):
            set_admission(sock, is_restricted=is_restricted)
            _wait_until_accepted(sock)
            break
    else:
        raise OSError(errno.ENOTCONN, "it does not listen")
    for _, sock in _sockets(pidfd, _descriptors(pid)):
        if sock.family == socket.AF_INET6:
            set_admission(sock, is_restricted=is_restricted)


def open_files(pid: int) -> frozenset[str]:
    """Returns the names of the relay's open files, which change with each connection that it accepts or closes.
    Blocking. Raises OSError.
    """
    names = set()
    for fd in _descriptors(pid):
        with suppress(FileNotFoundError):
            names.add(os.readlink(f"/proc/{pid}/fd/{fd}"))
    return frozenset(names)


def end_idle_connections(pid: int, pidfd: int, max_connections: int) -> int:
    """Ends the relay's connections beyond ``max_connections``, those first that have been idle longest. Returns
    their number. Blocking. Raises OSError.
    """
    fds = _descriptors(pid)
    if len(fds) <= max_connections * _MIN_FDS_PER_CONNECTION:
        return 0
    idle_ms: dict[int, int] = {}
    inodes: dict[int, int] = {}
    for fd, sock in _sockets(pidfd, fds):
        if sock.family == socket.AF_INET6 and not _is_listening(sock):
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _IDLE_TIMES.size)
            idle_ms[fd], inodes[fd] = min(_IDLE_TIMES.unpack(info)), os.fstat(sock.fileno()).st_ino
    excess = sorted(idle_ms, key=idle_ms.__getitem__)[max_connections:]
    for fd, sock in _sockets(pidfd, excess):
        # The descriptor may have passed to a new connection.
        if os.fstat(sock.fileno()).st_ino == inodes[fd]:
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
    return len(excess)


def _wait_until_accepted(listener: socket.socket) -> None:
    """Waits until the relay has a descriptor for each connection in its listener's queue."""
    queue = select.poll()
    queue.register(listener, select.POLLIN)
    deadline_s = time.monotonic() + _ACCEPT_TIMEOUT_S
    while queue.poll(0) and time.monotonic() < deadline_s:
        time.sleep(_ACCEPT_POLL_S)


def _descriptors(pid: int) -> list[int]:
    return sorted(int(name) for name in os.listdir(f"/proc/{pid}/fd"))


def _is_listening(sock: socket.socket) -> bool:
    return bool(sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN))


def _sockets(pidfd: int, fds: list[int]) -> Iterator[tuple[int, socket.socket]]:
    """Yields each of the process's descriptors ``fds`` that is a socket, with a duplicate that stays open until
    the next one is yielded.
    """
    for fd in fds:
        duplicate = _libc.syscall(_SYS_PIDFD_GETFD, pidfd, fd, 0)
        if duplicate < 0:
            if (code := ctypes.get_errno()) == errno.EBADF:
                continue
            raise OSError(code, os.strerror(code))
        try:
            sock = as_socket(duplicate)
        except OSError:
            continue
        with sock:
            yield fd, sock
