"""Measures the processor time and the memory of hosts on which nothing happens."""

import time

from storebench.figures import log
from support.cluster import Cluster

from servicebench.accounts import ENGINE_KINDS, Accounts, of_control_plane
from servicebench.memory import private_mib
from servicebench.operations import SLEEPER, poll, remove_service, spec_of, start_service
from servicebench.turn import Turn

SERVICES = 10
#: A host counts as idle once it has compared the started services with the kernel.
_SETTLE_S = 40.0
#: A round includes one of each host's regular comparisons with the kernel.
_ROUND_S = 30.0


def bench_idle(turn: Turn) -> None:
    """Measures hosts that run ``SERVICES`` idle services. One service has a domain, so the HTTPS proxy runs."""
    cluster = turn.cluster
    _start_services(cluster)
    if turn.is_pyswarm:
        _wait_for_proxies(cluster)
    _keep_gateways_running(cluster)
    time.sleep(_SETTLE_S)
    accounts = Accounts(cluster.lab.prefix)
    time.sleep(_ROUND_S)
    _add_round(turn, accounts.percent())
    _remove_services(cluster)


def _add_round(turn: Turn, percent: dict[str, float]) -> None:
    """Records a system's percentages of a core, which are given by kind of process, and its present memory."""
    cluster = turn.cluster
    memory = {host: private_mib(cluster, host) for host in cluster.hosts}
    log(f"idle, {turn.system}: % of a core {percent}, MiB {memory}")
    gateway_mib = max(used.pop("gateway", 0.0) for used in memory.values())
    total_mib = sum(sum(used.values()) for used in memory.values())
    turn.add_headline("Share of a core that four idle hosts use, with their engines", percent["together"], "%")
    turn.add_headline("Memory of four idle hosts, with their engines", total_mib, "MiB")
    if not turn.is_pyswarm:
        return
    own_mib = {
        host: sum(mib for kind, mib in used.items() if kind not in ENGINE_KINDS) for host, used in memory.items()
    }
    manager_mib = max(own_mib[host] for host in cluster.managers)
    turn.add("Share of a core that the control plane uses", of_control_plane(percent), "%")
    turn.add("Memory of the largest manager, without its engine", manager_mib, "MiB")
    turn.add("Memory of the worker, without its engine", own_mib[cluster.hosts[-1]], "MiB")
    turn.add("Further memory while a host's gateway runs", gateway_mib, "MiB")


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
