"""An engine whose firewall is nftables: what its table lets pass, and what the engine does itself."""

import os
from collections.abc import Iterator

import pytest
from support.env import require_binary, require_root, wait_until
from support.mesh_world import HOSTS, World, reached
from support.overlay_net import OverlayHost, Space, run

from pyswarm.overlay.firewall import enginetable
from pyswarm.overlay.linux.netns import entered

pytestmark = pytest.mark.integration_netns
#: The table of engine 29 with the egress bridge, a network of the cluster, and one of the user's whose containers
#: leave under a configured address. Rules for the host's own ports are left out.
ENGINES = """
table ip docker-bridges {
    map filter-forward-in-jumps {
        type ifname : verdict
        elements = { "pswgw" : jump filter-forward-in__pswgw, "pswb4097" : jump filter-forward-in__pswb4097 }
    }
    map filter-forward-out-jumps {
        type ifname : verdict
        elements = { "pswgw" : jump filter-forward-out__pswgw, "pswb4097" : jump filter-forward-out__pswb4097 }
    }
    map nat-postrouting-out-jumps {
        type ifname : verdict
        elements = { "pswgw" : jump nat-postrouting-out__pswgw, "br-lan" : jump nat-postrouting-out__br-lan }
    }
    chain filter-FORWARD {
        type filter hook forward priority filter; policy accept;
        oifname vmap @filter-forward-in-jumps
        iifname vmap @filter-forward-out-jumps
    }
    chain filter-forward-in__pswgw {
        ct state established,related counter accept
        iifname "pswgw" counter drop comment "ICC"
        counter drop comment "UNPUBLISHED PORT DROP"
    }
    chain filter-forward-out__pswgw {
        ct state established,related counter accept
        counter accept comment "OUTGOING"
    }
    chain filter-forward-in__pswb4097 {
        ct state established,related counter accept
        iifname != "pswb4097" counter drop comment "INTERNAL NETWORK INGRESS"
        counter accept comment "ICC"
    }
    chain filter-forward-out__pswb4097 {
        ct state established,related counter accept
        oifname != "pswb4097" counter drop comment "INTERNAL NETWORK EGRESS"
    }
    chain nat-POSTROUTING {
        type nat hook postrouting priority srcnat; policy accept;
        iifname vmap @nat-postrouting-out-jumps
    }
    chain nat-postrouting-out__pswgw {
        oifname != "pswgw" ip saddr 172.18.0.0/16 counter masquerade comment "MASQUERADE"
    }
    chain nat-postrouting-out__br-lan {
        oifname != "br-lan" ip saddr 172.20.0.0/16 counter snat to 192.0.2.1 comment "SNAT"
    }
}
"""
WITHOUT_IPTABLES = "iptables -P FORWARD ACCEPT; iptables -F; iptables -X DOCKER-USER; iptables -t nat -F"


@pytest.fixture
def space() -> Iterator[Space]:
    require_root()
    require_binary("ip", "nsenter", "nft", "iptables")
    made = Space(f"pswent{os.getpid()}")
    yield made
    run("ip", "netns", "del", made.name)


def let_pass(space: Space, wanted: bool) -> int:
    with entered(f"/run/netns/{space.name}"):
        return enginetable.let_pass(wanted)[0]


def forwarding(space: Space) -> list[str]:
    listed = space.sh("nft", "list", "chain", "ip", "docker-bridges", "filter-FORWARD").splitlines()
    return [line.strip() for line in listed if "name" in line or "mark" in line]


def test_the_meshs_packets_pass_before_the_engine_drops_them(space: Space) -> None:
    space.sh("nft", ENGINES)
    engines = forwarding(space)
    assert let_pass(space, True)
    first, second, third, *others = forwarding(space)
    assert first.startswith('iifname "pswin" accept')
    assert second.startswith('oifname "pswin" accept')
    assert third.startswith("ct mark & 0x00003000 == 0x00002000 accept")
    assert others == engines
    assert not let_pass(space, True)
    # Somebody puts a rule before ours.
    space.sh("nft", "insert rule ip docker-bridges filter-FORWARD ct mark 7 drop")
    assert let_pass(space, True)
    assert forwarding(space)[:3] == [first, second, third]
    assert len(forwarding(space)) == 6
    assert "DOCKER-USER" not in space.sh("iptables", "-S")
    assert let_pass(space, False)
    assert len(forwarding(space)) == 3


def test_the_engines_masquerading_is_recognized(space: Space) -> None:
    with entered(f"/run/netns/{space.name}"):
        assert enginetable.masqueraded() == frozenset()
        space.sh("nft", ENGINES)
        assert enginetable.masqueraded() == {"pswgw", "br-lan"}


def test_without_the_engines_nftables_table_the_rules_are_in_iptables(space: Space) -> None:
    assert let_pass(space, True)
    assert "-A DOCKER-USER -i pswin -j ACCEPT" in space.sh("iptables", "-S")


@pytest.fixture
def with_tables(world: World) -> Iterator[World]:
    """Hosts whose engines keep their rules in nftables."""
    yield world
    for host in world.net.hosts:
        host.sh("nft", "add table ip docker-bridges; delete table ip docker-bridges")


def wait_for_rules(host: OverlayHost) -> None:
    """Waits until the mesh's rules are among the engine's. If they do not come, says what a comparison changes."""

    def are_there() -> bool:
        return "pyswarm 2" in host.sh("nft", "list", "chain", "ip", enginetable.TABLE, enginetable.FORWARD)

    try:
        wait_until(are_there, 10, "the mesh's rules among the engine's")
    except pytest.fail.Exception as exc:
        host.show_stacks()
        host.tell("reconcile")
        pytest.fail(f"{exc}; after a comparison they are there: {are_there()}")


def test_published_ports_work_with_an_engine_that_drops_other_ports(
    with_tables: World,
) -> None:
    world = with_tables
    for host in world.net.hosts:
        host.sh("nft", ENGINES)
        host.sh("sh", "-ec", WITHOUT_IPTABLES)
        wait_for_rules(host)
    for addr in HOSTS:
        assert reached(world.net.switch, addr, 8080) == {"a", "b"}
        for space in (world.one, world.a, world.c):
            assert reached(space, addr, 8080) == {"a", "b"}, f"{space.name} -> {addr}"
    for host in world.net.hosts:
        assert "DOCKER-USER" not in host.sh("iptables", "-S")
        assert "pyswarm_way_out" not in host.sh("nft", "list", "tables")
    # The engine is restarted, and recreates its table.
    world.one.sh("nft", f"delete table ip docker-bridges; {ENGINES}")
    wait_until(lambda: reached(world.net.switch, HOSTS[0], 8080) == {"a", "b"}, 10, "host 1 leads again")
