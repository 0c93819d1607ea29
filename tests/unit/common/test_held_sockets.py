"""Sockets that a holder passes to the daemon."""

import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from pyswarm.common.system.held_sockets import received_from


def test_the_daemons_children_do_not_inherit_them(tmp_path: Path) -> None:
    path = tmp_path / "holder"
    with socket.create_server(str(path), family=socket.AF_UNIX) as holder, socket.socket(socket.AF_UNIX) as lease:
        received = ThreadPoolExecutor(1).submit(received_from, path, lease, 1)
        with holder.accept()[0] as daemon:
            socket.send_fds(daemon, [b"\0"], [holder.fileno()])
        with received.result()[0] as held:
            assert not held.get_inheritable()
