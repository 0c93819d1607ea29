"""What a report on a host's data plane consists of: differences, answers to probes, names of addresses."""

import socket
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pyswarm.common.errors import InvalidArgument, NotFound
from pyswarm.common.types import Finding
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import (
    EndpointEntry,
    NetworkEntry,
    NodeEntry,
    OverlayState,
    ServiceEntry,
    ServiceNetwork,
)
from pyswarm.overlay.forwarding.reconcile import NetworkOutcome
from pyswarm.overlay.forwarding.service import pass_findings
from pyswarm.overlay.linux.ping import checksum, echo_request, read_reply
from pyswarm.overlay.mesh.plan import probe_addrs
from pyswarm.overlay.mesh.reconcile import MeshOutcome
from pyswarm.overlay.state.netmap import network_map
from pyswarm.overlay.types.findings import (
    MAX_LINES,
    listing_findings,
    mesh_findings,
    network_findings,
    vip_findings,
)
from pyswarm.overlay.types.mesh import (
    BlockPolicy,
    DelPolicy,
    DelRule,
    KernelMesh,
    MeshRoute,
    MeshRule,
    PutAddr,
    PutRoute,
    PutRule,
)
from pyswarm.overlay.types.network import (
    BridgeLink,
    CreateVxlan,
    DelFdbMaster,
    DelFdbSelf,
    DelNeighbour,
    KernelNetwork,
    LocalNetwork,
    PutFdbMaster,
    PutFdbSelf,
    PutNeighbour,
    SetLink,
    VxlanParams,
)

A, B = "02:42:0a:00:01:02", "02:42:0a:00:01:03"
LISTING = """table ip pyswarm_mesh {
	chain lead_in {
		type nat hook prerouting priority -105; policy accept;
		meta l4proto tcp dnat to 10.0.0.2:80
	}

	set members {
		type ipv4_addr
	}
}"""


def told(findings: list[Finding]) -> set[tuple[str, str, str]]:
    return {(f.kind, f.what, f.text) for f in findings}


def test_entries_are_missing_wrong_or_surplus() -> None:
    have = KernelNetwork(
        BridgeLink("pswb5", 3, True), None, {A: "?192.0.2.9", B: "192.0.2.2"}, {B: True}, {"10.0.1.9": A}
    )
    ops = [
        PutFdbSelf("pswv5", A, "192.0.2.1"),
        PutFdbMaster("pswv5", A),
        DelFdbSelf("pswv5", B),
        DelFdbMaster("pswv5", B),
        PutNeighbour("pswb5", "10.0.1.2", A),
        PutNeighbour("pswb5", "10.0.1.9", B),
        DelNeighbour("pswb5", "10.0.1.7"),
        SetLink("pswv5", mtu=1450, up=True),
    ]
    found = network_findings(ops, have, "app")
    assert told(found) == {
        ("fdb", "wrong", f"{A} behind 192.0.2.1 on pswv5"),
        ("fdb", "missing", f"{A} of the bridge's port pswv5"),
        ("fdb", "surplus", f"{B} behind 192.0.2.2 on pswv5"),
        ("fdb", "surplus", f"{B} of the bridge's port pswv5"),
        ("neighbour", "missing", f"10.0.1.2 is {A} on pswb5"),
        ("neighbour", "wrong", f"10.0.1.9 is {B} on pswb5"),
        ("neighbour", "surplus", "10.0.1.7 is ? on pswb5"),
        ("device", "wrong", "pswv5: MTU, down"),
    }
    assert {f.network for f in found} == {"app"}
    made = CreateVxlan("pswv5", VxlanParams(5, "192.0.2.3", 4789, 2), 1450, "pyswarm:n")
    assert told(network_findings([made], KernelNetwork(), "app")) == {("device", "missing", "pswv5")}


