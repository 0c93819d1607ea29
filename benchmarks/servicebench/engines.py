"""Measures ``service create`` on hosts with different releases of Docker Engine, compared with creating containers
directly through each engine.
"""

from support.cluster import Cluster
from support.lab import Lab

from servicebench.floor import DirectContainers
from servicebench.operations import create_service, make_network, remove_service
from servicebench.table import SampleTable

REPLICAS = (10, 30)
#: Long enough to download engines of other releases, which happens once.
UP_LIMIT_S = 400.0


def bench_engines(engines: str, repeat: int) -> SampleTable:
    """Times ``service create`` and direct container creation on one host for each release in ``engines``, a list
    as ``lab up --engine`` takes it.
    """
    measured = SampleTable()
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
                    _measure(cluster, host, count, measured)
    return measured


def _version(lab: Lab, host: str) -> str:
    shown = lab.docker(host, "version", "--format", "{{.Server.Version}}").stdout
    return shown.partition("+")[0].strip()


def _measure(cluster: Cluster, host: str, count: int, measured: SampleTable) -> None:
    what = f"Starting {count} tasks on engine {_version(cluster.lab, host)}"
    measured.add(what, "pyswarm", create_service(cluster, "many", count, host), "s")
    remove_service(cluster, "many")
    directly = DirectContainers(cluster, "floor", count, hosts=[host])
    measured.add(what, "engines", directly.create(), "s")
    directly.remove()
