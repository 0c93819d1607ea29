"""From where the name servers in a container's option ``dns`` are asked."""

import socket

import pytest

from pyswarm.overlay.dns.own_servers import way_to
from pyswarm.overlay.dns.upstream import TIMEOUT_S
from pyswarm.overlay.etcd.model import NetworkEntry

NETWORK = NetworkEntry("n1", "app", 4097, "10.0.1.0/24", "10.0.1.1", 1450)


async def in_container(family: socket.AddressFamily, kind: socket.SocketKind) -> socket.socket:
    return socket.socket(family, kind)


@pytest.mark.parametrize(
    ("addr", "is_asked_in_container", "host_after_s"),
    [
        ("192.0.2.53", True, None),
        ("2001:db8::53", True, None),
        ("127.0.0.1", True, TIMEOUT_S),
        ("10.0.1.53", True, None),
        ("10.0.1.1", False, None),
        ("127.0.0.11", False, None),
        ("169.254.53.53", False, None),
    ],
)
def test_the_way_to_a_server(addr: str, is_asked_in_container: bool, host_after_s: float | None) -> None:
    way = way_to(addr, [NETWORK], in_container)
    assert (way.in_container is not None, way.host_after_s) == (is_asked_in_container, host_after_s)
