"""Published ports over IPv6 on real hosts: h1 has engine 20.10, h2 has engine 28, and the tasks run on h3."""

import json
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.engine_labs import with_engines
from support.env import wait_until
from support.outside import PYTHON, Outside
from support.volume_commands import pyswarm

from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.types.proxy import RELAY_UID

pytestmark = [pytest.mark.e2e, pytest.mark.long]

CLIENT = "fd00:6::fe"
ADDRS = {"h1": "fd00:6::1", "h2": "fd00:6::2", "h3": "fd00:6::3"}
WEB = {
    "image": "busybox",
    "init": True,
    "command": ["httpd", "-f", "-p", "80", "-h", "/www"],
    "deploy": {"replicas": 2, "placement": {"constraints": ["node.hostname==h3"]}},
}
_UDP_ECHO = """
import socket
server = socket.socket(type=socket.SOCK_DGRAM); server.bind(("", 53)); print("ready", flush=True)
while True:
    server.sendto(*server.recvfrom(100))
"""


@pytest.fixture(scope="module")
def swarm() -> Iterator[Cluster]:
    with with_engines("six", ("own", "28", "own")) as cluster:
        for host, addr in ADDRS.items():
            cluster.lab.sh(host, "ip", "addr", "add", f"{addr}/64", "dev", "eth0", "nodad")
        outside = Outside(cluster.lab)
        device = outside.run("ip", "-o", "route", "get", cluster.lab.ip("h1")).split()[2]
        outside.run("ip", "addr", "add", f"{CLIENT}/64", "dev", device, "nodad")
        yield cluster


def socket_of(swarm: Cluster, host: str, addr: str, kind: socket.SocketKind = socket.SOCK_STREAM) -> socket.socket:
    """Returns a socket of a host, or of the switch, for the IP version of ``addr``."""
    with entered(f"/run/netns/{swarm.lab.netns(host)}"):
        made = socket.socket(socket.AF_INET6 if ":" in addr else socket.AF_INET, kind)
    made.settimeout(2)
    return made


def answers(swarm: Cluster, addr: str, port: int, kind: socket.SocketKind = socket.SOCK_STREAM) -> bool:
    """Returns whether a client outside the swarm gets an answer."""
    with socket_of(swarm, "sw", addr, kind) as client:
        try:
            client.connect((addr, port))
            client.send(b"GET / HTTP/1.0\r\n\r\n")
            return bool(client.recv(100))
        except OSError:
            return False


def wait_for_ipv6(swarm: Cluster, port: int, kind: socket.SocketKind = socket.SOCK_STREAM) -> None:
    wait_until(lambda: all(answers(swarm, addr, port, kind) for addr in ADDRS.values()), 30, f"{port} answers")


def relays(swarm: Cluster, host: str) -> int:
    """Counts the relays for other machines."""
    return swarm.lab.sh(host, "ss", "-6", "-Htulne", "not src [::1]").stdout.count(f"uid:{RELAY_UID} ")


def compose_up(swarm: Cluster, directory: Path, *ports: str) -> str:
    """Deploys the service ``six_web`` with these ports, and returns what the command has printed."""
    (directory / "compose.yaml").write_text(json.dumps({"services": {"web": {**WEB, "ports": ports}}}))
    done = swarm.lab.sh("h1", "env", "-C", str(directory), "pyswarm", "compose", "-p", "six", "up", timeout_s=300)
    return done.stdout + done.stderr


def test_tcp_and_udp_reach_a_task_on_another_host_also_during_an_update(swarm: Cluster, tmp_path: Path) -> None:
    compose_up(swarm, tmp_path, "80:80", "53:53/udp")
    with ExitStack() as stack:
        for task in swarm.wait_running("six_web", 2):
            netns = f"--net=/proc/{swarm.containers(task.node)[task.container]['State']['Pid']}/ns/net"
            server = stack.enter_context(
                subprocess.Popen(["nsenter", netns, *PYTHON, _UDP_ECHO], stdout=subprocess.PIPE)
            )
            stack.callback(server.kill)
        wait_for_ipv6(swarm, 53, socket.SOCK_DGRAM)
    wait_for_ipv6(swarm, 80)

    with closing(Outside(swarm.lab)) as outside:
        client = outside.keep_asking(list(ADDRS.values()), 80)
        pyswarm(swarm, "service", "update", "--force", "six_web")
        print(client.stop())
    assert client.counts["ok"] > 20
    assert not client.failures, client.gaps


def test_a_restart_of_the_daemon_cuts_no_connection(swarm: Cluster, tmp_path: Path) -> None:
    compose_up(swarm, tmp_path, "8080:80")
    wait_for_ipv6(swarm, 8080)
    for signal in ("TERM", "KILL"):
        with socket_of(swarm, "sw", CLIENT) as client:
            client.connect((ADDRS["h2"], 8080))
            client.send(b"GET / HTTP/1.0\r\n")
            swarm.lab.kill("h2", "daemon", signal)
            assert answers(swarm, ADDRS["h2"], 8080)
            swarm.lab.start("h2", "daemon")
            wait_until(lambda: swarm.has_session("h2"), 30, "h2 is back")
            client.send(b"\r\n")
            assert b"200 OK" in client.recv(100)
        assert relays(swarm, "h2") == 1


