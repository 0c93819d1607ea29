"""Measures the private memory of what pyswarm runs on a host, with etcd and haproxy, without the engine."""

import re
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

from storebench.figures import log
from support.cluster import Cluster

from pyswarm.daemon.gateway import MANAGER_IDLE_S
from servicebench.accounts import ENGINE_KINDS, kind_of
from servicebench.operations import LIMIT_S, SLEEPER, must, poll, remove_service, spec_of

_STEP_S = 5.0
_SERVICE = "site"


def private_mib(cluster: Cluster, host: str) -> dict[str, float]:
    """Returns ``Pss_Anon`` by kind of process, and the sum."""
    namespace = Path(f"/run/netns/{cluster.lab.prefix}-{host}").stat().st_ino
    used: Counter[str] = Counter()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has ended
            if (process / "ns/net").stat().st_ino != namespace:
                continue
            kind = kind_of(int(process.name))
            found = re.search(r"Pss_Anon:\s+(\d+)", (process / "smaps_rollup").read_text())
            if found and kind not in (*ENGINE_KINDS, "containers"):  # as which the lab's own `sleep` counts
                used[kind] += int(found[1])
    return {kind: round(kib / 1024, 1) for kind, kib in (*used.most_common(), ("together", used.total()))}


def by_role(cluster: Cluster) -> dict[str, dict[str, float]]:
    """Returns the memory of the manager that has the most, and of the last host, which is a worker."""
    managers = [private_mib(cluster, host) for host in cluster.managers]
    return {
        "manager": max(managers, key=lambda used: used["together"]),
        "worker": private_mib(cluster, cluster.hosts[-1]),
    }


def with_a_site(cluster: Cluster, repeat: int) -> list[dict[str, dict[str, float]]]:
    """Returns the memory by role while every host runs the proxy, and a task of a service with a domain.

    Waits once until the gateways have ended by themselves, and then reads the memory ``repeat`` times.
    """
    labels = {"pyswarm.domain": "site.test", "pyswarm.domain.port": "80"}
    spec = spec_of(_SERVICE, len(cluster.hosts), Labels=labels)
    # A task with a domain counts as running once its port answers.
    spec["TaskTemplate"]["ContainerSpec"]["Args"] = ["sh", "-c", f"httpd; {SLEEPER[-1]}"]
    must(cluster, "POST", "/services/create", spec)
    poll(
        lambda: (
            sum(task.state == "running" for task in cluster.tasks(_SERVICE)) == len(cluster.hosts)
            and all("haproxy" in private_mib(cluster, host) for host in cluster.hosts)
        ),
        "every host runs haproxy and a task",
    )
    in_use = private_mib(cluster, cluster.ask)
    log("waiting until the idle gateways have ended, which takes ten minutes on managers")
    poll(
        lambda: not any(_gateway_will_end(cluster, host) for host in cluster.hosts),
        "the idle gateways end",
        every_s=_STEP_S,
        limit_s=MANAGER_IDLE_S + LIMIT_S,
    )
    found = []
    for _ in range(repeat):
        time.sleep(_STEP_S)
        found.append({**by_role(cluster), "manager in use": {"together": in_use["together"]}})
    remove_service(cluster, _SERVICE)
    return found


def _gateway_will_end(cluster: Cluster, host: str) -> bool:
    """Returns whether the host runs a gateway that will exit when idle. A manager's gateway of a release up to 0.4
    never does.
    """
    with suppress(KeyError, OSError):  # it has ended
        command = Path(f"/proc/{cluster.processes(host)['gateway']}/cmdline").read_text()
        return host not in cluster.managers or "--manager-idle-s" in command
    return False
