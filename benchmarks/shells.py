"""Measures ``service exec`` into a task on another host, beside ``docker exec`` on the spot and a TCP stream."""

import statistics
import subprocess
import time
from typing import Any

import clients
import traffic
from support.cluster import Cluster

BYTES = 300_000_000
STARTS = 15
RUNS = ("sh", "-c", "trap 'exit 0' TERM; sleep 3600 & wait")


def bench_shells(cluster: Cluster, repeat: int) -> dict[str, Any]:
    """Measures the time to the first byte and the throughput of an exec into a worker's task: through a manager
    that does not lead, and directly on the worker.
    """
    spec = {
        "Name": "shell",
        "TaskTemplate": {
            "ContainerSpec": {"Image": "busybox:latest", "Args": list(RUNS)},
            "Placement": {"Constraints": ["node.hostname==h4"]},
        },
    }
    cluster.request("POST", "/services/create", spec)
    (task,) = cluster.wait_running("shell", 1)
    entry = next(host for host in cluster.managers if host != cluster.leader())
    there, here = f"unix://{cluster.lab.engine(task.node)}", f"unix://{cluster.lab.socket(entry)}"
    ways = {
        "on_the_spot": (there, "docker", "exec", task.container),
        "docker_client": (here, "docker", "exec", task.container),
        "pyswarm": (here, "pyswarm", "service", "exec", "shell.1"),
    }
    first: dict[str, list[float]] = {name: [] for name in ways}
    rates: dict[str, list[float]] = {name: [] for name in ways}
    for _ in range(STARTS):
        for name, (host, *client) in ways.items():
            first[name].append(_first_byte_s(host, [*client, "echo", "x"]))
    tcp = []
    for _ in range(repeat):
        for name, (host, *client) in ways.items():
            rates[name].append(_rate(host, [*client, "head", "-c", str(BYTES), "/dev/zero"]))
        way = traffic.Way(
            traffic.host_namespace(cluster, entry),
            traffic.host_namespace(cluster, task.node),
            cluster.lab.ip(entry),
        )
        tcp.append(traffic.throughput_gbps(way, 1) * 1000 / 8)
    cluster.request("DELETE", "/services/shell")
    floor = statistics.median(first["on_the_spot"])
    return {
        "first_byte_ms": {name: round(statistics.median(took) * 1000) for name, took in first.items()},
        "first_byte_ratio": {name: round(statistics.median(took) / floor, 2) for name, took in first.items()},
        "mb_per_s": {name: round(statistics.median(rate)) for name, rate in rates.items()},
        "tcp_mb_per_s": round(statistics.median(tcp)),
    }


def _started(host: str, argv: list[str]) -> "subprocess.Popen[bytes]":
    return subprocess.Popen(argv, stdout=subprocess.PIPE, env=clients.environment(host))


def _first_byte_s(host: str, argv: list[str]) -> float:
    began_s = time.monotonic()
    with _started(host, argv) as process:
        if process.stdout is None or not process.stdout.read(1):
            raise SystemExit(f"{argv}: no output")
        return time.monotonic() - began_s


def _rate(host: str, argv: list[str]) -> float:
    """Runs a command, and returns the megabytes per second of its output, from the first byte on."""
    with _started(host, argv) as process:
        if process.stdout is None:
            raise SystemExit(f"{argv}: no output")
        size = len(process.stdout.read(1))
        began_s = time.monotonic()
        while data := process.stdout.read1(1 << 20):  # type: ignore[attr-defined]
            size += len(data)
        took_s = time.monotonic() - began_s
    if size != BYTES:
        raise SystemExit(f"{argv}: {size} bytes of {BYTES}")
    return size / took_s / 1e6