def test_findings_of_the_tunnel_name_rules_and_routes() -> None:
    route = MeshRoute(254, "169.254.224.2", src="169.254.224.1")
    ops = [
        PutAddr("pswin", "169.254.224.1"),
        PutRoute(route),
        PutRoute(MeshRoute(4095002, "0.0.0.0", via="169.254.224.2")),
        PutRule(MeshRule(101, "lookup", 4095000, 0x2000, 0x2000)),
        DelRule(MeshRule(102, "goto", 4500, 0x1000, 0x1000, invert=True)),
    ]
    assert told(mesh_findings(ops, KernelMesh(routes=(MeshRoute(254, "169.254.224.2"),)))) == {
        ("address", "missing", "169.254.224.1 on pswin"),
        ("route", "wrong", "169.254.224.2 in table 254"),
        ("route", "missing", "default via 169.254.224.2 in table 4095002"),
        ("rule", "missing", "101: mark 0x2000/0x2000 lookup 4095000"),
        ("rule", "surplus", "102: not mark 0x1000/0x1000 goto 4500"),
    }


def test_a_surplus_policy_is_a_finding() -> None:
    removal = DelPolicy(BlockPolicy("10.0.0.0/24", outbound=True))
    assert told(mesh_findings([removal], KernelMesh())) == {("rule", "surplus", "the XFRM policy for 10.0.0.0/24")}


def test_findings_of_tables_name_lines_and_chains() -> None:
    assert told(listing_findings("t", LISTING, None)) == {("table", "missing", "t")}
    seen = LISTING.replace("10.0.0.2:80", "10.0.0.9:80")
    assert told(listing_findings("t", LISTING, seen)) == {
        ("table", "missing", "t chain lead_in: meta l4proto tcp dnat to 10.0.0.2:80"),
        ("table", "surplus", "t chain lead_in: meta l4proto tcp dnat to 10.0.0.9:80"),
    }
    twice = LISTING.replace("\t\ttype ipv4_addr\n", "\t\ttype ipv4_addr\n" * 2)
    assert told(listing_findings("t", LISTING, twice)) == {("table", "surplus", "t set members: type ipv4_addr")}
    swapped = "\n".join(
        reversed([line for line in LISTING.splitlines() if "chain" not in line and "set" not in line])
    )
    assert listing_findings("t", swapped, "\n".join(reversed(swapped.splitlines())))[0].what == "wrong"
    assert len(listing_findings("t", "\n".join(map(str, range(99))), "")) == MAX_LINES


def test_findings_of_virtual_ips_name_the_task() -> None:
    want = {"10.0.0.254": ("10.0.0.2", "10.0.0.3"), "10.0.0.253": ("10.0.0.4",)}
    seen = {"10.0.0.254": ("10.0.0.2",), "10.0.0.250": ()}
    assert told(vip_findings(want, seen, "web.1")) == {
        ("vip", "wrong", "10.0.0.254 for web.1 leads to 10.0.0.2"),
        ("vip", "missing", "10.0.0.253 for web.1"),
        ("vip", "surplus", "10.0.0.250 for web.1"),
    }
    assert told(vip_findings(want, None, "web.1")) == {("vip", "missing", "the table of web.1")}


def test_networks_that_could_not_be_repaired_are_reported() -> None:
    network = LocalNetwork("n1", "app", 5, "10.0.1.0/24", "10.0.1.1", 1450)
    outcome = NetworkOutcome(failures={"n1": OverlayError("no bridge")}, unknown=["back"], compared=7)
    look = pass_findings([network], outcome, MeshOutcome(compared=3), "iptables refused")
    assert look.compared == 10
    assert [(f.network, f.repaired) for f in look.failed] == [("app", False), ("back", False), ("", False)]
    assert pass_findings([network], NetworkOutcome(), MeshOutcome(), "").failed == []


# --- probes


def test_the_kernels_answer_to_an_echo_is_parsed() -> None:
    """These bytes were captured: an answer to request 1 of sender 0x54be."""
    answer = bytes.fromhex("450000543d430000400127580a0001070a00010800005cbe54be00011c4186c3" + "00" * 52)
    assert read_reply(answer, 0x54BE) == 1
    assert read_reply(answer, 0x54BF) is None, "somebody else's"
    for cut in range(len(answer) - 56):
        assert read_reply(answer[:cut], 0x54BE) is None
    request = echo_request(0x54BE, 3)
    assert checksum(request) == 0, "a sum over all of it, its own included"
    assert read_reply(b"\x45" + bytes(19) + request, 0x54BE) is None, "a request is no answer"
    assert read_reply(b"\x60" + answer[1:], 0x54BE) is None


