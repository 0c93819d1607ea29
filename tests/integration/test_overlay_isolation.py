"""Which packets an isolated network passes, in a real kernel."""

import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from support.env import require_binary, require_root, wait_until
from support.overlay_net import BRIDGE, NETWORK, VNI, Net, OverlayHost, Space, mac_of, run, state, three_hosts
from support.reach import PORT, Pairs, Peer, allowed_pairs, assert_only_allowed_pairs, beyond, reached_pairs
from support.wire import socket_in

from pyswarm.agent.agent import DATABASE
from pyswarm.agent.tasks.db import PutNetwork, PutTask, TaskDB, TaskRecord
from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.types import Network, Task, TaskNetwork, TaskStatus
from pyswarm.common.types.network import NetworkIsolation
from pyswarm.daemon.state import Folders
from pyswarm.overlay.isolation.plan import table_name

pytestmark = [pytest.mark.integration_netns, pytest.mark.slow]

TABLE, HUB = table_name(VNI), "edge_hub"
#: The number of each container's host. The part of a name before the underscore is its stack.
HOSTS = {HUB: 0, "shop_web": 0, "blog_web": 0, "wiki_router": 0, "shop_db": 1, "blog_db": 1}
GATEWAY_MACS = dict.fromkeys(("n1", "n2"), mac_of("10.50.0.1"))


class World:
    """Two hosts, whose overlays are told what an agent and etcd would tell them."""

    def __init__(self, net: Net, stack: ExitStack) -> None:
        self.net, self.hosts, self._stack = net, net.hosts[:2], stack
        self.mode = "off"
        self.peers: dict[str, Peer] = {}
        self.spaces: dict[str, Space] = {}
        self._pids: dict[str, int] = {}
        for host in self.hosts:
            host.sh("sysctl", "-qw", "net.ipv4.ip_forward=1")

    def run(self, name: str, host: OverlayHost, number: int) -> Peer:
        """Starts a container, and tells nobody."""
        addr = f"10.50.0.{number}"
        space = self.spaces[name] = self.net.container(host, addr)
        process = self._stack.enter_context(subprocess.Popen(space.inside("sleep", "infinity")))
        self._stack.callback(process.kill)
        self._pids[name] = process.pid
        project, netns = name.partition("_")[0], f"/run/netns/{space.name}"
        self.peers[name] = Peer.at(name, host.node_id, project, netns, addr, is_shared=name == HUB)
        return self.peers[name]

    def end(self, name: str) -> None:
        self.spaces[name].ip("link", "del", "eth0")
        del self.peers[name]

    def start(self, host: OverlayHost, transport: str = "auto") -> None:
        host.start(transport)
        self.tell_state(host)
        host.tell("attach", NETWORK)
        host.tell("sender", ["router", {"addrs": [self.peers["wiki_router"].overlay.addr], "net_admin": True}])
        host.tell("check")
        self.tell_members(host)

    def tell_state(self, host: OverlayHost) -> None:
        listed = state({peer.overlay.addr: peer.host for peer in self.peers.values()}, ("n1", "n2"))
        for endpoint, peer in zip(listed["endpoints"], self.peers.values(), strict=True):
            endpoint.update(
                endpoint_id=peer.name, service_id=peer.name, service_name=peer.name, stack=peer.project
            )
        host.tell("update", listed)

    def tell_members(self, host: OverlayHost) -> None:
        members = [self._member(peer) for peer in self.peers.values() if peer.host == host.node_id]
        settings = {"Mode": self.mode, "Shared": [{"Name": HUB, "Stack": "edge"}]}
        host.tell("isolate", {"network": NETWORK, "settings": settings, "members": members})

    def _member(self, peer: Peer) -> dict[str, Any]:
        names = {"task_id": peer.name, "service_id": peer.name, "name": peer.name, "stack": peer.project}
        return {**names, "addr": peer.overlay.addr, "mac": peer.overlay.mac, "pid": self._pids[peer.name]}

    def set_mode(self, mode: str) -> None:
        self.mode = mode
        for host in self.hosts:
            self.tell_members(host)

    def reached(self, expected: dict[str, Pairs]) -> dict[str, Pairs]:
        return reached_pairs(list(self.peers.values()), GATEWAY_MACS, expected)

    def assert_isolated(self) -> None:
        assert_only_allowed_pairs(list(self.peers.values()), GATEWAY_MACS)

    def refused(self) -> dict[tuple[str, str, str, int], int]:
        found: dict[tuple[str, str, str, int], int] = {}
        for host in self.hosts:
            for line in (line for record in host.tell("refusals") for line in record.get("Refusals", ())):
                key = line["Source"]["Name"], line["Target"]["Name"], line["Protocol"], line["Port"]
                found[key] = found.get(key, 0) + line["Packets"]
        return found


