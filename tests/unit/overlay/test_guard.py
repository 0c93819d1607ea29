"""Whose frames a host accepts and forwards, and what keeps networks apart."""

from pyswarm.overlay.firewall.iptables import leaving_masqueraded
from pyswarm.overlay.mesh.guard import guard_table
from pyswarm.overlay.mesh.masquerade import stand_in
from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.network import Underlay
from pyswarm.overlay.types.nftables import NftTable


def guard(**given: object) -> NftTable:
    """The guard of the first of two hosts, which has one of two networks."""
    members = ("192.0.2.1", "192.0.2.2")
    rest = {
        "attached": (4096,),
        "networks": {4096: False, 4097: False},
        "transport": Vxlan(),
        "closed": False,
        **given,
    }
    return guard_table(members=members, here=Underlay("192.0.2.1", 2, 1500, "br0"), **rest)  # type: ignore[arg-type]


def test_a_host_accepts_frames_only_from_members_and_not_from_containers() -> None:
    chains = guard().chains
    assert chains["arrive"].rules[0] == "udp dport 4789 jump arriving"
    assert chains["arriving"].rules == (
        "ip saddr != @members jump refuse_here",
        "ip daddr != 192.0.2.1 jump refuse_here",
        # A host whose own address is on a bridge accepts members' frames from it.
        'iifname "br0" accept',
        'meta iifkind "bridge" jump refuse_here',
    )
    assert chains["refuse_here"].rules == ("@th,96,24 { 4095, 4096 } drop",), "others' VXLANs are not ours"


def test_a_host_forwards_frames_between_members_but_none_from_containers() -> None:
    chains = guard().chains
    assert chains["pass"].rules[0] == "udp dport 4789 ip daddr @members jump passing"
    assert chains["passing"].rules == (
        "ip saddr != @members jump refuse_for_all",
        'iifname != "br0" meta iifkind "bridge" jump refuse_for_all',
    )
    assert chains["refuse_for_all"].rules == ("@th,96,24 { 4095, 4096, 4097 } drop",), "the other host has both"


def test_networks_are_kept_apart() -> None:
    table = guard()
    _, into, out, onto, _ = table.chains["pass"].rules
    assert 'oifname "pswb*"' in into, "a container that claims to be of another network"
    assert "iifname . oifname != @within" in out
    assert set(table.sets["within"].elements) == {'"pswb4096" . "pswb4096"', '"pswb4097" . "pswb4097"'}
    assert onto == 'ct state new oifname { "pswgw", "docker_gwbridge" } ct status & dnat == 0 drop'


def test_from_internal_networks_the_host_answers_names_only() -> None:
    table = guard(networks={4096: False, 5000: True})
    assert set(table.sets["internal"].elements) == {'"pswb5000"'}
    assert table.chains["arrive"].rules[-1] == 'iifname "pswb*" ct state new iifname @internal jump names_only'
    names, rest = table.chains["names_only"].rules
    assert names == "ip daddr 169.254.53.53 meta l4proto { tcp, udp } th dport 253 accept"
    assert rest == "drop"
    # A container without egress bridge reaches the host only at its address on the network's bridge.
    forged, asked = table.chains["ask"].rules
    assert forged.endswith("th dport { 53, 253 } fib daddr type local fib saddr . iif oif missing drop")
    assert "iifname @internal fib daddr type local" in asked
    assert asked.endswith("th dport 53 dnat to 169.254.53.53:253")
    # Replies to clients of a port that such a task publishes may pass.
    assert table.chains["leave"].rules[-1] == "ct direction original iifname @internal drop"


def test_the_engines_masquerading_rules_are_recognized() -> None:
    listing = [
        "-P POSTROUTING ACCEPT",
        "-A POSTROUTING -s 172.18.0.0/16 -d 10.0.0.0/8 -j ACCEPT",
        "-A POSTROUTING -s 172.18.0.0/16 ! -o pswgw -j MASQUERADE",
        "-A POSTROUTING -s 172.18.0.2/32 -d 172.18.0.2/32 -p tcp -m tcp --dport 80 -j MASQUERADE",
    ]
    assert leaving_masqueraded(listing) == {"pswgw"}
    assert leaving_masqueraded(listing[:2]) == set()
    assert stand_in(["pswgw"]).chains["outside"].rules == ('iifname "pswgw" oifname != "pswgw" masquerade',)
