"""No combination of the kernel's tables lets a refused client through a restricted port, and no relayed
client looks like the host itself.
"""

import signal
import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
import pytest
from support.env import require_binary, wait_until
from support.mesh_net import ask, mesh_state
from support.mesh_world import CLIENT, HOSTS, NODES, PLACED, PORTS, A, World
from support.overlay_net import add_address
from support.wire import socket_in

from pyswarm.common.types import Domain
from pyswarm.overlay.ipv6.plan import RelayPort
from pyswarm.overlay.ipv6.process import RelayProcesses
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.types.names import ALLOW_TABLE, NFT_TABLE, OWN_RELAY_TARGET, RELAY_TARGET, RELAYED_SOURCE

pytestmark = pytest.mark.integration_netns

HOST = {socket.AF_INET: HOSTS[2], socket.AF_INET6: "fd00:7::3"}
ALLOWED = {socket.AF_INET: CLIENT, socket.AF_INET6: "fd00:7::a"}
REFUSED = {socket.AF_INET: "192.168.7.253", socket.AF_INET6: "fd00:7::b"}
KINDS = {socket.SOCK_STREAM: RelayPort("tcp", 8080), socket.SOCK_DGRAM: RelayPort("udp", 5300)}
WAYS = 4
#: How long a client that should get no answer waits for one.
SILENCE_S = 0.3


@pytest.fixture
async def relays(world: World, tmp_path: Path) -> AsyncIterator[RelayProcesses]:
    """The relays of the third host, whose ports admit only ``ALLOWED``."""
    require_binary("docker-proxy")
    addrs = [(world.three, f"{HOST[socket.AF_INET6]}/64", "eth0")]
    addrs += [(world.net.switch, f"{client[socket.AF_INET6]}/64", "br0") for client in (ALLOWED, REFUSED)]
    addrs.append((world.net.switch, f"{REFUSED[socket.AF_INET]}/24", "br0"))
    for space, addr, device in addrs:
        add_address(space.ip, addr, device)
    allow(world, *ALLOWED.values())
    processes = RelayProcesses(tmp_path)
    try:
        with entered(f"/run/netns/{world.three.name}"):
            for port in KINDS.values():
                await processes.start(port, is_restricted=True)
        yield processes
    finally:
        await processes.remove_all()
        for space, addr, device in addrs:
            space.ip("addr", "del", addr, "dev", device)


def allow(world: World, *clients: str) -> None:
    state = mesh_state(PLACED, PORTS, NODES)
    if clients:
        state["services"][0]["ports_allow"] = clients
    world.three.tell("update", state)
    world.three.tell("reconcile")


@contextmanager
def without_repairs(world: World) -> Iterator[None]:
    world.three.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        world.three.signal(signal.SIGCONT)


def client_socket(world: World, family: int, kind: int, source: str, timeout_s: float) -> socket.socket:
    with entered(f"/run/netns/{world.net.switch.name}"):
        client = socket.socket(family, kind)
    client.settimeout(timeout_s)
    client.bind((source, 0))
    return client


def answered(world: World, sources: dict[socket.AddressFamily, str], timeout_s: float) -> list[str]:
    """Returns the combinations of IP version and protocol in which a task answers a client."""
    ways = []
    for family, source in sources.items():
        for kind, port in KINDS.items():
            with client_socket(world, family, kind, source, timeout_s) as client, suppress(OSError):
                client.connect((HOST[family], port.number))
                if kind == socket.SOCK_DGRAM:
                    client.send(b"?")
                if client.recv(100):
                    ways.append(f"{family.name} {port}")
    return ways


async def test_a_port_is_closed_while_its_allowlist_is_missing(world: World, relays: RelayProcesses) -> None:
    assert len(answered(world, ALLOWED, 10)) == WAYS
    assert answered(world, REFUSED, SILENCE_S) == []
    with without_repairs(world):
        world.three.sh("nft", "delete", "table", "inet", ALLOW_TABLE)
        assert answered(world, REFUSED, SILENCE_S) == []
    world.three.tell("reconcile")
    assert len(answered(world, ALLOWED, 10)) == WAYS

    allow(world)
    for port in KINDS.values():
        await relays.restrict(port, is_restricted=False)
    assert len(answered(world, REFUSED, 10)) == WAYS


@pytest.mark.usefixtures("relays")
def test_a_relay_accepts_no_connection_that_it_could_forward_after_the_repair(world: World) -> None:
    family = socket.AF_INET6
    with (
        without_repairs(world),
        client_socket(world, family, socket.SOCK_STREAM, REFUSED[family], SILENCE_S) as client,
    ):
        for table in (("inet", ALLOW_TABLE), ("ip", NFT_TABLE)):
            world.three.sh("nft", "delete", "table", *table)
        with pytest.raises(TimeoutError):
            client.connect((HOST[family], 8080))


@pytest.mark.usefixtures("relays")
def test_the_flow_of_a_removed_client_stays_cut_without_the_allowlist(world: World) -> None:
    family = socket.AF_INET
    with client_socket(world, family, socket.SOCK_DGRAM, CLIENT, 10) as client:
        client.sendto(b"?", (HOST[family], 5300))
        assert client.recv(100)
        allow(world, "192.0.2.1")
        with without_repairs(world):
            world.three.sh("nft", "delete", "table", "inet", ALLOW_TABLE)
            client.settimeout(SILENCE_S)
            client.sendto(b"?", (HOST[family], 5300))
            with pytest.raises(TimeoutError):
                client.recv(100)


