"""Measures each transport between two containers, beside the hosts' own connection and Docker Swarm's overlay."""

import os
import shlex
import statistics
import sys
from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from unittest.mock import patch

from figures_page import quantity
from servicebench.operations import NETWORK, make_network, must
from storebench.figures import log
from support.cluster import Cluster
from support.docker_swarm import DockerSwarm
from support.lab import Lab
from traffic import PORT, Way, host_namespace, latency_us, throughput_gbps

from netbench import tasks
from netbench.report import Comparison, Ratio
from netbench.ways import HOSTS_PORT, Samples, between_hosts, opened
from netbench.wireguard import wireguard_go

SECONDS = 1
STREAMS = (1, 4)
#: The ratios of throughput that should be reached.
AIMS = {
    ("routed", "host"): 0.9,
    ("routed", "swarm"): 1.0,
    ("vxlan", "swarm"): 1.0,
    ("vxlan, port published", "swarm"): 1.0,
    ("encrypted", "wireguard-go"): 0.8,
}
FORWARDER_AIM_GBPS = 0.3
_FLOORS = ("host", "swarm", "wireguard-go")
_FORWARDER_HOSTS = ("h3", "h4")
_TITLES = {
    "routed": "Routed",
    "vxlan": "VXLAN",
    "vxlan, port published": "VXLAN, with a port published in pyswarm only",
    "udp": "Userspace UDP on both hosts",
    "encrypted": "Encrypted with `wireguard-go`",
}


def bench_transports(repeat: int) -> Iterator[Comparison]:
    """Measures in three groups, each with both floors, as routing rules and published ports slow every packet of a
    host once they are there."""
    with _clusters() as (ours, swarm):
        floors = {"host": between_hosts(ours), "swarm": _between_tasks(swarm, NETWORK)}
        yield from _measure({**floors, "vxlan": _between_tasks(ours, NETWORK)}, repeat)

        udp = _between_tasks(ours, _network(ours, "udp"), _FORWARDER_HOSTS)
        routed = _between_tasks(ours, _network(ours, "routed", transport="routed"))
        yield from _measure({**floors, "routed": routed, "udp": udp}, repeat)
        yield _forwarder_efficiency(ours, udp, repeat)

        port = {"Protocol": "tcp", "PublishMode": "ingress", "PublishedPort": 8080, "TargetPort": PORT}
        published = _between_tasks(ours, _network(ours, "published"), Ports=[port])
        encrypted = _between_tasks(ours, _network(ours, "encrypted", encrypted=""))
        with wireguard_go(ours.lab, "h1", "h2") as addr:
            tunnel = Way(host_namespace(ours, "h2"), host_namespace(ours, "h1"), addr, HOSTS_PORT)
            ways = {"vxlan, port published": published, "encrypted": encrypted, "wireguard-go": tunnel}
            yield from _measure({**floors, **ways}, repeat)


def transport_rows(figures: Sequence[Comparison]) -> list[list[str]]:
    """Returns the manual's table: a row for each transport, with its ratios to the hosts and to Docker Swarm."""
    rows = [["Transport", "Throughput, 1 stream", "Throughput, 4 streams", "Latency of a request"]]
    for way, title in _TITLES.items():
        row = [title]
        for figure in figures:
            if way in figure.samples:
                median = quantity(statistics.median(figure.samples[way]), figure.unit)
                to_host, to_swarm = figure.ratio(Ratio(way, "host")), figure.ratio(Ratio(way, "swarm"))
                row.append(f"{median} ({to_host:.2f}; {to_swarm:.2f})")
        rows.append(row)
    return rows


