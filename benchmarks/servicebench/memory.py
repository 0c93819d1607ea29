"""Measures the private memory of what pyswarm runs on a host, with etcd and haproxy, without the engine."""

import re
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

from support.cluster import Cluster

from servicebench.accounts import ENGINE_KINDS, kind_of
from servicebench.operations import SLEEPER, must, poll, remove_service, spec_of

SETTLE_S = 3.0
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


def with_a_site(cluster: Cluster) -> dict[str, dict[str, float]]:
    """Returns the memory by role while every host runs the proxy, and a task of a service with a domain.

    Waits until the worker's gateway, which served its join, has ended.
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
    poll(lambda: "gateway" not in cluster.processes(cluster.hosts[-1]), "the worker's idle gateway ends")
    time.sleep(SETTLE_S)
    used = by_role(cluster)
    remove_service(cluster, _SERVICE)
    return used
