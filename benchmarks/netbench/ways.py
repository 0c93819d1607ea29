"""The network paths ("ways") from a client to a service with one task on another host, in pyswarm and in Docker
Swarm.
"""

from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from subprocess import CalledProcessError

from servicebench.operations import NETWORK
from servicebench.systems import Systems
from support.cluster import Cluster
from support.env import wait_until
from traffic import PORT, Way, host_namespace, latency_us

from netbench import tasks
from netbench.report import Comparison, Ratio

#: Not a published port, which would lead to the task.
HOSTS_PORT = PORT + 10
OURS = ("overlay", "vip", "mesh local", "mesh remote")
#: Ways that are compared with each other are measured one after the other.
ORDER = ("swarm's host", "swarm", "overlay", "host", "vip", "mesh local", "mesh remote")
Samples = defaultdict[str, list[float]]


@contextmanager
def open_ways(systems: Systems) -> Iterator[dict[str, Way]]:
    """Makes a service with its task on h2, and yields the ways there: from a container on h1 and, by published
    ports, from outside."""
    swarms = {"swarm's host": between_hosts(systems.swarm), "swarm": _between_tasks(systems.swarm)}
    found = {**_ours(systems.pyswarm), **swarms}
    yield opened({name: found[name] for name in ORDER})
    _remove_services(systems)


@contextmanager
def open_plain_ways(systems: Systems) -> Iterator[dict[str, Way]]:
    """Yields the way between two containers in each system, while neither publishes a port. That is all that Swarm
    can do on a kernel without IPVS."""
    yield opened({"swarm": _between_tasks(systems.swarm), "overlay": _between_tasks(systems.pyswarm)})
    _remove_services(systems)


def compared(what: str, unit: str, samples: Samples, aim: float | None = None) -> Comparison:
    """Returns the samples as a comparison: each path against the hosts' own connection, and the overlay against
    Docker Swarm's, which it should beat. ``aim`` is the target for the ratio of overlay to host.
    """
    ratios = [Ratio(way, "host", aim if way == "overlay" else None) for way in OURS]
    ratios += [Ratio("swarm", "swarm's host"), Ratio("overlay", "swarm", 1.0, at_most=unit == "us")]
    return Comparison(what, unit, dict(samples), ratios)


def _ours(cluster: Cluster) -> dict[str, Way]:
    lab = cluster.lab
    ports = [
        {"Protocol": "tcp", "PublishMode": "ingress", "PublishedPort": port, "TargetPort": port}
        for port in (PORT, PORT + 1)
    ]
    server = tasks.run_on(cluster, "h2", "server", Mode="vip", Ports=ports)
    client = tasks.run_on(cluster, "h1", "client")
    service = cluster.get("/services/server")
    vip = _vip(service, cluster.get(f"/networks/{NETWORK}")["Id"])
    at, frm = tasks.netns(cluster, server), tasks.netns(cluster, client)
    outside = host_namespace(cluster, f"h{len(cluster.hosts) + 1}")
    return {
        "host": between_hosts(cluster),
        "overlay": Way(at, frm, server.addr),
        "vip": Way(at, frm, vip),
        "mesh local": Way(at, outside, lab.ip("h2")),
        "mesh remote": Way(at, outside, lab.ip("h3")),
    }


def _vip(service: dict[str, dict[str, list[dict[str, str]]]], network_id: str) -> str:
    vips = {v["NetworkID"]: v["Addr"] for v in service["Endpoint"]["VirtualIPs"]}
    return vips[network_id].partition("/")[0]


def between_hosts(cluster: Cluster) -> Way:
    """Returns the network path from the host h1 itself to h2, without containers."""
    return Way(host_namespace(cluster, "h2"), host_namespace(cluster, "h1"), cluster.lab.ip("h2"), HOSTS_PORT)


def _between_tasks(cluster: Cluster) -> Way:
    server = tasks.run_on(cluster, "h2", "server")
    client = tasks.run_on(cluster, "h1", "client")
    return Way(tasks.netns(cluster, server), tasks.netns(cluster, client), server.addr)


def _remove_services(systems: Systems) -> None:
    for cluster in (systems.pyswarm, systems.swarm):
        tasks.remove(cluster, "client", "server")


def opened(ways: dict[str, Way]) -> dict[str, Way]:
    """Waits until each network path in ``ways`` carries a connection, and returns ``ways``."""
    for name, way in ways.items():
        _wait_open(name, way)
    return ways


def _wait_open(name: str, way: Way) -> None:
    """Waits until the way leads to the task, which other hosts learn a moment after it runs."""

    def works() -> bool:
        try:
            return latency_us(way) > 0
        except (ValueError, OSError, CalledProcessError):
            return False

    wait_until(works, 20, f"the way {name} is open", 0.3)
