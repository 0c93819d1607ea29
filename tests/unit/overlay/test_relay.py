"""Which addresses hosts behind NAT get, and which path is chosen to them."""

from collections.abc import Mapping
from ipaddress import ip_address, ip_network
from itertools import permutations
from pathlib import Path

import pytest
from msgspec.structs import replace

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.overlay.etcd.model import MAX_MESH_INDEX, NodeEntry
from pyswarm.overlay.types.wireguard import relayed_addr
from pyswarm.overlay.wireguard import relay
from pyswarm.overlay.wireguard.relaying import Relaying

M1 = NodeEntry("m1", "m1", "203.0.113.1", 1, wireguard_key="k1", relay=True)
M2 = NodeEntry("m2", "m2", "203.0.113.2", MAX_MESH_INDEX, wireguard_key="k2", relay=True)
HOME = NodeEntry("home", "home", "192.168.1.2", 3, wireguard_key="k3", public_addr="198.51.100.3")
OFFICE = NodeEntry("office", "office", "192.168.1.2", 4, wireguard_key="k4", public_addr="198.51.100.4")
NODES = {node.node_id: node for node in (M1, M2, HOME, OFFICE)}
TO_MANAGERS = {"169.254.208.1": 0.1, "169.254.223.254": 0.1}
DIRECT, VIA_M1, VIA_M2 = "169.254.208.4", "10.0.16.4", "10.255.224.4"


def owners(own: NodeEntry, addr: str) -> list[NodeEntry]:
    """The peers to which WireGuard on ``own`` sends ``addr``, and from which it accepts it."""
    relays = relay.relays_among(NODES.values())
    allowed = (
        (peer, net) for peer in NODES.values() if peer != own for net in relay.allowed_ips(own, peer, relays)
    )
    return [peer for peer, net in allowed if ip_address(addr) in ip_network(net)]


def test_every_pair_has_a_path_through_every_other_manager() -> None:
    for source, via, target in permutations(NODES.values(), 3):
        if via.relay:
            src, dst = (relayed_addr(via.mesh_index, end.mesh_index) for end in (source, target))
            assert (owners(source, dst), owners(via, src)) == ([via], [source])
            assert (owners(via, dst), owners(target, src)) == ([target], [via])


def test_nobody_relays_or_probes_without_nat() -> None:
    assert relay.relays_among([M1, M2]) == []
    assert relay.probed_peers(M1, [M2, HOME]) == [HOME]


@pytest.mark.parametrize(
    ("own", "peer", "addr"),
    [
        (HOME, M1, "203.0.113.1"),
        (M1, HOME, "198.51.100.3"),
        (OFFICE, HOME, "198.51.100.3"),
        (replace(HOME, underlay_addr="192.168.1.9"), HOME, "192.168.1.2"),
        (M1, replace(HOME, underlay_addr="172.16.0.3", advertise_addr="192.168.1.2"), "172.16.0.3"),
    ],
)
def test_the_endpoint_of_a_peer(own: NodeEntry, peer: NodeEntry, addr: str) -> None:
    assert relay.endpoint_addr(own, peer) == addr


async def test_a_peer_is_relayed_by_a_manager_that_works_until_it_answers_directly(tmp_path: Path) -> None:
    answering: dict[str, float] = {}
    changes: list[Mapping[str, int]] = []

    async def probe(addrs: list[str]) -> Mapping[str, float]:
        return {addr: round_trip_s for addr, round_trip_s in (TO_MANAGERS | answering).items() if addr in addrs}

    def started() -> Relaying:
        new = Relaying("home", SystemClock(), probe, tmp_path / "relays", changes.append)
        new.update(NODES)
        return new

    relaying = started()
    for answering, expected in (  # noqa: B007 - ``probe`` reads it
        ({VIA_M1: 0.2, VIA_M2: 0.1}, None),  # one lost probe changes nothing
        ({VIA_M1: 0.2, VIA_M2: 0.1}, M2.mesh_index),
        ({VIA_M1: 0.1, VIA_M2: 0.2}, M2.mesh_index),
        ({}, M2.mesh_index),
        ({VIA_M1: 0.2}, M1.mesh_index),
    ):
        await relaying.probe_once()
        assert relaying.relayed.get("office") == expected

    restarted = started()
    assert restarted.relayed == {"office": M1.mesh_index}
    answering = {DIRECT: 0.3, VIA_M1: 0.2}
    await restarted.probe_once()
    assert changes == [{"office": M2.mesh_index}, {"office": M1.mesh_index}, {}]
