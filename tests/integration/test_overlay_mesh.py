"""The routing mesh in a real kernel: three hosts as namespaces, tasks as namespaces on two bridges, and a client
outside the cluster."""

import signal
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack

import pytest
from support.engine_rules import without_final_return
from support.env import wait_until
from support.mesh_net import Server, ask, ask_often, mesh_state, traces
from support.mesh_world import CLIENT, HOSTS, NODES, OFTEN, PLACED, PORTS, A, B, World, reached
from support.overlay_net import NETWORK, OverlayHost, Space

from pyswarm.overlay.dns.service import RESOLVER_ADDR

pytestmark = pytest.mark.integration_netns

#: Names that only the mesh uses, to find what is left of it.
OURS = ("pswin", "pyswarm_mesh", "4095000", "proto 112")


def in_order(host: OverlayHost) -> str:
    """What the mesh has on a host, to be compared before and after damage."""
    return "\n".join(
        (
            # Chains are listed in the order in which they were made.
            "\n".join(sorted(host.sh("nft", "list", "table", "ip", "pyswarm_mesh", ok=False).splitlines())),
            host.ip("rule"),
            host.ip("-4", "route", "show", "table", "all", "proto", "112"),
            host.ip("-4", "addr", "show", "dev", "pswin", ok=False).partition("inet ")[2],
            "\n".join(sorted(host.sh("bridge", "fdb", "show", "dev", "pswin", ok=False).splitlines())),
            "\n".join(sorted(host.ip("neigh", "show", "dev", "pswin", "nud", "permanent", ok=False).splitlines())),
            without_final_return(host.sh("iptables", "-S", "DOCKER-USER")),
            host.sh(
                "sh",
                "-c",
                "cd /proc/sys/net/ipv4/conf; cat pswin/rp_filter pswin/src_valid_mark all/forwarding",
                ok=False,
            ),
        )
    )


@pytest.mark.parametrize("kind", ["tcp", "udp"])
def test_every_host_forwards_to_every_task_and_tasks_see_the_clients_address(world: World, kind: str) -> None:
    port = 8080 if kind == "tcp" else 5300
    for addr in HOSTS:
        answers = ask_often(world.net.switch, addr, port, OFTEN, kind=kind)
        assert set(answers) == {("a", CLIENT), ("b", CLIENT)}


def test_hosts_and_containers_reach_a_published_port_at_any_address_of_a_host(world: World) -> None:
    for host, container in zip(world.net.hosts, (world.a, world.b, world.c), strict=True):
        for space, addrs in (
            (host, (*HOSTS, "127.0.0.1", "127.7.7.7", "10.50.0.1")),
            (container, (*HOSTS, "10.50.0.1")),
        ):
            for addr in addrs:
                assert reached(space, addr, 8080) == {"a", "b"}, f"{space.name} -> {addr}"
        assert reached(host, "127.0.0.1", 5300, "udp") == {"a", "b"}


def test_published_ports_work_with_strict_reverse_path_filtering(world: World) -> None:
    strict = "for f in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 1 > $f; done"
    spaces: list[Space] = [*world.net.hosts, world.a, world.b]
    for space in spaces:
        space.sh("sh", "-c", strict)
    try:
        for host in world.net.hosts:
            host.tell("reconcile")
        for addr in HOSTS:
            assert reached(world.net.switch, addr, 8080) == {"a", "b"}
        assert reached(world.three, "127.0.0.1", 8080) == {"a", "b"}
        assert reached(world.c, HOSTS[2], 8080) == {"a", "b"}
        assert world.one.sh("cat", "/proc/sys/net/ipv4/conf/all/rp_filter").strip() == "1", "left as it is"
    finally:
        for space in spaces:
            space.sh("sh", "-c", strict.replace("echo 1", "echo 0"))


