"""Which transport a network gets."""

import pytest

from pyswarm.common.types import NetworkTransport
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.transport.choice import Transports
from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.network import LocalNetwork


def network(transport: NetworkTransport) -> LocalNetwork:
    return LocalNetwork("id", "back", 5, "10.0.5.0/24", "10.0.5.1", 1370, transport)


def test_each_network_gets_the_transport_that_it_asks_for() -> None:
    transports = Transports(Vxlan(1), encrypted=Vxlan(2))
    assert transports.of(network(NetworkTransport.VXLAN)).port == 1
    assert transports.of(network(NetworkTransport.ENCRYPTED)).port == 2


def test_an_encrypted_network_never_falls_back_to_the_clear_transport() -> None:
    with pytest.raises(OverlayError, match="network back is encrypted"):
        Transports(Vxlan()).of(network(NetworkTransport.ENCRYPTED))
