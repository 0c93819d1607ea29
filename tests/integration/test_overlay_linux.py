"""The overlay's data plane in a real kernel: three hosts as namespaces, containers as namespaces on bridges."""

import signal
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from support.capture import capture, read_until
from support.env import require_binary, require_root, wait_until
from support.overlay_net import (
    BRIDGE,
    NETWORK,
    VNI,
    VXLAN,
    Net,
    OverlayHost,
    Space,
    mac_of,
    run,
    state,
    three_hosts,
)

from pyswarm.overlay.api import RESOLVER_ADDR

pytestmark = pytest.mark.integration_netns

A, B, C = "10.50.0.11", "10.50.0.12", "10.50.0.13"
PLACED = {A: "n1", B: "n2", C: "n3"}
REMOTE_OF_N1 = {mac_of(B): "192.168.7.2", mac_of(C): "192.168.7.3"}


class World:
    """Three hosts, each with its overlay and one container; host 2's serves HTTP."""

    def __init__(self, net: Net) -> None:
        self.net = net
        self.one, self.two, self.three = net.hosts
        self.a, self.b, self.c = (net.container(h, a) for h, a in zip(net.hosts, (A, B, C), strict=True))

    def update(self, what: dict[str, Any]) -> None:
        for host in self.net.hosts:
            host.tell("update", what)


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    require_root()
    require_binary("ip", "bridge", "nsenter", "busybox", "tcpdump")
    with three_hosts() as net:
        made = World(net)
        for host in net.hosts:
            host.start()
        yield made


@pytest.fixture(autouse=True)
def settled(world: World) -> None:
    """Every test begins with the same three containers in place."""
    world.update(state(PLACED))
    for host in world.net.hosts:
        host.tell("attach", NETWORK)


def reaches(container: Space, addr: str, timeout_s: int = 1) -> bool:
    done = subprocess.run(
        container.inside("busybox", "ping", "-c", "1", "-W", str(timeout_s), addr),
        capture_output=True,
        check=False,
    )
    return done.returncode == 0


def in_place(host: OverlayHost) -> bool:
    return (
        host.fdb() == REMOTE_OF_N1
        and host.forwarded() == set(REMOTE_OF_N1)
        and host.neighbours() == {B: mac_of(B), C: mac_of(C)}
    )


def test_containers_talk_across_hosts_inside_vxlan(world: World, tmp_path: Path) -> None:
    (tmp_path / "index.html").write_text("hello from host 2")
    world.net.serve(world.b, tmp_path)
    with capture(world.net.switch.name, "-e", "-i", "br0", f"udp port 4789 and udp[12:4] = {VNI << 8}") as lines:
        fetch = world.a.inside("busybox", "wget", "-q", "-O", "-", f"http://{B}/")
        said = wait_until(
            lambda: subprocess.run(fetch, capture_output=True, text=True, timeout=10, check=False).stdout,
            5,
            "an answer from the server",
        )
        assert said == "hello from host 2"
        assert not reaches(world.a, "10.50.0.99"), "nobody has this address"
        assert reaches(world.a, C)
        assert reaches(world.c, B)
        seen = read_until(lines, f"{B} > {C}: ICMP echo reply")
    assert f"192.168.7.2.4789: VXLAN, flags [I] (0x08), vni {VNI}" in seen
    assert f"{A} > {C}: ICMP echo request" in seen
    assert "10.50.0.99" not in seen, "ARP for an unknown address must not leave the host"
    assert f"who-has {B}" not in seen, "the bridge answers ARP for known addresses itself"
    assert "ff:ff:ff:ff:ff:ff" not in seen, "no broadcast crosses the wire"


def test_large_packets_fit(world: World) -> None:
    size = str(NETWORK["mtu"] - 28)  # type: ignore[operator]
    world.a.sh("busybox", "ping", "-c", "1", "-W", "2", "-s", size, B)
    assert world.one.tell("mtu", world.one.addr) == NETWORK["mtu"]


