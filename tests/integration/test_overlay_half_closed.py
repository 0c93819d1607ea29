"""A client that has closed its side of a connection may wait long for the reply. The tests read for how long the
kernel will keep translating it."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.env import wait_until
from support.mesh_world import HOSTS, A, World
from support.overlay_net import Space
from support.vips import ADDRS, VIP, Container, bring

from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.vips.namespace import Namespace

pytestmark = [pytest.mark.integration_netns, pytest.mark.long]

TEN_MINUTES_S = 600
SETTING = Path("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait")


def netns(space: Space) -> str:
    return f"/run/netns/{space.name}"


@contextmanager
def half_closed(client_netns: str, to: tuple[str, int], server_netns: str, port: int) -> Iterator[int]:
    """Yields the port of a client whose request the server has read to its end. Then the reply has to arrive."""
    with entered(server_netns):
        server = socket.create_server(("", port))
    with server:
        with entered(client_netns):
            client = socket.create_connection(to, timeout=5)
        with client, server.accept()[0] as served:
            client.shutdown(socket.SHUT_WR)
            assert served.recv(1) == b""
            yield client.getsockname()[1]
            served.sendall(b"reply")
            assert client.recv(9) == b"reply"


def left_s(namespace: str, client_port: int) -> int:
    """Returns for how long the kernel keeps the half-closed flow of this client."""

    def timeouts() -> list[int]:
        with entered(namespace):
            flows = [line.split() for line in Path("/proc/thread-self/net/nf_conntrack").read_text().splitlines()]
        return [int(words[4]) for words in flows if words[5] == "CLOSE_WAIT" and f"sport={client_port}" in words]

    wait_until(lambda: bool(timeouts()), 5, "the server acknowledges the end of the request")
    return min(timeouts())


def test_through_a_virtual_ip(container: Container) -> None:
    bring(Namespace.of_process(container.pid, ADDRS), {VIP: ADDRS[1:]}, None)
    with half_closed(container.netns, (VIP, 82), container.netns, 82) as port:
        assert left_s(container.netns, port) > TEN_MINUTES_S


def test_a_containers_own_timeout_stays(container: Container) -> None:
    with entered(container.netns):
        SETTING.write_text("20")
    Namespace.of_process(container.pid, ADDRS)
    with entered(container.netns):
        assert int(SETTING.read_text()) == 20


@pytest.mark.parametrize("client", ["outside", "host", "container"])
@pytest.mark.parametrize("entry", [0, 1], ids=["the task's host", "another host"])
def test_through_a_published_port(world: World, client: str, entry: int) -> None:
    world.update({A: ("n1", True)}, [("tcp", 8082, 82)])
    space = {"outside": world.net.switch, "host": world.net.hosts[entry], "container": world.c}[client]
    translating = [world.one, world.net.hosts[entry], *([world.three] if client == "container" else [])]
    with half_closed(netns(space), (HOSTS[entry], 8082), netns(world.a), 82) as port:
        for host in translating:
            assert left_s(netns(host), port) > TEN_MINUTES_S
            assert int(host.sh("cat", str(SETTING))) == 60, "the host's own timeout"
