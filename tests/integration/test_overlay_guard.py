"""What a host accepts, forwards and keeps apart, in a real kernel: other hosts' frames, networks, the egress
bridge."""

import sys

import pytest
from support.capture import capture, read_until
from support.env import wait_until
from support.mesh_net import Server, ask, mesh_state
from support.mesh_world import CLIENT, HOSTS, NODES, PLACED, PORTS, A, World, reached
from support.overlay_net import NETWORK, VNI, VXLAN, OverlayHost, Space

from pyswarm.overlay.api import RESOLVER_ADDR

pytestmark = pytest.mark.integration_netns

_QUERY = """
import sys, dnslib
dnslib.DNSRecord.question("web").send(sys.argv[1], timeout=3)
print("answered")
"""


def test_frames_of_a_machine_outside_the_cluster_are_dropped(world: World) -> None:
    """Another machine on the same wire poses as host 2, and sends to a published port with any sender."""
    stranger, posed = world.net.switch, "0e:fe:00:00:00:02"
    made = ["type", "vxlan", "id", "4095", "local", CLIENT, "dstport", "4789", "nolearning"]
    stranger.ip("link", "add", "forged", "address", posed, *made)
    stranger.ip("addr", "add", "169.254.224.2/32", "dev", "forged")
    stranger.ip("link", "set", "forged", "up")
    stranger.sh("bridge", "fdb", "add", "0e:fe:00:00:00:01", "dev", "forged", "dst", HOSTS[0], "self", "permanent")
    stranger.ip(
        "neigh", "add", "169.254.224.1", "lladdr", "0e:fe:00:00:00:01", "dev", "forged", "nud", "permanent"
    )
    stranger.ip("route", "add", f"{A}/32", "via", "169.254.224.1", "dev", "forged", "onlink")

    try:
        with capture(world.one.name, "-i", "pswin", "tcp and dst port 80") as lines:
            assert ask(stranger, A, 80, timeout_s=0.5) == ("error", "TimeoutError")
            assert reached(world.three, HOSTS[2], 8080) == {"a", "b"}, "a member's arrive"
            assert "169.254.224.2" not in read_until(lines, "169.254.224.3")
    finally:
        stranger.ip("link", "del", "forged")


#: Sends a frame of a cluster network in UDP. Arguments: the VNI, the sender's MAC in the frame, and for each
#: packet its destination and source (empty: its own address).
_FORGER = """
import socket, struct, sys
inner = bytes.fromhex("ffffffffffff" + sys.argv[2].replace(":", "") + "88b5") + bytes(46)
frame = struct.pack("!II", 0x08000000, int(sys.argv[1]) << 8) + inner
for pair in sys.argv[3:]:
    to, _, posed = pair.partition("=")
    if not posed:
        socket.socket(type=socket.SOCK_DGRAM).sendto(frame, (to, 4789))
        continue
    raw = socket.socket(type=socket.SOCK_RAW, proto=socket.IPPROTO_RAW)
    udp = struct.pack("!HHHH", 40000, 4789, 8 + len(frame), 0) + frame
    addrs = socket.inet_aton(posed) + socket.inet_aton(to)
    raw.sendto(struct.pack("!BBHHHBBH", 0x45, 0, 0, 0, 0, 64, 17, 0) + addrs + udp, (to, 0))
"""


def test_forged_frames_of_a_container_are_dropped_by_every_host(world: World) -> None:
    """Other hosts see its own host's address as the sender; to its own host it can send with any address."""
    of_container, of_member = "0e:00:00:00:00:99", "0e:00:00:00:00:03"
    such_frames = ("-e", "-i", VXLAN, "ether proto 0x88b5")

    def send(space: Space, mac: str, *pairs: str) -> None:
        space.sh(sys.executable, "-c", _FORGER, str(VNI), mac, *pairs)

    world.two.ip("addr", "add", "192.168.8.2/32", "dev", "eth0")
    world.one.ip("route", "add", "192.168.8.2", "dev", "eth0")
    try:
        with capture(world.one.name, *such_frames) as at_one, capture(world.two.name, *such_frames) as at_two:
            posing = (f"{to}={HOSTS[2]}" for to in (*HOSTS[:2], "172.18.0.1"))
            send(world.a, of_container, *HOSTS[:2], "192.168.8.2", *posing)
            send(world.three, of_member, *HOSTS[:2])
            for lines in (at_one, at_two):
                assert of_container not in read_until(lines, of_member)
    finally:
        world.one.ip("route", "del", "192.168.8.2")
        world.two.ip("addr", "del", "192.168.8.2/32", "dev", "eth0")


def test_members_reach_each_other_through_a_host_between_them(world: World) -> None:
    """For example if one of them is the hub of a private network."""
    hub, passes = world.three, ["FORWARD", "-p", "udp", "--dport", "4789", "-j", "ACCEPT"]
    hub.sh("sh", "-c", "for each in /proc/sys/net/ipv4/conf/*/send_redirects; do echo 0 > $each; done")
    hub.sh("iptables", "-I", *passes)
    world.two.ip("route", "add", HOSTS[0], "via", HOSTS[2])
    try:
        before = _frames_passed(hub)
        assert ask(world.b, A, 81)[0] == "private"
        assert _frames_passed(hub) > before
    finally:
        world.two.ip("route", "del", HOSTS[0])
        hub.sh("iptables", "-D", *passes)