@given(st.binary(max_size=80), st.integers(0, 0xFFFF))
def test_any_packet_is_read_as_an_echo_reply_or_ignored(packet: bytes, ident: int) -> None:
    assert read_reply(packet, ident) is None or packet[(packet[0] & 0xF) * 4] == 0


def test_an_echo_comes_back_through_a_real_socket() -> None:
    """The kernel verifies the checksum, as it answers only valid requests."""
    try:
        sock = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
    except PermissionError:
        pytest.skip("needs root")
    with sock:
        sock.settimeout(2)
        sock.sendto(echo_request(77, 5), ("127.0.0.1", 0))
        while (number := read_reply(sock.recv(2048), 77)) is None:
            pass
    assert number == 5


def test_hosts_are_probed_by_their_address_in_the_mesh() -> None:
    def nodes(*indexes: int) -> OverlayState:
        return OverlayState(
            nodes={f"n{n}": NodeEntry(f"n{n}", f"h{n}", f"192.0.2.{n}", i) for n, i in enumerate(indexes, 1)}
        )

    assert probe_addrs(nodes(1, 2, 0), "n1") == {"n2": "169.254.224.2", "n3": ""}
    assert probe_addrs(nodes(0, 2), "n1") == {"n2": ""}, "without a number of its own"
    assert probe_addrs(nodes(1), "n9") == {"n1": ""}


# --- names


STATE = OverlayState(
    nodes={"n1": NodeEntry("n1", "h1", "192.0.2.1")},
    networks={
        n: NetworkEntry(n, name, vni, "10.0.1.0/24", "10.0.1.1", 1450)
        for n, name, vni in (("net1", "app", 5), ("net2", "back", 6))
    },
    endpoints={
        ("net1", "t1"): EndpointEntry("t1", "net1", "10.0.1.2", A.upper(), "n1", "s1", "web", 3),
        ("net2", "t1"): EndpointEntry("t1", "net2", "10.0.1.2", B, "n1", "s1", "web", 3),
        ("net1", "t2"): EndpointEntry("t2", "net1", "10.0.1.3", B, "n9"),
        ("net1", "t3"): EndpointEntry("t3", "net1", "10.0.1.4", B, "n1", names=("mine", "db")),
    },
    services={"s1": ServiceEntry("s1", "web", (ServiceNetwork("net1", "10.0.1.254"), ServiceNetwork("net2")))},
)


def test_addresses_of_a_network_have_names() -> None:
    found = network_map(STATE, "app", "eth0", 4789, {"net1"})
    assert (found.vni, found.device, found.port, found.hosts) == (5, "eth0", 4789, {"192.0.2.1": "h1"})
    assert [(e.addr, e.mac, e.name, e.node) for e in found.entries] == [
        ("10.0.1.1", "", "gateway", ""),
        ("10.0.1.254", "", "web", ""),
        ("10.0.1.2", A, "web.3", "h1"),
        ("10.0.1.3", B, "t2", "n9"),
        ("10.0.1.4", B, "mine", "h1"),
    ]
    elsewhere = network_map(STATE, "net2", "", 1, {"net1"})
    assert (found.here, elsewhere.name, elsewhere.here) == (True, "back", False)
    with pytest.raises(NotFound, match="network nonet not found"):
        network_map(STATE, "nonet", "", 1, ())
    with pytest.raises(InvalidArgument, match="ambiguous"):
        network_map(STATE, "net", "", 1, ())
    with pytest.raises(OverlayError, match="not received"):
        network_map(None, "app", "", 1, ())


def test_the_header_of_an_echo_is_as_in_rfc_792() -> None:
    kind, code, _, ident, number = struct.unpack_from("!BBHHH", echo_request(7, 9))
    assert (kind, code, ident, number) == (8, 0, 7, 9)