@contextmanager
def _clusters() -> Iterator[tuple[Cluster, DockerSwarm]]:
    """Yields pyswarm on four hosts, of which the last two run the forwarder, and Swarm on two."""
    daemon = [str(Path(sys.executable).with_name("pyswarmd")), "--config", os.devnull, "--transport", "udp"]
    with Lab("btr") as lab, Lab("btsw") as swarm_lab:
        lab.down()
        swarm_lab.down()
        lab.up(2)
        with patch.dict(os.environ, PYSWARM_LAB_DAEMON=shlex.join(daemon)):
            lab.up(4)
        swarm_lab.up(2, engines_only=True)
        clusters = Cluster(lab, 4, 1), DockerSwarm(swarm_lab, 2, 1)
        for cluster in clusters:
            cluster.form()
            make_network(cluster)
        yield clusters


def _network(cluster: Cluster, name: str, **options: str) -> str:
    must(cluster, "POST", "/networks/create", {"Name": name, "Driver": "overlay", "Options": options})
    return name


def _between_tasks(cluster: Cluster, network: str, hosts: Sequence[str] = ("h1", "h2"), **endpoint: object) -> Way:
    tasks.begin_on(cluster, hosts[0], f"{network}-client", network)
    server = tasks.run_on(cluster, hosts[1], f"{network}-server", network, **endpoint)
    (client,) = cluster.wait_running(f"{network}-client", 1)
    attachments = cluster.get(f"/tasks/{server.id}")["NetworksAttachments"]
    (addr,) = [each["Addresses"][0] for each in attachments if each["Network"]["Spec"]["Name"] == network]
    return Way(tasks.netns(cluster, server), tasks.netns(cluster, client), addr.partition("/")[0])


def _measure(ways: dict[str, Way], repeat: int) -> Iterator[Comparison]:
    opened(ways)
    throughput: dict[int, Samples] = {streams: defaultdict(list) for streams in STREAMS}
    latency: Samples = defaultdict(list)
    for number in range(repeat):
        order = deque(ways.items())
        order.rotate(number)
        for streams, samples in throughput.items():
            for name, way in order:
                samples[name].append(throughput_gbps(way, streams, seconds=SECONDS))
                log(f"throughput {number}, {streams} streams, {name}: {samples[name][-1]:.2f} Gbit/s")
        for name, way in order:
            latency[name].append(latency_us(way))
            log(f"latency {number}, {name}: {latency[name][-1]:.1f} us")
    ours = [name for name in ways if name not in _FLOORS]
    pairs = [(name, floor) for name in ours for floor in _FLOORS if floor != "wireguard-go" or name == "encrypted"]
    group = " / ".join(ours)
    for streams, samples in throughput.items():
        ratios = [Ratio(*pair, AIMS.get(pair)) for pair in pairs]
        yield Comparison(f"[{group}] throughput, {streams} streams", "Gbit/s", dict(samples), ratios)
    ratios = [Ratio(of, over, AIMS.get((of, over)) if over == "swarm" else None, True) for of, over in pairs]
    yield Comparison(f"[{group}] latency", "µs", dict(latency), ratios)


def _forwarder_efficiency(cluster: Cluster, way: Way, repeat: int) -> Comparison:
    """Measures what each forwarder carries in a second of its own processor time."""
    pids = {
        end: _forwarder_pid(host_namespace(cluster, host))
        for end, host in zip(("sender", "receiver"), _FORWARDER_HOSTS, strict=True)
    }
    samples: Samples = defaultdict(list)
    for _ in range(repeat):
        before_s = {end: _cpu_s(pid) for end, pid in pids.items()}
        # The rate leaves out a first second, in which the forwarders work too.
        gbits = throughput_gbps(way, 1, seconds=SECONDS) * (SECONDS + 1)
        for end, pid in pids.items():
            samples[end].append(gbits / (_cpu_s(pid) - before_s[end]))
    return Comparison(f"forwarder, per core (aim >= {FORWARDER_AIM_GBPS})", "Gbit/s", dict(samples))


def _forwarder_pid(namespace: str) -> int:
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has ended
            is_there = (process / "ns/net").samefile(namespace)
            if is_there and b"pyswarm.overlay.forwarder" in (process / "cmdline").read_bytes():
                return int(process.name)
    raise SystemExit(f"no forwarder runs in {namespace}")


def _cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
