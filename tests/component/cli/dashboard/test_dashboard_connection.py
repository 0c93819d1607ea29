"""The dashboard's connection to the swarm."""

import select
import socket
from contextlib import ExitStack
from itertools import takewhile
from pathlib import Path

from pyswarm.cli.api.endpoint import DaemonEndpoint
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.dashboard.server import DashboardServer


def test_it_keeps_one_connection_from_its_start_to_its_end_without_any_page(tmp_path: Path) -> None:
    """Over SSH, this connection is the session without which ssh would end the user's login."""
    with socket.socket(socket.AF_UNIX) as daemon, ExitStack() as cleanup:
        daemon.bind(str(tmp_path / "s"))
        daemon.listen()
        daemon.settimeout(30)
        with DashboardServer(DaemonHost(DaemonEndpoint(f"unix://{tmp_path}/s")), 0) as server:
            connection = cleanup.enter_context(daemon.accept()[0])
            connection.settimeout(30)
            received = cleanup.enter_context(connection.makefile("rb"))
            request_line, *_headers = takewhile(bytes.strip, received)
            assert b"/events?" in request_line
            connection.sendall(b"HTTP/1.1 200 OK\r\nServer: pyswarm/0\r\nTransfer-Encoding: chunked\r\n\r\n")
            assert server.changes.since(0, 30)["Next"] == 1
            for number in (1, 2):
                connection.sendall(b'8\r\n{"n":%d}\n\r\n' % number)
                expected = {"Next": number + 1, "Events": [{"n": number}], "Missed": False}
                assert server.changes.since(number, 30) == expected
            assert select.select([daemon, connection], [], [], 0)[0] == [], "it has hung up or connected again"
        assert received.read() == b""
