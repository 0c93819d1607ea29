"""Measures the IPv6 relay of published ports, compared with the IPv6 port that the same engine opens for a
container.
"""

import re
from collections import defaultdict, deque
from pathlib import Path

import mesh
import names
from storebench.figures import log
from support.cluster import Cluster
from support.env import wait_until
from support.outside import Outside
from support.volume_commands import IDLE, pyswarm
from traffic import Way, host_namespace, throughput_gbps

from netbench.report import Comparison, Ratio

AIM = 1.0
MEMORY_PORTS = 50
_SECONDS = 2
_HOST_ADDRS, _CLIENT_ADDR = {"h1": "fd00:6::1", "h2": "fd00:6::2"}, "fd00:6::fe"
_FIRST_RELAY_PORT, _FIRST_ENGINE_PORT = 6000, 7000
_RATIOS = (Ratio("relay", "docker", AIM), Ratio("relay to another host", "docker"))


def bench_ipv6(repeat: int) -> list[Comparison]:
    """Measures IPv6 throughput, connection rate and memory of pyswarm's relay and of Docker's own published ports.
    The client is outside the swarm. A task and an ordinary container run on h2, each with 50 ports.
    """
    with Cluster.on_a_new_lab("bsix", hosts=2, managers=1) as cluster:
        ways = _open_ways(cluster)
        memory = {
            "relay": [_private_mib(cluster, _FIRST_RELAY_PORT)],
            "docker": [_private_mib(cluster, _FIRST_ENGINE_PORT)],
        }
        throughput: defaultdict[str, list[float]] = defaultdict(list)
        rates: defaultdict[str, list[float]] = defaultdict(list)
        for number in range(repeat):
            order = deque(ways.items())
            order.rotate(number)
            for name, way in order:
                throughput[name].append(throughput_gbps(way, 1, seconds=_SECONDS))
                # Each turn has a port of its own, as earlier connections would slow the search for a source port.
                turn = number * len(ways) + list(ways).index(name)
                rates[name].append(_rate(way, way.port + 1 + turn % (MEMORY_PORTS - 1)))
                log(f"IPv6 {number}, {name}: {throughput[name][-1]:.2f} Gbit/s, {rates[name][-1]:.0f}/s")
    return [
        Comparison("IPv6 throughput", "Gbit/s", dict(throughput), _RATIOS),
        Comparison("IPv6 connections", "a second", dict(rates), _RATIOS),
        Comparison(f"IPv6 memory, {MEMORY_PORTS} ports", "MiB", memory, (Ratio("relay", "docker"),)),
    ]


def _open_ways(cluster: Cluster) -> dict[str, Way]:
    """Gives hosts and client IPv6 addresses, starts the task and the container, and returns the network paths to
    measure by name.
    """
    lab, outside = cluster.lab, Outside(cluster.lab)
    for host, addr in _HOST_ADDRS.items():
        lab.sh(host, "ip", "addr", "add", f"{addr}/64", "dev", "eth0", "nodad")
    device = outside.run("ip", "-o", "route", "get", lab.ip("h1")).split()[2]
    outside.run("ip", "addr", "add", f"{_CLIENT_ADDR}/64", "dev", device, "nodad")

    idle = ("busybox", "sh", "-c", IDLE)
    options = ("--no-resolve-image", "--name", "relayed", "--constraint", "node.hostname==h2")
    pyswarm(cluster, "service", "create", *options, "-p", _ports(_FIRST_RELAY_PORT), *idle)
    task = names.namespace_of(cluster, cluster.wait_running("relayed", 1)[0])
    lab.docker("h2", "run", "-d", "--name", "plain", "-p", f"[::]:{_ports(_FIRST_ENGINE_PORT)}", *idle)
    container = f"/proc/{lab.docker('h2', 'inspect', '-f', '{{.State.Pid}}', 'plain').stdout.strip()}/ns/net"
    wait_until(
        lambda: all(len(_listener_pids(cluster, host, _FIRST_RELAY_PORT)) == MEMORY_PORTS for host in _HOST_ADDRS),
        60,
        "all ports are relayed",
    )
    client = host_namespace(cluster, "sw")
    return {
        "docker": Way(container, client, _HOST_ADDRS["h2"], _FIRST_ENGINE_PORT),
        "relay": Way(task, client, _HOST_ADDRS["h2"], _FIRST_RELAY_PORT),
        "relay to another host": Way(task, client, _HOST_ADDRS["h1"], _FIRST_RELAY_PORT),
    }


def _ports(first: int) -> str:
    numbers = f"{first}-{first + MEMORY_PORTS - 1}"
    return f"{numbers}:{numbers}"


def _listener_pids(cluster: Cluster, host: str, first_port: int) -> set[str]:
    within = f"sport >= :{first_port} and sport < :{first_port + MEMORY_PORTS}"
    return set(re.findall(r"pid=(\d+)", cluster.lab.sh(host, "ss", "-6", "-Htlpn", within).stdout))


def _private_mib(cluster: Cluster, first_port: int) -> float:
    """Returns ``Pss_Anon`` of the processes that listen on h2's range of ports."""
    used_kib = 0
    for pid in _listener_pids(cluster, "h2", first_port):
        (kib,) = re.findall(r"Pss_Anon:\s+(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text())
        used_kib += int(kib)
    return used_kib / 1024


def _rate(way: Way, port: int) -> float:
    server = names.start_in(way.server_ns, mesh.ACCEPTOR, str(port), core=names.SERVER_CORE)
    try:
        return names.connections_per_s(way.client_ns, way.addr, port, core=names.CLIENT_CORE, seconds=_SECONDS)
    finally:
        server.kill()
        server.wait()