def test_a_host_s_own_routes_are_read(world: World) -> None:
    host = world.one
    lan = ["192.168.7.0/24", "eth0"]
    assert host.tell("routes") == [lan], "not the network's, nor the mesh's"
    host.ip("tuntap", "add", "vpn0", "mode", "tun")
    host.ip("link", "set", "vpn0", "up")
    host.ip("route", "add", "10.60.0.0/16", "dev", "vpn0", "table", "52")
    host.ip("route", "add", "10.61.0.0/24", "nexthop", "via", "192.168.7.2", "nexthop", "via", "192.168.7.3")
    host.ip("route", "add", "default", "via", "192.168.7.2")
    host.ip("route", "add", "blackhole", "10.62.0.0/16")
    assert host.tell("routes") == [["10.60.0.0/16", "vpn0"], ["10.61.0.0/24", "eth0"], lan]
    for route in ("default", "10.61.0.0/24", "blackhole 10.62.0.0/16"):
        host.ip("route", "del", *route.split())
    host.ip("link", "del", "vpn0")


def repairs(world: World) -> float:
    return float(world.one.tell("metric", "pyswarm_overlay_repairs_total"))


@pytest.mark.parametrize(
    "damage",
    [
        ["ip", "neigh", "flush", "dev", BRIDGE, "nud", "permanent"],
        ["bridge", "fdb", "del", mac_of(B), "dev", VXLAN, "self"],
        ["bridge", "fdb", "del", mac_of(B), "dev", VXLAN, "master"],
        ["bridge", "fdb", "replace", mac_of(B), "dev", VXLAN, "dst", "192.168.7.3", "self"],
        ["bridge", "fdb", "add", "02:42:00:00:00:99", "dev", VXLAN, "dst", "192.168.7.9", "self"],
        ["bridge", "fdb", "append", "00:00:00:00:00:00", "dev", VXLAN, "dst", "192.168.7.9"],
        ["ip", "neigh", "replace", "10.50.7.7", "lladdr", "02:42:00:00:00:99", "dev", BRIDGE, "nud", "permanent"],
        ["ip", "neigh", "replace", B, "lladdr", "02:42:00:00:00:99", "dev", BRIDGE, "nud", "permanent"],
        ["bridge", "link", "set", "dev", VXLAN, "flood", "on", "learning", "on", "neigh_suppress", "off"],
        ["ip", "link", "set", VXLAN, "nomaster"],
        ["ip", "link", "set", VXLAN, "down"],
        ["ip", "link", "set", BRIDGE, "down"],
        ["ip", "link", "del", BRIDGE],
        ["ip", "link", "del", VXLAN],
    ],
    ids=lambda argv: " ".join(argv[1:4]),
)
def test_outside_changes_are_undone(world: World, damage: list[str]) -> None:
    wait_until(lambda: in_place(world.one), 5, "the beginning")
    before = repairs(world)

    world.one.sh(*damage)

    wait_until(lambda: in_place(world.one), 5, "every entry in place again")
    wait_until(lambda: repairs(world) > before, 5, "the repair is counted")
    # The kernel may take a second to use a bridge that was down.
    wait_until(lambda: reaches(world.a, B), 5, "the other host's container is reached")
    port = world.one.sh("bridge", "-d", "link", "show", "dev", VXLAN)
    for flag in ("learning off", " flood off", "mcast_flood off", "bcast_flood off", "neigh_suppress on"):
        assert flag in port


def test_a_container_taken_off_its_bridge_is_put_back(world: World) -> None:
    wait_until(lambda: reaches(world.a, B), 5, "the beginning")
    before = repairs(world)
    (port,) = [line.split()[1] for line in world.one.sh("bridge", "link").splitlines() if VXLAN not in line]

    world.one.ip("link", "set", port.split("@")[0].rstrip(":"), "nomaster")

    wait_until(lambda: reaches(world.a, B), 5, "it is reached again")
    wait_until(lambda: repairs(world) > before, 5, "the repair is counted")


def test_a_device_with_other_parameters_is_recreated(world: World) -> None:
    local = ["id", str(VNI), "dev", "eth0", "local", "192.168.7.99"]
    world.one.ip("link", "set", VXLAN, "type", "vxlan", *local)
    wait_until(
        lambda: "local 192.168.7.1 " in world.one.ip("-d", "link", "show", VXLAN, ok=False), 5, "our address"
    )
    wait_until(lambda: in_place(world.one), 5, "every entry in place again")


