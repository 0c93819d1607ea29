"""Sockets that outlive the daemon: a small process holds them and passes them on over a control socket."""

import os
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from pyswarm.common.system.listener import bind_socket

_ANSWER_LIMIT_S = 5.0


def received_from(control_path: Path, connection: socket.socket, count: int) -> list[socket.socket]:
    """Fetches up to ``count`` sockets from the helper process that keeps them open across restarts of the daemon,
    and that listens on the unix socket ``control_path``. ``connection`` is an unconnected socket with which to
    reach it. Returns an empty list if no such process answers. Blocks.
    """
    connection.settimeout(_ANSWER_LIMIT_S)
    try:
        connection.connect(str(control_path))
        _, fds, _, _ = socket.recv_fds(connection, 1, count)
    except OSError:
        return []
    for fd in fds:
        os.set_inheritable(fd, False)  # or etcd would listen too
    # A holder that ends at this moment closes the connection without sending any.
    return [socket.socket(fileno=fd) for fd in fds]


def start_holder(script: Path, held: Sequence[socket.socket], control_path: Path, *arguments: str) -> int:
    """Starts the Python ``script`` as a detached process that keeps the ``held`` sockets open, and returns its
    process ID.

    The script's arguments are the descriptors of those sockets, that of a new listener at ``control_path``, and
    then ``arguments``.
    """
    with bind_socket(control_path, group="") as listener:
        fds = tuple(sock.fileno() for sock in (*held, listener))
        return start_detached([sys.executable, "-I", "-S", str(script), *map(str, fds), *arguments], fds).pid


def start_detached(
    command: Sequence[str],
    fds: Sequence[int],
    environment: Mapping[str, str] | None = None,
    stdout: int = subprocess.DEVNULL,
) -> subprocess.Popen[bytes]:
    """Starts a program with these descriptors in a session of its own, so that it stays when the daemon ends.
    ``environment`` replaces that of the daemon."""
    return subprocess.Popen(
        command,
        stdin=subprocess.DEVNULL,
        stdout=stdout,
        stderr=subprocess.DEVNULL,
        cwd="/",
        env=environment,
        pass_fds=fds,
        start_new_session=True,
    )
