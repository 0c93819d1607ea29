"""The socket on which containers reach the swarm's API instead of Docker's.

A container keeps the very socket that it was given, whatever has that name later. So a small process holds this
one, which outlives the daemon and the gateway that answers on it. A caller waits while nobody answers.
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
    """Returns the listening socket at ``path``, for root and ``group``: the one that a keeper holds, or a new one
    with a new keeper.

    Blocks.
    """
    path.parent.mkdir(mode=0o755, exist_ok=True)
    control_path = path.with_name("keeper.sock")
    held = _ask_keeper(control_path) or _start_keeper(path, control_path)
    with contextlib.suppress(FileNotFoundError):  # only containers that have the socket already can reach it
        admit_group(path, group)
    return held


def end_keeper(path: Path) -> None:
    """Ends the process that holds the socket at ``path``. Containers that have it cannot connect from then on."""
    control_path = os.fsencode(path.with_name("keeper.sock"))
    for command in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):  # the process has ended meanwhile
            if command.read_bytes().endswith(b"\0" + control_path + b"\0"):
                os.kill(int(command.parent.name), signal.SIGTERM)


def _ask_keeper(control_path: Path) -> socket.socket | None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as asking:
        return next(iter(received_from(control_path, asking, 1)), None)


def _start_keeper(path: Path, control_path: Path) -> socket.socket:
    held = bind_socket(path, group="")
    pid = start_holder(_KEEPER, [held], control_path, str(control_path))
    log.info("started the process that holds the API socket for containers", socket=str(path), pid=pid)
    return held