def test_entries_of_a_lost_host_are_removed_and_return_with_it(world: World) -> None:
    assert reaches(world.a, C, 2)
    world.update(state({A: "n1", B: "n2"}, nodes=("n1", "n2")))
    wait_until(lambda: world.one.fdb() == {mac_of(B): "192.168.7.2"}, 5, "the lost host's mapping is removed")
    assert world.one.neighbours() == {B: mac_of(B)}
    assert not reaches(world.a, C)
    assert reaches(world.a, B)
    world.update(state(PLACED))
    wait_until(lambda: in_place(world.one), 5, "the host is back")
    wait_until(lambda: reaches(world.a, C), 5, "its frames are let in again")


def test_a_container_that_moves_to_another_host_is_reached_there(world: World) -> None:
    """It keeps its address and MAC address, so packets would be lost if other hosts kept their old entries."""
    addr = "10.50.0.20"
    first = world.net.container(world.two, addr)
    world.update(state({**PLACED, addr: "n2"}))
    wait_until(lambda: world.one.fdb().get(mac_of(addr)) == "192.168.7.2", 5, "the mapping")
    assert reaches(world.a, addr, 2)

    world.net.remove(first)
    second = world.net.container(world.three, addr)
    world.update(state({**PLACED, addr: "n3"}))
    wait_until(lambda: world.one.fdb().get(mac_of(addr)) == "192.168.7.3", 5, "the new mapping")
    wait_until(lambda: mac_of(addr) not in world.three.fdb(), 5, "no mapping on its own host")
    assert reaches(world.a, addr, 2)
    assert reaches(world.b, addr, 2)

    world.net.remove(second)
    here = world.net.container(world.one, addr)  # now on the same host as the client
    world.update(state({**PLACED, addr: "n1"}))
    wait_until(
        lambda: mac_of(addr) not in world.one.fdb() and addr not in world.one.neighbours(), 5, "it is local"
    )
    wait_until(lambda: reaches(world.a, addr), 5, "the local one answers")
    assert reaches(world.c, addr, 2)
    world.net.remove(here)


def test_a_restart_keeps_what_containers_use(world: World) -> None:
    """The overlay is killed and started again. Before it has a state it leaves everything in place, and it
    recognizes its own devices."""
    wait_until(lambda: in_place(world.one), 5, "the beginning")
    world.one.stop(signal.SIGKILL)
    assert reaches(world.a, B)
    world.one.start()
    world.one.tell("prune", ["net1"])
    world.one.tell("attach", NETWORK)
    assert in_place(world.one)
    assert reaches(world.a, B)

    world.one.ip("neigh", "add", "10.50.9.9", "lladdr", mac_of("10.50.9.9"), "dev", BRIDGE, "nud", "permanent")
    world.one.tell("update", state(PLACED))
    wait_until(lambda: in_place(world.one), 5, "stale entries are removed once the state is known")


def test_a_device_with_checksums_is_replaced_and_keeps_its_entries(world: World) -> None:
    wait_until(lambda: in_place(world.one), 5, "the beginning")
    world.one.stop(signal.SIGKILL)
    world.one.ip("link", "del", VXLAN)
    settings = ["id", str(VNI), "dev", "eth0", "local", world.one.addr, "dstport", "4789", "nolearning", "udpcsum"]
    world.one.ip("link", "add", VXLAN, "mtu", "1450", "type", "vxlan", *settings)
    world.one.ip("link", "set", VXLAN, "master", BRIDGE, "alias", "pyswarm:net1", "up")
    for mac, host in REMOTE_OF_N1.items():
        world.one.sh("bridge", "fdb", "replace", mac, "dev", VXLAN, "dst", host, "self", "permanent")
        world.one.sh("bridge", "fdb", "replace", mac, "dev", VXLAN, "master", "static")
    wait_until(lambda: reaches(world.a, B), 5, "the device with checksums carries packets")

    world.one.start()
    world.one.tell("attach", NETWORK)  # before it has a state
    assert " noudpcsum " in world.one.ip("-d", "link", "show", VXLAN)
    assert in_place(world.one)
    assert reaches(world.a, B)


def test_connections_share_few_flows_between_hosts(world: World) -> None:
    """Otherwise each would fill the hosts' tables of tracked connections."""
    assert " srcport 49152 50176 " in world.one.ip("-d", "link", "show", VXLAN)


