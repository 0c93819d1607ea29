"""An IPv6 relay in front of the real routing mesh, on hosts made of namespaces."""

import socket
from pathlib import Path

import pytest
from support.env import require_binary, wait_until
from support.mesh_world import OFTEN, A, B, World

from pyswarm.overlay.ipv6.plan import RelayPort
from pyswarm.overlay.ipv6.process import RelayProcesses
from pyswarm.overlay.linux.netns import entered

pytestmark = pytest.mark.integration_netns


def ask_over_tcp() -> str:
    """Returns the name of the task that answers."""
    with socket.create_connection(("::1", 8080), timeout=10) as client:
        return client.recv(100).decode().partition(" ")[0]


def ask_over_udp(client: socket.socket) -> str:
    client.send(b"?")
    return client.recv(100).decode().partition(" ")[0]


@pytest.mark.parametrize("index", [0, 2], ids=["host with a task", "host without a task"])
async def test_ipv6_clients_reach_all_tasks_and_follow_them(world: World, tmp_path: Path, index: int) -> None:
    require_binary("docker-proxy")
    relays = RelayProcesses(tmp_path)
    with (
        entered(f"/run/netns/{world.net.hosts[index].name}"),
        socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as client,
    ):
        try:
            await relays.start(RelayPort("tcp", 8080))
            await relays.start(RelayPort("udp", 5300))
            assert {ask_over_tcp() for _ in range(OFTEN)} == {"a", "b"}
            client.settimeout(10)
            client.connect(("::1", 5300))
            world.update({A: ("n1", True), B: ("n2", False)})
            wait_until(lambda: ask_over_udp(client) == "a", 10, "the client reaches the ready task")
            world.update({A: ("n1", False), B: ("n2", True)})
            wait_until(lambda: ask_over_udp(client) == "b", 10, "the same client moves to the other task")
        finally:
            await relays.remove_all()
