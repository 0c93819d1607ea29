"""The probes of other hosts: the search for a path's MTU, and the results on several transports."""

from collections.abc import Collection

from hypothesis import given
from hypothesis import strategies as st

from pyswarm.common.types import NetworkTransport
from pyswarm.overlay.checks.hosts import TransportPaths, host_paths, narrow_transports, oversized, probe_result
from pyswarm.overlay.checks.pathmtu import path_mtus
from pyswarm.overlay.etcd.model import NetworkEntry, NodeEntry, OverlayState
from pyswarm.overlay.linux.ping import Request
from pyswarm.overlay.transport.choice import Transports
from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.echo import Echo
from pyswarm.overlay.types.network import LocalNetwork, Underlay

LOST = Echo(error="no answer")


@given(st.integers(84, 9000), st.integers(576, 9000))
def test_the_mtu_of_a_path_is_found_in_few_rounds(limit_bytes: int, full_bytes: int) -> None:
    limits, rounds = {"narrow": limit_bytes, "wide": 9000, "down": 0}, []

    def send(requests: Collection[Request], _device: str, _timeout_s: float) -> dict[Request, Echo]:
        rounds.append(requests)
        return {(addr, size): Echo() if size <= limits[addr] else LOST for addr, size in requests}

    assert path_mtus(limits, "", full_bytes, send) == {"narrow": min(limit_bytes, full_bytes), "wide": full_bytes}
    assert len(rounds) <= 5


def test_full_size_packets_that_are_lost_at_first_are_no_narrow_path() -> None:
    rounds = []

    def send(requests: Collection[Request], _device: str, _timeout_s: float) -> dict[Request, Echo]:
        rounds.append(requests)
        return {(addr, size): LOST if size > 1000 and len(rounds) < 3 else Echo() for addr, size in requests}

    assert path_mtus(["a"], "", 1450, send) == {"a": 1450}


def test_a_host_that_answers_on_one_transport_only_is_reported_with_the_other() -> None:
    clear = TransportPaths({"n2": "a"}, {"n2": "vxlan"}, "one", 1450)
    encrypted = TransportPaths({"n2": "b"}, {"n2": "wireguard"}, "two", 1370)
    result = probe_result("n2", [(clear, {"n2": Echo(0.001)}), (encrypted, {"n2": LOST})])
    assert (result.ok, result.error) == (False, "no answer over wireguard")
    assert [(each.name, each.ok) for each in result.transports] == [("vxlan", True), ("wireguard", False)]
    assert probe_result("n2", [(clear, {"n2": LOST}), (encrypted, {"n2": LOST})]).error == "no answer"
    assert probe_result("n3", [(clear, {"n2": LOST})]).error == "no number in the mesh yet"


def test_a_network_whose_packets_cannot_leave_the_host_is_named() -> None:
    networks = [LocalNetwork(f"id{mtu}", f"net{mtu}", 5, "10.0.1.0/24", "10.0.1.1", mtu) for mtu in (1350, 1450)]
    (found,) = oversized(networks, Underlay("192.0.2.1", 2, 1400), Transports(Vxlan()))
    assert (found.network, found.repaired, "only 1350 bytes" in found.text) == ("net1450", False, True)


def test_a_routed_network_adds_a_path_without_a_tunnel() -> None:
    network = NetworkEntry("id", "app", 4097, "10.0.1.0/24", "10.0.1.1", 1500, transport=NetworkTransport.ROUTED)
    state = OverlayState(networks={"id": network})
    _, routed = host_paths(state, "n1", Underlay("192.0.2.1", 2, 1500), Transports(Vxlan()))
    assert (routed.device, routed.mtu) == ("", 1500)


def test_lost_large_packets_count_only_if_a_network_sends_such_packets() -> None:
    nodes = {f"n{n}": NodeEntry(f"n{n}", f"h{n}", f"192.0.2.{n}", n) for n in (1, 2)}

    def lost_sizes(*networks: NetworkEntry) -> list[int]:
        state = OverlayState(nodes=nodes, networks={network.network_id: network for network in networks})
        (paths,) = host_paths(state, "n1", Underlay("192.0.2.1", 2, 9001), Transports(Vxlan()))
        result = probe_result("n2", [(paths, {"n2": Echo(size_bytes=84)})])
        return [probe.mtu for probe in narrow_transports(result)]

    assert lost_sizes() == []
    assert lost_sizes(NetworkEntry("id", "app", 4097, "10.0.1.0/24", "10.0.1.1", 1450)) == [1450]
