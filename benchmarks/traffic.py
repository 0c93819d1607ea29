"""Measures throughput and latency between containers on two hosts, compared with those between the hosts
themselves.
"""

import json
import statistics
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.cluster import Cluster

SECONDS = 4
PORT = 5999
#: Client and server have a core each; otherwise the scheduler, not the network, is measured.
CORES = ("0", "1")

_ECHO_SERVER = """
import socket, sys
s = socket.socket(); s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
s.bind(("", int(sys.argv[1])))
s.listen(); print("ready", flush=True); c, _ = s.accept(); c.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
while (d := c.recv(64)): c.sendall(d)
"""
_ECHO_CLIENT = """
import socket, statistics, sys, time
c = socket.create_connection((sys.argv[1], int(sys.argv[2])))
c.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
took = []
for _ in range(5000):
    t = time.perf_counter(); c.sendall(b"x" * 32); c.recv(64); took.append(time.perf_counter() - t)
print(statistics.median(took) * 1e6)
"""


@dataclass(frozen=True)
class Way:
    """A network path to measure: the namespaces of a client and a server, and the address at which the client
    reaches the server. Throughput is measured at ``port``, and latency at the next port.
    """

    server_ns: str
    client_ns: str
    addr: str
    port: int = PORT


def host_namespace(cluster: Cluster, host: str) -> str:
    """Returns the network namespace of a lab's host."""
    return str(Path("/run/netns") / cluster.lab.netns(host))


def _enter(netns: str, core: str) -> list[str]:
    return ["nsenter", f"--net={netns}", "taskset", "-c", core]


def throughput_gbps(way: Way, streams: int, cores: tuple[str, str] = CORES, seconds: int = SECONDS) -> float:
    """Measures TCP from client to server with iperf3."""
    client_core, server_core = cores
    server = subprocess.Popen(
        [*_enter(way.server_ns, server_core), *f"iperf3 -s -1 -p {way.port} --forceflush".split()],
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        assert server.stdout is not None
        while "listening" not in server.stdout.readline():
            if server.poll() is not None:
                raise SystemExit("iperf3 does not listen")
        client = f"iperf3 -c {way.addr} -p {way.port} -P {streams} -J -t {seconds} -O 1"
        output = subprocess.run(
            [*_enter(way.client_ns, client_core), *client.split()], capture_output=True, text=True, check=True
        ).stdout
    finally:
        server.kill()
        server.wait()
    return float(json.loads(output)["end"]["sum_received"]["bits_per_second"]) / 1e9


def latency_us(way: Way, cores: tuple[str, str] = CORES) -> float:
    """Measures the median round trip of 32 bytes over one TCP connection."""
    client_core, server_core = cores
    server = subprocess.Popen(
        [*_enter(way.server_ns, server_core), sys.executable, "-c", _ECHO_SERVER, str(way.port + 1)],
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        assert server.stdout is not None
        server.stdout.readline()
        return float(
            subprocess.run(
                [
                    *_enter(way.client_ns, client_core),
                    *(sys.executable, "-c", _ECHO_CLIENT, way.addr, str(way.port + 1)),
                ],
                capture_output=True,
                text=True,
                check=True,
            ).stdout
        )
    finally:
        server.kill()
        server.wait()


def bench_network(cluster: Cluster, network: str, repeat: int) -> dict[str, Any]:
    """Measures throughput and latency between containers on two hosts, and between the hosts themselves."""
    spec = {
        "Name": "traffic",
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "busybox:latest",
                "Args": ["sh", "-c", "trap 'exit 0' TERM; sleep 3600 & wait"],
            },
            "Networks": [{"Target": network}],
        },
        "Mode": {"Replicated": {"Replicas": len(cluster.hosts)}},
    }
    cluster.request("POST", "/services/create", spec)
    tasks = cluster.wait_running("traffic", len(cluster.hosts))
    client = next(t for t in tasks if t.node == "h1")
    server = next(t for t in tasks if t.node == "h2")

    def namespace_of(task: Any) -> str:
        pid = cluster.containers(task.node)[task.container]["State"]["Pid"]
        return f"/proc/{pid}/ns/net"

    overlay = Way(namespace_of(server), namespace_of(client), server.addr)
    hosts = Way(host_namespace(cluster, "h2"), host_namespace(cluster, "h1"), cluster.lab.ip("h2"))
    results: dict[str, Any] = {}
    for streams in (1, 4):
        ours, floor = [], []
        for _ in range(repeat):
            floor.append(throughput_gbps(hosts, streams))
            ours.append(throughput_gbps(overlay, streams))
        results[f"streams_{streams}"] = {
            "overlay_gbps": round(statistics.median(ours), 2),
            "host_gbps": round(statistics.median(floor), 2),
            "ratio": round(statistics.median(ours) / statistics.median(floor), 2),
        }
    ours = [latency_us(overlay) for _ in range(repeat)]
    floor = [latency_us(hosts) for _ in range(repeat)]
    results["latency"] = {
        "overlay_us": round(statistics.median(ours), 1),
        "host_us": round(statistics.median(floor), 1),
        "ratio": round(statistics.median(ours) / statistics.median(floor), 2),
    }
    cluster.request("DELETE", "/services/traffic")
    return results
