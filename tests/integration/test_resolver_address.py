"""The resolver's address on a host that has no state of the cluster yet."""

import socket

import pytest
from support.vips import Container

from pyswarm.common.network.resolver import RESOLVER_SOCKET_PORT
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.mesh.resolver_address import ResolverAddress
from pyswarm.overlay.types.network import RESOLVER_ADDR, RESOLVER_PORT

pytestmark = pytest.mark.integration_netns


def test_queries_reach_the_resolver_beside_a_server_on_port_53_of_all_addresses(container: Container) -> None:
    with entered(container.netns):
        for _daemon in range(2):
            ResolverAddress().put()
    for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
        with container.server(RESOLVER_ADDR, kind, RESOLVER_SOCKET_PORT), container.server("0.0.0.0", kind, 53):
            for addr, server in ((RESOLVER_ADDR, RESOLVER_ADDR), ("127.0.0.1", "0.0.0.0")):
                with entered(container.netns), socket.socket(type=kind) as client:
                    client.settimeout(3)
                    client.connect((addr, RESOLVER_PORT))
                    if kind is socket.SOCK_DGRAM:
                        client.send(b"?")
                    assert client.recv(100).decode() == server
