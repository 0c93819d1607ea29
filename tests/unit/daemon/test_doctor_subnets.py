"""The doctor says how to renumber a network that takes addresses from its host."""

from ipaddress import IPv4Network

import pytest

from pyswarm.agent.engine.subnets import BridgeSubnet
from pyswarm.common.types import HostRoute
from pyswarm.daemon.doctor.diagnosis import diagnose
from pyswarm.daemon.doctor.facts import DoctorFacts
from pyswarm.daemon.doctor.subnets import common_range_notes


def host_with(network: str, subnet: str, *routes: HostRoute) -> DoctorFacts:
    bridge = BridgeSubnet(network, IPv4Network(subnet), "own0")
    return DoctorFacts(bridges=(bridge,), routes=(HostRoute(subnet, "own0"), *routes))


@pytest.mark.parametrize(
    ("network", "step"),
    [("shop_default", "compose down"), ("ingress", "--ingress"), ("docker_gwbridge", "drain this node")],
)
def test_a_network_that_overlaps_a_route_gets_the_steps_for_its_kind(network: str, step: str) -> None:
    (problem,) = diagnose(host_with(network, "172.18.0.0/16", HostRoute("172.18.4.0/24", "vpn0")))
    assert "172.18.4.0/24, to which this host has a route (vpn0)" in problem.text
    assert step in problem.text
    assert not problem.broken


def test_a_network_in_the_common_range_gets_a_note_and_no_warning() -> None:
    older = host_with("shop_default", "10.0.1.0/24")
    (note,) = common_range_notes(older)
    assert "10.0.1.0/24 (shop_default)" in note
    assert "compose down" in note
    assert diagnose(older) == []
    assert not list(common_range_notes(host_with("shop_default", "10.213.1.0/24")))