@contextmanager
def _world(transport: str) -> Iterator[World]:
    require_root()
    require_binary("ip", "nsenter", "nft", "sysctl")
    with three_hosts() as net, ExitStack() as stack:
        made = World(net, stack)
        for number, (name, at) in enumerate(HOSTS.items(), 11):
            made.run(name, made.hosts[at], number)
        for host in made.hosts:
            made.start(host, transport)
        yield made


@pytest.fixture(scope="module")
def started() -> Iterator[World]:
    with _world("auto") as made:
        yield made


@pytest.fixture
def isolated(started: World) -> World:
    started.set_mode("on")
    return started


def test_exactly_the_allowed_pairs_reach_each_other(isolated: World) -> None:
    isolated.assert_isolated()
    assert isolated.refused().keys() >= {("shop_web", "blog_db", "tcp", PORT), ("blog_web", "shop_web", "icmp", 0)}
    isolated.hosts[0].tell("check")
    assert "pyswarm_isolate" not in str(isolated.hosts[0].tell("check")), "the counts are no damage"


def test_report_counts_an_open_connection_once_and_drops_nothing(isolated: World) -> None:
    isolated.set_mode("off")
    assert "pyswarm_isolate" not in isolated.hosts[0].sh("nft", "list", "tables")
    web, db = (isolated.spaces[name].name for name in ("shop_web", "blog_db"))
    with (
        socket_in(db, socket.SOCK_STREAM) as server,
        socket_in(web, socket.SOCK_STREAM) as client,
        socket_in(web) as udp,
    ):
        server.bind((isolated.peers["blog_db"].overlay.addr, 5432))
        server.listen()
        client.connect(server.getsockname())
        with server.accept()[0] as accepted:
            isolated.set_mode("report")
            client.sendall(b"query")
            accepted.sendall(accepted.recv(10))
            assert client.recv(10) == b"query"
            for _ in range(3):
                udp.sendto(b"", server.getsockname())
            refused = isolated.refused()
    # The kernel repeats its reports on multicast groups at random times after an earlier test has used a group.
    connections = {key for key in refused if key[2] != "igmp"}
    assert connections == {("shop_web", "blog_db", protocol, 5432) for protocol in ("tcp", "udp")}
    assert refused["shop_web", "blog_db", "udp", 5432] == 3


@pytest.mark.long
def test_net_admin_gains_nothing_from_the_hubs_addresses_even_after_a_restart(isolated: World) -> None:
    router, hub, host = isolated.spaces["wiki_router"], isolated.peers[HUB], isolated.hosts[0]
    victim = isolated.peers["shop_db"].overlay
    for addr in (hub.overlay.addr, victim.addr):
        router.ip("addr", "add", f"{addr}/32", "dev", "eth0")
    try:
        host.stop()
        isolated.start(host)
        allowed = allowed_pairs(list(isolated.peers.values()))
        # With the hub's address, the router no longer reaches the hub.
        expected = {way: {pair for pair in pairs if "wiki_router" not in pair} for way, pairs in allowed.items()}
        found = isolated.reached(expected)
        assert (beyond(expected, found), beyond(found, allowed)) == ({}, {})
        router.ip("addr", "del", f"{hub.overlay.addr}/32", "dev", "eth0")
        router.sh("busybox", "arping", "-c1", "-w1", "-I", "eth0", "-s", victim.addr, hub.overlay.addr, ok=False)
        assert victim.mac in isolated.spaces[HUB].ip("neigh", "show", victim.addr)
    finally:
        for addr in (hub.overlay.addr, victim.addr):
            router.ip("addr", "del", f"{addr}/32", "dev", "eth0", ok=False)


