"""Measures how long it takes until all tasks of a service have a secret's new content.

With pyswarm the secret gets a new version. Docker Swarm needs another secret, and an update of the service.
"""

import base64
from collections import defaultdict
from typing import Any

from storebench.figures import log, timed
from support.cluster import Cluster

from servicebench.operations import change_service, must, poll, remove_service, spec_of
from servicebench.systems import Systems
from servicebench.table import Figure

REPLICAS = 100
PARALLELISM = 20
AIM = ("pyswarm/swarm", 1.0)
NAME, SECRET = "holder", "password"


def bench_rotate(systems: Systems, repeat: int) -> list[Figure]:
    """Measures, for pyswarm and Docker Swarm in turn, the time from a change of a secret until all tasks are
    replaced.
    """
    samples: dict[str, list[float]] = defaultdict(list)
    for number in range(repeat):
        for name, cluster in systems.in_turn(number):
            must(cluster, "POST", "/secrets/create", _secret(SECRET, "one"))
            must(cluster, "POST", "/services/create", _spec(cluster, SECRET))
            poll(lambda cluster=cluster: len(_running(cluster)) == REPLICAS, f"the tasks of {NAME} run")  # type: ignore[misc]
            seconds = _rotate(cluster, has_versions=cluster is systems.pyswarm)
            remove_service(cluster, NAME)
            for secret in cluster.get("/secrets"):
                must(cluster, "DELETE", f"/secrets/{secret['ID']}")
            samples[name].append(seconds)
            log(f"rotate, {name}: {seconds:.2f} s")
    return [Figure(f"a new secret in {REPLICAS} tasks", samples, AIM)]


def _rotate(cluster: Cluster, *, has_versions: bool) -> float:
    before = _running(cluster)

    def replaced() -> bool:
        running = _running(cluster)
        return len(running) == REPLICAS and not running & before

    def rotate() -> None:
        if has_versions:
            version = cluster.get(f"/secrets/{SECRET}")["Version"]["Index"]
            must(cluster, "POST", f"/secrets/{SECRET}/update?version={version}", _secret(SECRET, "two"))
        else:
            must(cluster, "POST", "/secrets/create", _secret(f"{SECRET}-2", "two"))
            change_service(cluster, _spec(cluster, f"{SECRET}-2"))
        poll(replaced, f"the tasks of {NAME} are replaced")

    return timed(rotate)


def _running(cluster: Cluster) -> set[str]:
    return {task["ID"] for task in cluster.get("/tasks") if task["Status"]["State"] == "running"}


def _secret(name: str, text: str) -> dict[str, str]:
    return {"Name": name, "Data": base64.b64encode(text.encode()).decode()}


def _spec(cluster: Cluster, secret: str) -> dict[str, Any]:
    """Returns the spec of the measured service, with a reference to the secret of this name."""
    spec = spec_of(NAME, REPLICAS, UpdateConfig={"Parallelism": PARALLELISM})
    target = {"Name": SECRET, "UID": "0", "GID": "0", "Mode": 0o444}
    reference = {"File": target, "SecretID": cluster.get(f"/secrets/{secret}")["ID"], "SecretName": secret}
    spec["TaskTemplate"]["ContainerSpec"]["Secrets"] = [reference]
    return spec