def test_prune_removes_only_our_own_strays(world: World) -> None:
    world.one.ip(
        "link", "add", "pswv77", "alias", "pyswarm:netgone", "type", "vxlan", "id", "77", "dstport", "4789"
    )
    world.one.ip("link", "set", "pswv77", "alias", "pyswarm:netgone")
    world.one.ip("link", "add", "pswv78", "type", "vxlan", "id", "78", "dstport", "4789")
    try:
        world.one.tell("prune", ["netgone"])
        assert "pswv77" in world.one.ip("link")
        world.one.tell("prune", [])
        links = world.one.ip("link")
        assert "pswv77" not in links
        assert "pswv78" in links, "without our mark it is somebody else's"
        assert VXLAN in links
        wait_until(
            lambda: RESOLVER_ADDR in world.one.ip("addr", "show", "dev", "lo"), 5, "names have their address"
        )
        assert ":253" in world.one.sh("ss", "-Hnltu", "src", RESOLVER_ADDR)
        assert world.one.tell("leftovers") == [VXLAN], "all of ours, and nothing else"
        assert RESOLVER_ADDR not in world.one.ip("addr", "show", "dev", "lo")
        world.one.tell("reconcile")
        wait_until(lambda: RESOLVER_ADDR in world.one.ip("addr", "show", "dev", "lo"), 10, "it is put back")
        wait_until(lambda: in_place(world.one), 5, "the overlay makes its own again")
    finally:
        world.one.ip("link", "del", "pswv78")


def test_a_network_can_be_left_before_or_after_the_engine_removes_its_bridge(world: World) -> None:
    world.three.tell("detach", "net1")
    assert VXLAN not in world.three.ip("link")
    assert world.three.neighbours() == {}
    world.three.tell("detach", "net1")

    world.three.tell("attach", NETWORK)
    run("ip", "-n", world.three.name, "link", "del", BRIDGE)
    world.three.tell("detach", "net1")
    assert VXLAN not in world.three.ip("link")
    world.three.tell("attach", NETWORK)
    assert reaches(world.c, B, 2), "a bridge that is missing is made, with the containers on it"
    assert "inet 10.50.0.1/" in world.three.ip("addr", "show", "dev", BRIDGE)

    world.three.tell("detach", "net1")
    assert BRIDGE not in world.three.ip("link"), "the engine does not know that bridge"
    world.three.make_bridge()
    world.three.tell("attach", NETWORK)
    assert reaches(world.c, B, 2)


def test_a_vni_used_by_another_device_is_reported(world: World) -> None:
    other = {**NETWORK, "network_id": "net2", "name": "db", "vni": 88}
    world.one.ip("link", "add", "foreign", "type", "vxlan", "id", "88", "dstport", "4789", "local", "192.168.7.1")
    world.one.ip("link", "add", "pswb88", "type", "bridge")
    try:
        with pytest.raises(RuntimeError, match="another VXLAN device of this host uses VNI 88"):
            world.one.tell("attach", other)
    finally:
        world.one.ip("link", "del", "foreign")
        world.one.ip("link", "del", "pswb88")


def bridge_flag(host: OverlayHost, bridge: str, flag: int) -> bool:
    return f"nf_call_iptables {flag}" in host.ip("-d", "link", "show", bridge)


def test_iptables_applies_to_other_bridges_but_not_to_those_of_the_overlay(world: World) -> None:
    setting = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")
    if not setting.exists():
        pytest.skip("the kernel has no bridge netfilter")
    world.two.ip("link", "add", "docker0", "type", "bridge")
    world.two.sh("sh", "-c", f"echo 1 > {setting}")
    world.two.ip("link", "add", "br-later", "type", "bridge")  # what the engine does: a bridge, and the setting
    try:
        wait_until(lambda: world.two.sh("cat", str(setting)).strip() == "0", 5, "the host's setting is cleared")
        for bridge, flag in (("docker0", 1), ("br-later", 1), (BRIDGE, 0)):
            wait_until(partial(bridge_flag, world.two, bridge, flag), 5, f"the flag of {bridge}")
    finally:
        world.two.ip("link", "del", "docker0")
        world.two.ip("link", "del", "br-later")


