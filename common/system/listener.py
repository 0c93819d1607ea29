"""A listening unix socket for those who may use Docker."""

import grp
import os
import socket
from pathlib import Path

#: How many connections may wait to be accepted.
BACKLOG = 512
#: Who may use Docker, unless the host is configured otherwise.
DOCKER_GROUP = "docker"


def bind_socket(path: Path, group: str = DOCKER_GROUP) -> socket.socket:
    """Returns a unix socket that listens at ``path``, in place of any earlier socket. Only its owner and
    ``group``, if that exists, may connect.

    The socket appears at ``path`` only once its owner and mode are right.
    """
    temporary = path.with_name(f"{path.name}.{os.getpid()}")
    temporary.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    old_mask = os.umask(0o177)
    try:
        listener.bind(str(temporary))
    finally:
        os.umask(old_mask)
    admit_group(temporary, group)
    listener.listen(BACKLOG)
    listener.setblocking(False)
    temporary.rename(path)
    return listener


def admit_group(path: Path, group: str) -> None:
    """Lets ``group`` use the unix socket at ``path``, besides its owner. Only the owner may use it if there is no
    such group, or this process may not give the socket to that group.
    """
    try:
        os.chown(path, -1, grp.getgrnam(group).gr_gid)
        path.chmod(0o660)
    except (KeyError, PermissionError):
        path.chmod(0o600)