def test_a_port_without_a_ready_task_refuses_connections_and_loses_datagrams(world: World) -> None:
    world.update({A: ("n1", False)})
    for addr in HOSTS:
        assert ask(world.net.switch, addr, 8080) == ("error", "ConnectionRefusedError")
        assert ask(world.net.switch, addr, 5300, kind="udp", timeout_s=0.2) == ("error", "TimeoutError")
    assert ask(world.three, "127.0.0.1", 8080) == ("error", "ConnectionRefusedError")


def test_a_host_can_use_a_published_port_without_a_ready_task_for_its_own_requests(world: World) -> None:
    """The host itself can still send requests from that port, and its resolver still answers at its own
    address."""
    world.update({A: ("n1", False)})
    host = world.three
    assert ask(host, "127.0.0.1", 5300, kind="udp", timeout_s=0.2) == ("error", "TimeoutError")
    with ExitStack() as stack:
        stack.callback(Server(world.net.switch, "other", 9090).stop)
        for kind, port in (("tcp", 8080), ("udp", 5300)):
            assert ask(host, CLIENT, 9090, kind=kind, source=port)[0] == "other"
        stack.callback(Server(host, "resolver", 5300).stop)
        assert ask(host, RESOLVER_ADDR, 5300, kind="udp") == ("resolver", RESOLVER_ADDR)


def test_a_udp_client_that_keeps_its_source_port_follows_the_tasks(world: World) -> None:
    """The kernel would forward it to the first task for as long as it sends."""

    def at(addr: str) -> str:
        return ask(world.net.switch, addr, 5300, kind="udp", source=4444)[0]

    first = at(HOSTS[2])
    assert {at(HOSTS[2]) for _ in range(5)} == {first}
    gone, left = (A, B) if first == "a" else (B, A)
    world.update({gone: (PLACED[gone][0], False), left: PLACED[left]})
    # Then through other hosts from the same source port: the replies come from those.
    assert [at(HOSTS[2]), at(HOSTS[0]), at(HOSTS[1]), at(HOSTS[2])] == ["b" if first == "a" else "a"] * 4


@pytest.mark.long
def test_a_connection_lasts_until_its_task_ends_even_if_the_task_is_withdrawn(world: World) -> None:
    talk = """
import socket, sys
s = socket.create_server(("0.0.0.0", 82)); print("ready", flush=True)
while True:
    c, _ = s.accept()
    while (d := c.recv(100)):
        c.sendall(d)
"""
    hold = """
import socket, sys
s = socket.create_connection((sys.argv[1], 8082)); s.settimeout(5)
for line in sys.stdin:
    try:
        s.sendall(line.encode()); print(s.recv(100).decode().strip(), flush=True)
    except OSError as exc:
        print(type(exc).__name__, flush=True)
"""
    ports = [("tcp", 8082, 82)]
    server = subprocess.Popen(world.b.inside(sys.executable, "-c", talk), stdout=subprocess.PIPE)
    try:
        assert server.stdout is not None
        server.stdout.readline()
        world.update({B: ("n2", True)}, ports)
        argv = world.net.switch.inside(sys.executable, "-c", hold, HOSTS[0])
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
            assert client.stdin is not None
            assert client.stdout is not None

            def say(word: str) -> str:
                client.stdin.write(word + "\n")  # type: ignore[union-attr]
                client.stdin.flush()  # type: ignore[union-attr]
                return client.stdout.readline().strip()  # type: ignore[union-attr]

            assert say("one") == "one"
            world.update({B: ("n2", False), A: ("n1", True)}, ports)
            wait_until(
                lambda: B not in world.one.sh("nft", "list", "map", "ip", "pyswarm_mesh", "tcp_8082_tasks"),
                5,
                "led elsewhere",
            )
            assert say("two") == "two", "what a task began it may finish"
            world.update({A: ("n1", True)}, ports)
            assert say("three") == "ConnectionResetError", "told at once, not after a time"
    finally:
        server.kill()
        server.wait()