def test_the_list_of_clients_applies_to_the_real_address(swarm: Cluster, tmp_path: Path) -> None:
    compose_up(swarm, tmp_path, "8080:80")
    wait_for_ipv6(swarm, 8080)
    # The list has all addresses from which relays connect.
    pyswarm(swarm, "service", "update", "--label-add", "pyswarm.ports.allow=0.0.0.0/0,fd00:7::/64", "six_web")
    wait_until(lambda: not any(answers(swarm, addr, 8080) for addr in ADDRS.values()), 30, "the client is dropped")
    pyswarm(swarm, "service", "update", "--label-add", f"pyswarm.ports.allow={CLIENT}", "six_web")
    wait_for_ipv6(swarm, 8080)
    assert not answers(swarm, swarm.lab.ip("h1"), 8080)
    pyswarm(swarm, "service", "update", "--label-rm", "pyswarm.ports.allow", "six_web")


def test_addresses_mean_what_they_mean_in_compose_while_the_setting_is_on(swarm: Cluster, tmp_path: Path) -> None:
    ports = ("8080:80", "0.0.0.0:8081:80", "[::]:8082:80")

    def expect(over_ipv4: list[int], over_ipv6: list[int]) -> None:
        def open_ports() -> list[list[int]]:
            addrs = (swarm.lab.ip("h2"), ADDRS["h2"])
            return [[port for port in (8080, 8081, 8082) if answers(swarm, addr, port)] for addr in addrs]

        wait_until(lambda: open_ports() == [over_ipv4, over_ipv6], 30, f"{over_ipv4} and {over_ipv6} are open")

    assert "--ipv6-ports" not in compose_up(swarm, tmp_path, *ports)
    expect([8080, 8081], [8080, 8082])
    started = swarm.starts_of("six_web")

    pyswarm(swarm, "swarm", "update", "--ipv6-ports=false")
    expect([8080, 8081, 8082], [])
    assert "web: ports on [::] answer over IPv4 and not over IPv6" in compose_up(swarm, tmp_path, *ports)

    said = pyswarm(swarm, "swarm", "update", "--ipv6-ports")
    assert "open over IPv6 on every host:\n\n    8080/tcp (six_web)\n    8082/tcp (six_web)\n\n" in said
    assert "close over IPv4 on every host:\n\n    8082/tcp (six_web)" in said
    # Docker's client sends back the specs without the fields that it does not know.
    docker = ("docker", "-H", f"unix://{swarm.socket('h1')}")
    swarm.lab.sh("h1", *docker, "swarm", "update", "--task-history-limit", "4")
    swarm.lab.sh("h1", *docker, "service", "update", "-d", "--no-resolve-image", "--label-add", "a=b", "six_web")
    expect([8080, 8081], [8080, 8082])
    assert swarm.starts_of("six_web") == started


def test_status_names_a_conflict_and_ipv4_goes_on(swarm: Cluster, tmp_path: Path) -> None:
    def status() -> str:
        return swarm.lab.sh("h1", "pyswarm", "status", check=False).stdout

    pyswarm(swarm, "swarm", "update", "--ipv6-ports=false")
    compose_up(swarm, tmp_path, "8090:80")
    swarm.lab.sh("h1", "sh", "-c", "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6")
    with socket_of(swarm, "h2", "::") as other_program:
        other_program.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        other_program.bind(("::", 8090))
        other_program.listen()
        pyswarm(swarm, "swarm", "update", "--ipv6-ports")
        wait_until(lambda: "8090/tcp: another program listens there" in status(), 90, "status names it", 1)
        print(said := status())
        assert "do not answer over IPv6 on h2" in said
        assert "IPv6 on h1" not in said
        assert relays(swarm, "h1") == 0
        assert all(answers(swarm, swarm.lab.ip(host), 8090) for host in ADDRS)
    wait_until(lambda: answers(swarm, ADDRS["h2"], 8090), 30, "the port is relayed")
    wait_until(lambda: "IPv6" not in status(), 90, "the problem ends", 1)


def test_no_relay_stays_on_a_host_that_leaves(swarm: Cluster, tmp_path: Path) -> None:
    compose_up(swarm, tmp_path, "8090:80")
    wait_until(lambda: relays(swarm, "h2") == 1, 30, "the port is relayed")
    directory = swarm.lab.datadir / "run" / "h2" / "ipv6"
    assert directory.exists()
    swarm.lab.sh("h2", "pyswarm", "swarm", "leave", timeout_s=120)
    assert relays(swarm, "h2") == 0
    assert not directory.exists()
