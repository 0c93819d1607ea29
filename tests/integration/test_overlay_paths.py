"""Whether a host detects that a container on another host cannot be reached, although that host can."""

from typing import Any

import pytest
from support.mesh_world import B, World
from support.overlay_net import mac_of

pytestmark = pytest.mark.integration_netns


def unanswered(world: World) -> tuple[int, list[tuple[str, str, str]]]:
    """Returns how many containers host 1 asks, and which do not answer."""
    checked = world.one.tell("check")
    assert all(way["Ok"] for way in checked["Reached"]), "the hosts reach each other"
    silent = [(each["Network"], each["Addr"], each["NodeID"]) for each in checked.get("Unanswered", ())]
    return checked["Asked"], silent


def test_a_container_that_drops_all_packets_still_counts_as_reachable(world: World) -> None:
    world.b.sh("sh", "-c", "echo 1 > /proc/sys/net/ipv4/icmp_echo_ignore_all")
    world.b.sh("iptables", "-A", "INPUT", "-j", "DROP")
    try:
        assert unanswered(world) == (1, [])
    finally:
        world.b.sh("iptables", "-F", "INPUT")
        world.b.sh("sh", "-c", "echo 0 > /proc/sys/net/ipv4/icmp_echo_ignore_all")


def test_a_container_with_a_wrong_mac_address_is_reported(world: World) -> None:
    world.b.ip("link", "set", "eth0", "address", "9e:00:00:00:00:01")
    try:
        assert unanswered(world) == (1, [("app", B, "n2")])
    finally:
        world.b.ip("link", "set", "eth0", "address", mac_of(B))
    assert unanswered(world) == (1, [])


def test_a_container_whose_host_drops_the_networks_frames_is_reported(world: World) -> None:
    """The tunnel itself, which all networks share, still works between the hosts."""
    drop = "@th,96,24 4097 udp dport 4789 drop"
    world.two.sh("nft", "add table ip other; add chain ip other in { type filter hook input priority -50 ; }")
    world.two.sh("nft", f"add rule ip other in {drop}")
    try:
        assert unanswered(world) == (1, [("app", B, "n2")])
    finally:
        world.two.sh("nft", "delete table ip other")


def test_a_path_that_silently_drops_large_packets_is_named_with_the_size_that_passes(world: World) -> None:
    def sizes(checked: Any) -> dict[str, list[tuple[str, int, int]]]:
        return {
            host["NodeID"]: [(each["Name"], each["Mtu"], each["PathMtu"]) for each in host["Transports"]]
            for host in checked["Reached"]
        }

    assert sizes(world.one.tell("check"))["n2"] == [("vxlan", 1450, 1450)]
    world.two.sh("nft", "add table ip other; add chain ip other in { type filter hook input priority -50 ; }")
    world.two.sh("nft", "add rule ip other in ip length > 1400 drop")
    try:
        checked = world.one.tell("check")
    finally:
        world.two.sh("nft", "delete table ip other")
    assert sizes(checked) == {"n2": [("vxlan", 1450, 1350)], "n3": [("vxlan", 1450, 1450)]}
    (text,) = [each["Text"] for each in checked["Findings"] if each["Kind"] == "mtu"]
    assert text.startswith("the vxlan path to n2 passes packets of 1350 bytes, but not of 1450")
    assert "mtu = 1350" in text