def test_only_published_ports_can_be_reached_through_the_mesh(world: World) -> None:
    """A member sets the marks itself, so that its packets go through the mesh."""
    rogue = "chain ip rogue out { type filter hook output priority -160 ; }"
    world.two.sh("sh", "-ec", f"nft add table ip rogue; nft 'add {rogue}'")
    world.two.sh("nft", "add", "rule", "ip", "rogue", "out", "ip", "daddr", A, "ct", "mark", "set", "0x2000")
    try:
        assert ask(world.b, A, 81)[0] == "private", "it listens, for its own network"
        assert ask(world.two, A, 80)[0] == "a", "what is published can be had"
        assert ask(world.two, A, 81) == ("error", "ConnectionRefusedError")
    finally:
        world.two.sh("nft", "delete", "table", "ip", "rogue")
    assert ask(world.two, "169.254.224.1", 22, timeout_s=1) == ("error", "TimeoutError"), "nor the host itself"


def test_connections_to_an_ended_task_are_refused_at_once(world: World) -> None:
    world.one.tell("forget", f"task-{A}-n1")
    try:
        wait_until(lambda: reached(world.net.switch, HOSTS[0], 8080) == {"b"}, 5, "its own host knows")
        for addr in HOSTS:
            found = set(ask_often(world.net.switch, addr, 8080, OFTEN))
            assert found <= {("b", CLIENT), ("error", "ConnectionRefusedError")}, "no waiting"
            assert ("b", CLIENT) in found
    finally:
        world.introduce()


def test_a_host_s_own_127_0_0_1_is_not_opened_to_containers(world: World) -> None:
    """The setting that makes 127.0.0.1:8080 work would let containers on that bridge reach the host's loopback
    device."""
    server = Server(world.one, "loopback", 83)
    try:
        world.a.ip("addr", "del", "127.0.0.1/8", "dev", "lo")
        world.a.ip("route", "add", "127.0.0.1/32", "via", "172.18.0.1", "dev", "eth1")
        world.a.sh("sh", "-c", "echo 1 > /proc/sys/net/ipv4/conf/eth1/route_localnet")
        assert ask(world.one, "127.0.0.1", 83)[0] == "loopback"
        assert ask(world.a, "127.0.0.1", 83, timeout_s=1)[0] == "error"
    finally:
        server.stop()
        world.a.ip("route", "del", "127.0.0.1/32", ok=False)
        world.a.ip("addr", "add", "127.0.0.1/8", "dev", "lo")


@pytest.mark.parametrize(
    "damage",
    [
        "nft flush ruleset; iptables -N DOCKER-USER; iptables -A DOCKER-USER -j RETURN",
        "nft delete table ip pyswarm_mesh",
        "nft flush chain ip pyswarm_mesh tcp_8080",
        "nft delete element ip pyswarm_mesh published '{ tcp . 8080 }'",
        "nft flush map ip pyswarm_mesh tcp_8080_tasks",
        "nft add rule ip pyswarm_mesh pass accept",
        "iptables -F DOCKER-USER; iptables -A DOCKER-USER -j RETURN",
        "iptables -D DOCKER-USER -o pswin -j ACCEPT",
        "ip rule flush; ip rule add pref 32766 lookup main; ip rule add pref 32767 lookup default",
        "ip rule del pref 101",
        "ip route flush table 4095000",
        "ip route flush table 4095002",
        "ip route del 169.254.224.2 dev pswin",
        "ip addr del 169.254.224.1/32 dev pswin",
        "ip link set pswin down",
        "ip link del pswin",
        "ip link set pswin alias other",
        "ip neigh flush dev pswin nud permanent",
        "echo 0 > /proc/sys/net/ipv4/ip_forward",
        "bridge fdb del 0e:fe:00:00:00:02 dev pswin self",
        "bridge fdb replace 0e:fe:00:00:00:02 dev pswin dst 192.168.7.3 self",
    ],
)
def test_outside_changes_are_undone(world: World, damage: str) -> None:
    wanted = in_order(world.one)
    world.one.sh("sh", "-ec", damage)
    wait_until(lambda: in_order(world.one) == wanted, 5, "all in place again")
    if "flush ruleset" not in damage:  # otherwise the engine's own rules would be removed too
        assert reached(world.net.switch, HOSTS[0], 8080) == {"a", "b"}
    else:
        world.one.sh("sh", "-c", "iptables -A FORWARD -j DOCKER-USER; iptables -A FORWARD -j ACCEPT")