@pytest.mark.long
def test_the_rules_hold_without_the_daemon_and_for_a_reused_address(isolated: World) -> None:
    first, second = isolated.hosts
    first.stop(signal.SIGKILL)
    strangers = [isolated.run(name, first, number).name for name, number in (("new_a", 31), ("other_b", 32))]
    # The first host still takes this address for the shop's database.
    isolated.end("shop_db")
    isolated.run("blog_cache", second, 15)
    isolated.tell_state(second)
    isolated.tell_members(second)
    try:
        expected = {way: set() for way in allowed_pairs([])} | {
            "tcp": {("blog_db", "blog_cache"), (HUB, "blog_db")}
        }
        for way, pairs in isolated.reached(expected).items():
            assert not pairs & {("shop_web", "blog_cache"), ("blog_cache", "shop_web")}, way
            leaks = {(a, b) for a, b in pairs if b in strangers or (a in strangers and b != HUB)}
            # Only the subnet tells that two unknown ports are on this network.
            assert not leaks or (way == "ipv6" and {name for pair in leaks for name in pair} == {*strangers}), way
        first.start()
        first.tell("check")
        before = first.sh("nft", "list", "set", "bridge", TABLE, "shared")
        with pytest.raises(RuntimeError, match="has not received the swarm's state"):
            isolated.tell_members(first)
        assert (
            "pswv" in first.sh("nft", "list", "table", "bridge", TABLE).partition("set p_")[2].partition("map ")[0]
        )
        assert first.sh("nft", "list", "set", "bridge", TABLE, "shared") == before
    finally:
        first.stop()
        for name in (*strangers, "blog_cache"):
            isolated.end(name)
        isolated.run("shop_db", second, 15)
        isolated.start(first)
        isolated.tell_state(second)
        isolated.tell_members(second)
    isolated.assert_isolated()


def _store_containers(folders: Folders, peers: list[Peer]) -> None:
    """Writes the agent's database of a host that has these containers on the isolated network."""
    addressing = {key: NETWORK[key] for key in ("vni", "subnet", "gateway")}
    network = Network(id="net1", isolation=NetworkIsolation(IsolationMode.ON), **addressing)
    with closing(TaskDB(folders.agent / DATABASE)) as database:
        database.open()
        database.write([PutNetwork(network)])
        for peer in peers:
            attached = TaskNetwork(network_id="net1", addr=peer.overlay.addr, mac=peer.overlay.mac)
            database.write(
                [PutTask(TaskRecord(task=Task(id=peer.name, networks=(attached,)), status=TaskStatus()))]
            )


@pytest.mark.long
def test_a_network_is_closed_from_the_boot_until_the_daemon_knows_its_containers(tmp_path: Path) -> None:
    require_root()
    with three_hosts() as net, ExitStack() as stack:
        world, host = World(net, stack), net.hosts[0]
        peers = [world.run(name, host, n) for n, name in enumerate(("shop_web", "shop_db", "blog_db"), 11)]
        _store_containers(Folders(str(tmp_path), ""), peers)
        host.sh(sys.executable, "-m", "pyswarm.daemon", f"--data-dir={tmp_path}", "--close-isolated-networks")
        nothing = allowed_pairs([])
        assert world.reached(nothing) == nothing
        host.start()
        host.tell("check")
        assert world.reached(nothing) == nothing
        # No manager is needed, as the table from the boot carries no connection.
        world.mode = "on"
        world.tell_members(host)
        world.assert_isolated()


def test_the_table_is_repaired_and_a_saved_ruleset_loads(isolated: World) -> None:
    host = isolated.hosts[0]
    saved = host.sh("nft", "list", "table", "bridge", TABLE)
    host.sh("nft", "flush", "ruleset")
    wait_until(lambda: TABLE in host.sh("nft", "list", "tables"), 10, "the table is back")
    isolated.assert_isolated()
    isolated.set_mode("off")
    run(*host.inside("nft", "-f", "-"), stdin=saved)
    wait_until(lambda: TABLE not in host.sh("nft", "list", "tables"), 10, "the outdated table is removed")


@pytest.mark.long
def test_another_bridge_carries_the_networks_addresses_as_before(isolated: World) -> None:
    host, other_bridge = isolated.hosts[0], "pswb5000"
    host.ip("link", "add", other_bridge, "up", "type", "bridge")
    known = set(host.ip("-br", "link", "show", "master", BRIDGE).split())
    pair = [isolated.net.container(host, f"10.50.0.{number}") for number in (41, 42)]
    for port in {word for word in host.ip("-br", "link", "show", "master", BRIDGE).split() if "@" in word} - known:
        host.ip("link", "set", port.partition("@")[0], "master", other_bridge)
    host.stop()
    isolated.start(host)
    pair[0].sh("busybox", "ping", "-c1", "-W5", "10.50.0.42")


@pytest.mark.long
def test_it_holds_on_hosts_without_vxlan() -> None:
    with _world("udp") as made:
        made.set_mode("on")
        made.assert_isolated()
