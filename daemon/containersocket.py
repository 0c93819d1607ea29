"""Provides the Unix socket on which containers reach the swarm's API instead of Docker's.

A container keeps the socket that was mounted into it, even if another socket later takes its path. So a small
process, the keeper, holds the socket open and outlives both the daemon and the gateway that answers on it. A
client waits while no gateway runs.
"""

import contextlib
import os
import signal
import socket
from pathlib import Path

from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.held_sockets import received_from, start_holder
from pyswarm.common.system.listener import DOCKER_GROUP, admit_group, bind_socket

log = get_logger("daemon")

_KEEPER = Path(__file__).with_name("socketkeeper.py")


def containers_socket(path: Path, group: str = DOCKER_GROUP) -> socket.socket:
    """Returns the listening socket at ``path``, which root and ``group`` may use.

    The socket is fetched from the keeper process that holds it. If no keeper runs, the socket is created and a
    keeper is started. Blocks.
    """
    path.parent.mkdir(mode=0o755, exist_ok=True)
    control_path = path.with_name("keeper.sock")
    held = _ask_keeper(control_path) or _start_keeper(path, control_path)
    with contextlib.suppress(FileNotFoundError):  # only containers that have the socket already can reach it
        admit_group(path, group)
    return held


def end_keeper(path: Path) -> None:
    """Sends SIGTERM to the keeper process that holds the socket at ``path`` open. Once no other process holds that
    socket either, containers that have it mounted can no longer connect.
    """
    control_path = os.fsencode(path.with_name("keeper.sock"))
    for command in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):  # the process has ended meanwhile
            if command.read_bytes().endswith(b"\0" + control_path + b"\0"):
                os.kill(int(command.parent.name), signal.SIGTERM)


def _ask_keeper(control_path: Path) -> socket.socket | None:
    """Returns the socket that the keeper process holds, or None if no keeper answers."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as asking:
        return next(iter(received_from(control_path, asking, 1)), None)


def _start_keeper(path: Path, control_path: Path) -> socket.socket:
    """Creates the socket at ``path``, starts a keeper process that holds it, and returns the socket."""
    held = bind_socket(path, group="")
    pid = start_holder(_KEEPER, [held], control_path, str(control_path))
    log.info("started the process that holds the API socket for containers", socket=str(path), pid=pid)
    return held