def test_a_stray_routing_rule_is_removed_by_the_next_pass(world: World) -> None:
    wanted = in_order(world.one)
    world.one.sh("ip", "rule", "add", "pref", "130", "fwmark", "0x1009/0x1fff", "lookup", "9", "protocol", "112")
    world.one.sh("ip", "route", "add", "10.50.9.9", "dev", "pswin", "table", "4095000", "proto", "112")
    world.one.tell("reconcile")
    assert in_order(world.one) == wanted


class Client:
    """Keeps requesting from outside, and counts."""

    def __init__(self, world: World, addrs: tuple[str, ...] = HOSTS) -> None:
        script = """
import collections, select, socket, sys
count = collections.Counter()
addrs = sys.argv[1].split(","); n = 0
print("started", flush=True)
while not select.select([sys.stdin], [], [], 0.002)[0]:
    n += 1
    try:
        with socket.create_connection((addrs[n % len(addrs)], 8080), timeout=3) as s:
            s.settimeout(3)
            said = s.recv(100)
        count["ok" if said else "empty"] += 1
    except OSError as exc:
        count[type(exc).__name__] += 1
print(dict(count))
"""
        argv = world.net.switch.inside(sys.executable, "-c", script, ",".join(addrs))
        self._process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == "started\n"

    def stop(self) -> Counter[str]:
        out, _ = self._process.communicate("stop\n", timeout=20)
        return Counter(eval(out))  # noqa: S307 - what the script above prints


def test_changes_of_the_tasks_lose_no_connection(world: World) -> None:
    both, one = PLACED, {A: PLACED[A], B: ("n2", False)}
    client = Client(world)
    for _ in range(5):
        world.update(one)
        time.sleep(0.1)
        world.update(both)
        time.sleep(0.1)
    counts = client.stop()
    assert counts.keys() == {"ok"}, counts
    assert counts["ok"] > 50


@pytest.mark.long
def test_a_killed_and_restarted_process_loses_no_connection(world: World) -> None:
    wanted = in_order(world.one)
    client = Client(world, (HOSTS[0],))
    for _ in range(3):
        world.one.stop(signal.SIGKILL)
        assert reached(world.net.switch, HOSTS[0], 8080) == {"a", "b"}, "it goes on without the process"
        world.one.start()
        # The agent registers its tasks again only after asking the engine.
        world.one.tell("update", mesh_state(PLACED, PORTS, NODES))
        world.one.tell("attach", NETWORK)
        world.one.tell("reconcile")
        assert reached(world.net.switch, HOSTS[0], 8080) == {"a", "b"}
        world.introduce()
    counts = client.stop()
    assert counts.keys() == {"ok"}, counts
    assert in_order(world.one) == wanted


