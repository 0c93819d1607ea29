"""Measures the processor time and the memory of hosts on which nothing happens, in all systems at once."""

import time

from storebench.figures import log
from support.cluster import Cluster
from support.docker_swarm import DockerSwarm

from servicebench.accounts import ENGINE_KINDS, Accounts, of_control_plane
from servicebench.memory import private_mib
from servicebench.operations import SLEEPER, poll, remove_service, spec_of, start_service
from servicebench.systems import Clusters, on_all, only_pyswarm
from servicebench.table import SampleTable

SERVICES = 10
_SETTLE_S = 10.0
#: A round includes one of each host's regular comparisons with the kernel.
_ROUND_S = 30.0


def bench_idle(clusters: Clusters, repeat: int) -> SampleTable:
    """Measures hosts that run ``SERVICES`` idle services. One service has a domain, so the HTTPS proxy runs."""
    measured = SampleTable()
    on_all(clusters, _start_services)
    on_all(only_pyswarm(clusters), _wait_for_proxies)
    on_all(clusters, _keep_gateways_running)
    time.sleep(_SETTLE_S)
    for _ in range(repeat):
        on_all(clusters, _keep_gateways_running)
        accounts = {system: Accounts(cluster.lab.prefix) for system, cluster in clusters.items()}
        time.sleep(_ROUND_S)
        percent = {system: opened.percent() for system, opened in accounts.items()}
        for system, cluster in clusters.items():
            _add_round(measured, system, cluster, percent[system])
    on_all(clusters, _remove_services)
    return measured


def _add_round(measured: SampleTable, system: str, cluster: Cluster, percent: dict[str, float]) -> None:
    """Records a system's percentages of a core, which are given by kind of process, and its present memory."""
    memory = {host: private_mib(cluster, host) for host in cluster.hosts}
    log(f"idle, {system}: % of a core {percent}, MiB {memory}")
    gateway_mib = max(used.pop("gateway", 0.0) for used in memory.values())
    total_mib = sum(sum(used.values()) for used in memory.values())
    measured.add("Share of a core that four idle hosts use, with their engines", system, percent["together"], "%")
    measured.add("Memory of four idle hosts, with their engines", system, total_mib, "MiB")
    if isinstance(cluster, DockerSwarm):
        return
    own_mib = {
        host: sum(mib for kind, mib in used.items() if kind not in ENGINE_KINDS) for host, used in memory.items()
    }
    manager_mib = max(own_mib[host] for host in cluster.managers)
    measured.add("Share of a core that the control plane uses", system, of_control_plane(percent), "%")
    measured.add("Memory of the largest manager, without its engine", system, manager_mib, "MiB")
    measured.add("Memory of the worker, without its engine", system, own_mib[cluster.hosts[-1]], "MiB")
    measured.add("Further memory while a host's gateway runs", system, gateway_mib, "MiB")


def _start_services(cluster: Cluster) -> None:
    site = spec_of("site", 1, Labels={"pyswarm.domain": "site.test", "pyswarm.domain.port": "80"})
    # A task with a domain counts as running once its port answers.
    site["TaskTemplate"]["ContainerSpec"]["Args"] = ["sh", "-c", f"httpd; {SLEEPER[-1]}"]
    specs = [site, *(spec_of(f"idle{number}", 1) for number in range(1, SERVICES))]
    for number, spec in enumerate(specs):
        # Every system gets the same placement, so that hosts can be compared.
        host = cluster.hosts[number % len(cluster.hosts)]
        spec["TaskTemplate"]["Placement"] = {"Constraints": [f"node.hostname=={host}"]}
        start_service(cluster, spec)


def _wait_for_proxies(cluster: Cluster) -> None:
    poll(lambda: all("haproxy" in private_mib(cluster, host) for host in cluster.hosts), "all proxies run", 1.0)


def _keep_gateways_running(cluster: Cluster) -> None:
    """Sends a request to each host. An unused gateway would end, at another moment in each cluster, and all its
    processor time would then count for its daemon in that round.
    """
    for host in cluster.hosts:
        cluster.get("/_ping", host)


def _remove_services(cluster: Cluster) -> None:
    for service in cluster.get("/services"):
        remove_service(cluster, service["Spec"]["Name"])
