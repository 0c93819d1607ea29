"""The dashboard's server answers only its own page, and passes on only the listed requests."""

import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest

from pyswarm.cli.api.endpoint import DaemonEndpoint
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.dashboard.server import MAX_CONNECTIONS, DashboardServer

#: The daemon's socket does not exist, so a request that has passed all guards gets this.
PASSED = 502


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DashboardServer]:
    with DashboardServer(
        DaemonHost(DaemonEndpoint(f"unix://{tmp_path_factory.mktemp('dashboard')}/none.sock")), 0
    ) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def status_of(server: DashboardServer, call: str, **headers: str) -> int:
    """Sends the token, unless ``headers`` replace it. Empty headers are left out."""
    method, path = call.split()
    headers = {"Authorization": f"Bearer {server.token}", **headers}
    with closing(HTTPConnection("127.0.0.1", server.server_address[1], timeout=30)) as connection:
        connection.request(method, path, headers={name: value for name, value in headers.items() if value})
        return connection.getresponse().status


def test_it_listens_on_loopback(server: DashboardServer) -> None:
    assert server.server_address[0] == "127.0.0.1"


def test_its_own_page_passes(server: DashboardServer) -> None:
    assert status_of(server, "GET /", Authorization="") == 200
    assert status_of(server, "GET /api/nodes", Host="localhost:9000", Origin="http://localhost:9000") == PASSED


@pytest.mark.parametrize("authorization", ["", "Bearer", "Bearer wrong", "Bearer é"])
@pytest.mark.parametrize("call", ["GET /api/nodes", "POST /api/services/web/restart"])
def test_the_api_needs_the_token(server: DashboardServer, call: str, authorization: str) -> None:
    assert status_of(server, call, Authorization=authorization) == 401


@pytest.mark.parametrize("host", ["site.example", "localhost.site.example", "127.0.0.1.site.example:80"])
@pytest.mark.parametrize("call", ["GET /", "GET /api/nodes"])
def test_another_host_is_refused(server: DashboardServer, call: str, host: str) -> None:
    assert status_of(server, call, Host=host) == 403


@pytest.mark.parametrize("origin", ["http://site.example", "http://127.0.0.1:1", "null"])
def test_another_origin_is_refused(server: DashboardServer, origin: str) -> None:
    assert status_of(server, "POST /api/services/web/restart", Origin=origin) == 403


@pytest.mark.parametrize(
    "call",
    [
        "GET /api/swarm",
        "GET /api/secrets",
        "POST /api/nodes",
        "POST /api/services/web/update",
        "GET /../server.py",
    ],
)
def test_what_is_not_listed_is_refused(server: DashboardServer, call: str) -> None:
    assert status_of(server, call) == 404


def test_idle_connections_make_room_for_the_page(server: DashboardServer) -> None:
    with ExitStack() as stack:
        address = ("127.0.0.1", server.server_address[1])
        idle = [stack.enter_context(socket.create_connection(address, 30)) for _ in range(MAX_CONNECTIONS)]
        assert status_of(server, "GET /api/nodes") == PASSED
        assert idle[0].recv(1) == b""