def test_a_check_reports_repairs_and_hosts_that_the_tunnel_does_not_reach(world: World) -> None:
    """Packets are sent between all hosts, so a firewall that drops VXLAN is seen from both sides."""
    for host in world.net.hosts:
        checked = host.tell("check")
        assert {r["NodeID"]: r.get("Ok") for r in checked["Reached"]} == dict.fromkeys(
            {*NODES} - {host.node_id}, True
        )
        assert all(0 < r["RttMs"] < 1000 for r in checked["Reached"])
        assert checked["Compared"] > 40
        assert not [f for f in checked.get("Findings", ()) if not f.get("Repaired", True)]
    world.one.sh("nft", "delete", "element", "ip", "pyswarm_mesh", "published", "{ tcp . 8080 }")
    world.one.sh("bridge", "fdb", "del", "0e:fe:00:00:00:02", "dev", "pswin", "self")
    found = {(f["Kind"], f["What"], f["Text"]) for f in world.one.tell("check")["Findings"]}
    assert ("fdb", "missing", "0e:fe:00:00:00:02 behind 192.168.7.2 on pswin") in found
    assert any(kind == "table" and what == "missing" and "map published" in text for kind, what, text in found)
    assert world.one.tell("metric", ["pyswarm_overlay_repaired_total", {"kind": "fdb"}]) >= 1
    world.three.sh("iptables", "-I", "INPUT", "-p", "udp", "--dport", "4789", "-j", "DROP")
    try:
        for host, lost in ((world.one, {"n3"}), (world.three, {"n1", "n2"})):
            reached = host.tell("check")["Reached"]
            assert {r["NodeID"] for r in reached if not r.get("Ok")} == lost
            assert {r.get("Error") for r in reached if not r.get("Ok")} == {"no answer"}
            assert host.tell("diverting device") == ""
        assert world.three.tell("metric", ["pyswarm_overlay_peers_unreachable", {}]) == 2
    finally:
        world.three.sh("iptables", "-D", "INPUT", "-p", "udp", "--dport", "4789", "-j", "DROP")
    assert all(r["Ok"] for r in world.three.tell("check")["Reached"])


def test_a_repair_is_counted_after_a_failed_attempt(world: World) -> None:
    def count(name: str, **labels: str) -> float:
        return float(world.one.tell("metric", [f"pyswarm_overlay_{name}_total", labels]) or 0)

    wanted, failures, repairs = in_order(world.one), count("failures"), count("repaired", kind="device")
    # Under its new name, the device keeps the mesh's VNI, so that the kernel refuses a second device.
    world.one.signal(signal.SIGSTOP)
    try:
        world.one.ip("link", "set", "pswin", "down")
        world.one.ip("link", "set", "pswin", "name", "foreign", "alias", "foreign")
    finally:
        world.one.signal(signal.SIGCONT)
    try:
        wait_until(lambda: count("failures") > failures, 10, "the repair has failed")
    finally:
        world.one.ip("link", "del", "foreign")
    world.one.tell("reconcile")
    assert in_order(world.one) == wanted
    assert count("repaired", kind="device") > repairs


def test_a_vpns_default_route_is_named_until_the_suggested_rule_is_added(world: World) -> None:
    def unanswered_nodes() -> set[str]:
        return {result["NodeID"] for result in world.one.tell("check")["Reached"] if not result.get("Ok")}

    def diverting_device() -> str:
        world.three.tell("check")
        return str(world.three.tell("diverting device"))

    def ip(arguments: str) -> None:
        world.three.sh("ip", *arguments.split())

    with ExitStack() as undo:
        ip("link add vpn0 up type veth peer name vpn1")
        undo.callback(ip, "link del vpn0")
        ip("link set vpn1 up")
        ip("addr add 100.64.0.3/32 dev vpn0")
        ip("route add default dev vpn0 table 52")
        assert diverting_device() == ""
        ip("rule add priority 5270 lookup 52")
        undo.callback(ip, "rule del priority 5270")
        assert (unanswered_nodes(), diverting_device()) == ({"n3"}, "vpn0")

        ip(f"rule add priority 5000 from {HOSTS[2]} lookup main")
        undo.callback(ip, "rule del priority 5000")
        assert (unanswered_nodes(), diverting_device()) == (set(), "")


