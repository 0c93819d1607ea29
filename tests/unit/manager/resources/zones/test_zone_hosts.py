"""Which address of a host is published in a DNS zone."""

import pytest

from pyswarm.common.types import Node
from pyswarm.manager.resources.zones.hosts import address_of

_WITHOUT_PUBLIC_ADDRESS = Node(id="h1", underlay_addr="192.168.1.10")


@pytest.mark.parametrize("zone", ["home.arpa", "lab.home.arpa", "corp.internal"])
def test_a_private_zone_gets_the_advertised_address(zone: str) -> None:
    assert address_of(_WITHOUT_PUBLIC_ADDRESS, zone) == "192.168.1.10"


@pytest.mark.parametrize("zone", ["example.org", "myhome.arpa"])
def test_a_public_zone_gets_no_private_address(zone: str) -> None:
    assert address_of(_WITHOUT_PUBLIC_ADDRESS, zone) == ""