def _frames_passed(hub: OverlayHost) -> int:
    """Returns how many packets between hosts were forwarded."""
    listed = hub.sh("iptables", "-nvx", "-L", "FORWARD").splitlines()
    return next(int(line.split()[0]) for line in listed if "udp dpt:4789" in line)


def test_tunnels_of_other_software_are_left_alone_on_hosts_without_the_network(world: World) -> None:
    """Other software may use the same port and even the same VNI, as networks have the same VNIs everywhere."""

    def refused() -> str:
        return world.one.sh("nft", "list", "chain", "ip", "pyswarm_guard", "refuse_here")

    assert f"{VNI:#x}" in refused()
    world.one.tell("detach", NETWORK["network_id"])
    world.one.tell("reconcile")
    assert f"{VNI:#x}" not in refused()
    world.one.tell("attach", NETWORK)
    assert f"{VNI:#x}" in refused(), "from the beginning on"


def test_networks_stay_apart_and_reach_the_outside_without_the_engines_rules(world: World) -> None:
    """After a firewall was reloaded, the engine's rules are missing until it starts again."""
    world.one.sh("nft", "flush", "ruleset")
    ours = ("pyswarm_guard", "pyswarm_way_out")
    wait_until(lambda: all(t in world.one.sh("nft", "list", "tables") for t in ours), 5, "ours are back")
    server = Server(world.net.switch, "outside", 84)
    world.net.switch.ip("route", "add", "172.18.0.0/16", "via", HOSTS[0])
    try:
        assert ask(world.a, CLIENT, 84) == ("outside", HOSTS[0]), "under the address of its host"
        assert ask(world.net.switch, "172.18.0.9", 81, timeout_s=0.5)[0] == "error", "it is not published"
        assert reached(world.net.switch, HOSTS[0], 8080) == {"a", "b"}, "this is"
    finally:
        server.stop()
        world.net.switch.ip("route", "del", "172.18.0.0/16")


def test_the_owners_exemptions_from_the_engines_masquerading_stay_effective(world: World) -> None:
    """Another site that knows the route back sees the containers' own addresses."""
    engine_s = ["POSTROUTING", "-s", "172.18.0.0/16", "!", "-o", "pswgw", "-j", "MASQUERADE"]
    exempt = ["POSTROUTING", "-s", "172.18.0.0/16", "-d", "192.168.7.0/24", "-j", "ACCEPT"]
    server = Server(world.net.switch, "outside", 84)
    world.net.switch.ip("route", "add", "172.18.0.0/16", "via", HOSTS[0])
    # The rule exists before, as if the engine had started again after the firewall was loaded.
    world.one.sh("iptables", "-t", "nat", "-F", "POSTROUTING")
    world.one.sh("iptables", "-t", "nat", "-A", *engine_s)
    world.one.sh("iptables", "-t", "nat", "-I", *exempt)
    try:
        world.one.tell("reconcile")
        assert ask(world.a, CLIENT, 84) == ("outside", "172.18.0.9")
        world.one.sh("iptables", "-t", "nat", "-D", *engine_s)
        wait_until(lambda: ask(world.a, CLIENT, 84) == ("outside", HOSTS[0]), 5, "ours stands in for the engine's")
        world.one.sh("iptables", "-t", "nat", "-A", *engine_s)
        world.one.tell("reconcile")
        assert ask(world.a, CLIENT, 84) == ("outside", "172.18.0.9")
    finally:
        server.stop()
        world.one.sh("iptables", "-t", "nat", "-D", *exempt)
        world.net.switch.ip("route", "del", "172.18.0.0/16")


def test_containers_on_an_internal_network_reach_only_their_hosts_resolver(world: World) -> None:
    gateway = str(NETWORK["gateway"])
    server = Server(world.one, "host", 85)
    world.a.ip("route", "add", RESOLVER_ADDR, "via", gateway)
    try:
        assert ask(world.a, gateway, 85)[0] == "host"
        assert ask(world.a, gateway, 8080)[0] in ("a", "b")
        closed = {**mesh_state(PLACED, PORTS, NODES), "networks": [{**NETWORK, "internal": True}]}
        world.one.tell("update", closed)
        world.one.tell("reconcile")
        for port in (85, 8080):
            assert ask(world.a, gateway, port, timeout_s=0.5)[0] == "error"
        assert ask(world.a, RESOLVER_ADDR, 85, timeout_s=0.5)[0] == "error"
        assert world.a.sh(sys.executable, "-c", _QUERY, RESOLVER_ADDR).strip() == "answered"
        # Newer engines ask for names this way, as the container has no other route.
        assert world.a.sh(sys.executable, "-c", _QUERY, gateway).strip() == "answered"
        assert reached(world.net.switch, HOSTS[0], 8080) == {"a", "b"}, "what it publishes is still reached"
    finally:
        world.a.ip("route", "del", RESOLVER_ADDR)
        server.stop()