def test_damage_found_during_a_change_is_reported_too(world: World) -> None:
    world.one.sh("nft", "flush", "chain", "ip", "pyswarm_mesh", "lead_in")
    world.one.tell("update", mesh_state({A: PLACED[A], B: ("n2", False)}, PORTS, NODES))
    try:
        told = [f["Text"] for f in world.one.tell("check")["Findings"] if f["Repaired"]]
        assert any(text.startswith("pyswarm_mesh chain lead_in: ") for text in told), told
    finally:
        world.update(PLACED)


@pytest.mark.parametrize("damaged", ["map tcp_8080_tasks", "chain tcp_8080", "chain lead_in"])
@pytest.mark.long
def test_damage_after_a_change_of_the_tasks_is_found(world: World, damaged: str) -> None:
    """Such a change is made without a look at the table, so there is no listing to compare with."""
    kind, name = damaged.split()
    fewer = {A: PLACED[A], B: ("n2", False)}
    world.one.tell("update", mesh_state(fewer, PORTS, NODES))
    wait_until(
        lambda: B not in world.one.sh("nft", "list", "map", "ip", "pyswarm_mesh", "tcp_8080_tasks"),
        5,
        "led elsewhere",
    )
    before = in_order(world.one)
    world.one.sh("nft", "flush", kind, "ip", "pyswarm_mesh", name)
    told = [f["Text"] for f in world.one.tell("check")["Findings"] if f["Repaired"]]
    assert any(text.startswith(f"pyswarm_mesh {damaged}: ") for text in told), told
    assert in_order(world.one) == before
    assert reached(world.net.switch, HOSTS[0], 8080) == {"a"}


def test_only_the_tunnel_stays_when_nothing_is_published(world: World) -> None:
    world.update(PLACED, [])
    clean = [traces(host) for host in world.net.hosts]
    assert not any(word in text for text in clean for word in ("pyswarm_mesh", "4095000", "DOCKER-USER -i pswin"))
    for host in world.net.hosts:
        assert {r["NodeID"]: r.get("Ok") for r in host.tell("check")["Reached"]} == dict.fromkeys(
            {*NODES} - {host.node_id}, True
        )
    # Other hosts and their containers must not reach a host's own servers through the mesh.
    own = Server(world.two, "own", 2222)
    try:
        for space in (world.one, world.a):
            assert ask(space, "169.254.224.2", 2222, timeout_s=0.5)[0] == "error"
        assert ask(world.one, HOSTS[1], 2222)[0] == "own"
    finally:
        own.stop()
    world.update(PLACED)
    assert all("pyswarm_mesh" in traces(host) for host in world.net.hosts)
    world.update(PLACED, [])
    assert [traces(host) for host in world.net.hosts] == clean


def test_a_host_that_leaves_removes_everything_that_the_mesh_made_there(world: World) -> None:
    assert "pswin" in traces(world.three)
    world.three.tell("leave mesh")
    left = traces(world.three)
    assert not any(word in left for word in OURS)
    world.three.tell("update", mesh_state(PLACED, PORTS, NODES))
    world.three.tell("reconcile")
    assert traces(world.three) == left, "for good"
    world.three.stop()
    world.three.start()
    world.three.tell("update", mesh_state(PLACED, PORTS, NODES))
    world.three.tell("reconcile")
    assert "pswin" in traces(world.three)
    world.three.stop(signal.SIGKILL)
    # A new membership first removes what an earlier process left.
    world.three.start()
    world.three.tell("leftovers")
    assert not any(word in traces(world.three) for word in OURS)


@pytest.mark.long
def test_hundreds_of_services_can_be_published(world: World) -> None:
    services = mesh_state(PLACED, [("tcp", 10_000 + n, 80) for n in range(300)], NODES)
    world.three.tell("update", services)
    wait_until(lambda: world.three.tell("metric", "pyswarm_mesh_published_ports") == 300, 20, "all are in place")
    assert reached(world.net.switch, HOSTS[2], 10_299) == {"a", "b"}
