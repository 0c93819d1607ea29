"""Measures ``service create`` on hosts with different releases of Docker Engine, compared with creating containers
directly through each engine.
"""

from collections import defaultdict

from storebench.figures import log
from support.cluster import Cluster
from support.lab import Lab

from servicebench.floor import DirectContainers
from servicebench.operations import create_service, make_network, remove_service
from servicebench.table import Figure

REPLICAS = (10, 30)
#: Long enough to download engines of other releases, which happens once.
UP_LIMIT_S = 400.0


def bench_engines(engines: str, repeat: int) -> list[Figure]:
    """Times ``service create`` and direct container creation on one host for each release in ``engines``, a list
    as ``lab up --engine`` takes it.
    """
    samples: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    hosts = engines.count(",") + 1
    with Lab("bengine") as lab:
        lab.down()
        lab.verb("up", str(hosts), "--engine", engines, timeout_s=UP_LIMIT_S)
        cluster = Cluster(lab, hosts, managers=1)
        cluster.form()
        make_network(cluster)
        for host in cluster.hosts:  # the first one on a host takes longer, and is not measured
            create_service(cluster, "first", 1, host)
            remove_service(cluster, "first")
        for _ in range(repeat):
            for count in REPLICAS:
                for host in cluster.hosts:
                    _measure(cluster, host, count, samples[f"create {count} on {_version(lab, host)}"])
    return [Figure(what, found) for what, found in samples.items()]


def _version(lab: Lab, host: str) -> str:
    shown = lab.docker(host, "version", "--format", "{{.Server.Version}}").stdout
    return shown.partition("+")[0].strip()


def _measure(cluster: Cluster, host: str, count: int, found: dict[str, list[float]]) -> None:
    found["pyswarm"].append(create_service(cluster, "many", count, host))
    remove_service(cluster, "many")
    directly = DirectContainers(cluster, "floor", count, hosts=[host])
    found["engines"].append(directly.create())
    directly.remove()
    log(f"{count} on {host}: {found['pyswarm'][-1]:.2f} s, engine directly {found['engines'][-1]:.2f} s")
