"""The dashboard's connection to the swarm."""

import socket
from pathlib import Path

from pyswarm.cli.api.endpoint import DaemonEndpoint
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.dashboard.server import DashboardServer


def test_it_connects_before_a_page_opens_so_that_ssh_stays_logged_in(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as daemon:
        daemon.bind(str(tmp_path / "s"))
        daemon.listen()
        daemon.settimeout(30)
        with (
            DashboardServer(DaemonHost(DaemonEndpoint(f"unix://{tmp_path}/s")), 0),
            daemon.accept()[0] as connection,
        ):
            assert b"/events?" in connection.recv(4096)