def test_containers_on_the_egress_bridge_are_kept_apart(world: World) -> None:
    """An engine that was told not to use iptables does not turn the bridge's flag on."""
    setting = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")
    if not setting.exists():
        pytest.skip("the kernel has no bridge netfilter")
    world.two.sh("sh", "-c", f"echo 0 > {setting}")
    for bridge in ("pswgw", "br-other"):
        world.two.ip("link", "add", bridge, "type", "bridge")
    try:
        wait_until(lambda: bridge_flag(world.two, "pswgw", 1), 5, "the flag of the bridge that leads out")
        assert bridge_flag(world.two, "br-other", 0)
    finally:
        for bridge in ("pswgw", "br-other"):
            world.two.ip("link", "del", bridge)


def test_thousands_of_entries_are_made_and_removed_within_seconds(world: World) -> None:
    many = {f"10.50.{i // 200 + 1}.{i % 200 + 1}": "n2" for i in range(3000)}
    world.one.tell("update", state({**PLACED, **many}))
    wait_until(lambda: world.one.tell("metric", "pyswarm_overlay_fdb_entries") == 3002, 5, "all are in place")
    assert len(world.one.neighbours()) == 3002
    assert len(world.one.forwarded()) == 3002
    world.one.tell("update", state(PLACED))
    wait_until(lambda: in_place(world.one), 5, "all are gone again")


def test_names_resolve_to_a_task_only_once_it_has_forwarding_entries(world: World, tmp_path: Path) -> None:
    """Also when the host is slowed down while it follows a stream of new states."""
    fresh, vip = "10.50.0.99", "10.50.255.250"
    many = {f"10.50.{i // 200 + 1}.{i % 200 + 1}": "n2" for i in range(3000)}

    def told(placed: dict[str, str]) -> dict[str, Any]:
        raw = state(placed)
        web = {"service_id": "s", "name": "web", "networks": [{"network_id": "net1", "vip": vip}]}
        endpoints = [{**e, "service_id": "s" if e["addr"] == fresh else ""} for e in raw["endpoints"]]
        return {**raw, "endpoints": endpoints, "services": [web]}

    def leads() -> bool:
        return fresh in world.a.sh("nft", "list", "table", "ip", "pswarm", ok=False)

    def entries() -> Any:
        return world.one.tell("metric", "pyswarm_overlay_fdb_entries")

    pid = world.net.serve(world.a, tmp_path)
    world.one.tell("run", ["client", A, pid])
    try:
        for count in (3002, 2, 3002, 2):
            world.one.tell("update", told({**PLACED, **many} if count > 2 else PLACED))
            wait_until(lambda n=count: entries() == n, 10, f"{count} entries are in place")  # type: ignore[misc]
        world.one.tell("update", told({**PLACED, fresh: "n2"}))
        wait_until(leads, 10, "the virtual IP leads to the task")
        assert mac_of(fresh) in world.one.fdb()
        assert mac_of(fresh) in world.one.forwarded()
        assert fresh in world.one.neighbours()
        world.one.tell("update", told(PLACED))
        wait_until(lambda: in_place(world.one), 10, "the way to the task is gone")
        assert not leads()
    finally:
        world.one.tell("forget", "client")


def test_a_host_that_gets_another_address_is_reached_there(world: World) -> None:
    wait_until(lambda: reaches(world.a, B) and reaches(world.b, C), 10, "ways before")
    former, now = "192.168.7.2/24", "192.168.7.77/24"

    def move(before: str, after: str) -> None:
        world.two.ip("addr", "del", before, "dev", "eth0")
        world.two.ip("addr", "add", after, "dev", "eth0")
        world.two.tell("move", after.partition("/")[0])

    move(former, now)
    try:
        told = state(PLACED)
        told["nodes"][1]["underlay_addr"] = "192.168.7.77"
        world.update(told)
        # Also through the guard, which accepts frames only from members' addresses to the host's own.
        wait_until(lambda: reaches(world.a, B) and reaches(world.b, C), 10, "ways to the new address")
        assert "local 192.168.7.77 " in world.two.ip("-d", "link", "show", VXLAN)
        assert world.one.fdb()[mac_of(B)] == "192.168.7.77"
    finally:
        move(now, former)
        world.update(state(PLACED))
    wait_until(lambda: reaches(world.a, B) and reaches(world.b, C), 10, "ways to the former address")