@pytest.mark.usefixtures("relays")
def test_a_reply_to_a_restricted_ports_number_keeps_its_mark(world: World) -> None:
    family = socket.AF_INET
    rule = "table ip watch { chain c { type filter hook prerouting priority 0; udp dport 5300 mark != 0 drop; }; }"
    with entered(f"/run/netns/{world.three.name}"):
        own = socket.socket(family, socket.SOCK_DGRAM)
    with own, client_socket(world, family, socket.SOCK_DGRAM, CLIENT, 10) as peer:
        own.settimeout(10)
        own.bind((HOST[family], 5300))
        world.three.sh("nft", rule)
        try:
            own.sendto(b"?", peer.getsockname())
            peer.sendto(*peer.recvfrom(100))
            assert own.recv(100) == b"?"
        finally:
            world.three.sh("nft", "delete", "table", "ip", "watch")


@pytest.mark.usefixtures("relays")
def test_a_bad_service_keeps_its_allowlist_and_holds_up_no_other(world: World) -> None:
    host = world.three
    state = mesh_state(PLACED, PORTS, NODES)
    other = {**state["services"][0], "service_id": "other", "name": "other"}
    state["services"][0]["domains"] = msgspec.to_builtins([Domain("poison.test")])
    state["services"].append(other | {"ports": [{"protocol": "tcp", "published": 8099, "target": 80}]})
    state["synced"] = {"fence": [9, 9], "asked": [9, 9]}
    host.tell("bug in the mesh", "poison")
    try:
        host.tell("update", state)
        wait_until(lambda: host.tell("confirmed") == [9, 9], 10, "the write is confirmed")
        assert "8099" in host.sh("nft", "list", "set", "ip", NFT_TABLE, "idle")
        assert host.tell("failing") == [["service", "web"]]
        assert len(answered(world, ALLOWED, 10)) == WAYS
        assert answered(world, REFUSED, SILENCE_S) == []
    finally:
        host.tell("bug in the mesh", "")
    host.tell("reconcile")
    assert host.tell("failing") == []


@pytest.mark.parametrize("port", KINDS.values(), ids=str)
def test_a_local_task_sees_only_the_host_itself_at_a_private_address(world: World, port: RelayPort) -> None:
    world.update({A: PLACED[A]})
    seen = {
        target: ask(world.one, target, port.number, kind=port.protocol)[1]
        for target in (RELAY_TARGET, OWN_RELAY_TARGET, "127.0.0.1")
    }
    assert seen == {RELAY_TARGET: RELAYED_SOURCE, OWN_RELAY_TARGET: "172.18.0.1", "127.0.0.1": "172.18.0.1"}


def restrict_host_ports(world: World, *numbers: int) -> None:
    """Gives the third host ports in mode ``host`` that admit only ``ALLOWED``."""
    state = mesh_state(PLACED, PORTS, NODES)
    state["nodes"][2]["restricted"] = [
        {"protocol": protocol, "port": number, "allow": list(ALLOWED.values()), "task_id": "task"}
        for number in numbers
        for protocol in ("tcp", "udp")
    ]
    world.three.tell("update", state)
    world.three.tell("reconcile")


def arrives(world: World, source: str, addr: str, port: int, listener: socket.socket) -> bool:
    """Returns whether a client's first packet reaches the listener. A datagram needs no answer for that."""
    family = socket.AF_INET6 if ":" in addr else socket.AF_INET
    timeout_s = SILENCE_S if source in REFUSED.values() else 10
    with client_socket(world, family, listener.type, source, timeout_s) as client, suppress(TimeoutError):
        client.connect((addr, port))
        if listener.type == socket.SOCK_STREAM:
            return True
        client.send(b"?")
        listener.settimeout(timeout_s)
        return listener.recv(10) == b"?"
    return False


@contextmanager
def listening(namespace: str, kind: int, port: int) -> Iterator[socket.socket]:
    with socket_in(namespace, kind, socket.AF_INET6) as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(("::", port))
        if kind == socket.SOCK_STREAM:
            listener.listen()
        yield listener


@pytest.mark.usefixtures("relays")
@pytest.mark.parametrize("kind", KINDS)
def test_a_port_in_mode_host_is_closed_while_its_allowlist_is_missing(world: World, kind: int) -> None:
    """The engine serves the first port with ``docker-proxy``, and forwards the second."""
    host = world.three
    dnat = f"meta l4proto {{ tcp, udp }} th dport 9001 ip daddr {HOSTS[2]} dnat to 172.18.0.9"
    accept = ("FORWARD", "-d", "172.18.0.9", "-j", "ACCEPT")
    with listening(host.name, kind, 9000) as proxy, listening(world.c.name, kind, 9001) as task:

        def reached(clients: dict[socket.AddressFamily, str]) -> list[bool]:
            ways = [(socket.AF_INET, 9000, proxy), (socket.AF_INET6, 9000, proxy), (socket.AF_INET, 9001, task)]
            return [arrives(world, clients[family], HOST[family], port, at) for family, port, at in ways]

        host.sh("nft", f"table ip engine {{ chain c {{ type nat hook prerouting priority -100; {dnat}; }}; }}")
        host.sh("iptables", "-A", *accept)
        try:
            restrict_host_ports(world, 9000, 9001)
            assert "dport 9001" not in host.ip("xfrm", "policy"), "the two ports share their policies"
            assert all(reached(ALLOWED))
            with without_repairs(world):
                host.sh("nft", "delete", "table", "inet", ALLOW_TABLE)
                assert not any(reached(REFUSED))
            host.tell("reconcile")
            assert all(reached(ALLOWED))
        finally:
            restrict_host_ports(world)
            host.sh("nft", "delete", "table", "ip", "engine")
            host.sh("iptables", "-D", *accept)
    assert host.ip("xfrm", "policy") == ""
