"""Measures how long it takes until all tasks of a service have a secret's new content.

With pyswarm the secret gets a new version. Docker Swarm needs another secret, and an update of the service.
"""

import base64
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from storebench.figures import log, median, timed
from support.cluster import Cluster
from support.docker_swarm import DockerSwarm

from servicebench.accounts import Accounts
from servicebench.counts import work_counts
from servicebench.operations import change_service, must, poll, remove_service, spec_of
from servicebench.systems import in_turn
from servicebench.table import Figure

REPLICAS = 100
PARALLELISM = 20
AIM = ("pyswarm/swarm", 1.0)
NAME, SECRET = "holder", "password"
#: Each request lists all tasks, which at a faster pace would show in the measurement.
POLL_S = 1.0

#: By system and then by kind, an amount of work.
Work = dict[str, dict[str, float]]


@dataclass(frozen=True)
class Rotation:
    """The result of all rounds: the times, and the medians of the processor seconds and of pyswarm's counts."""

    figure: Figure
    processor_s: Work
    counts_per_task: Work


def bench_rotate(clusters: Mapping[str, Cluster], repeat: int) -> Rotation:
    """Measures, for each cluster in turn, the time from a change of a secret until all tasks are replaced, and the
    work that this takes.
    """
    samples: dict[str, list[float]] = defaultdict(list)
    processor_s: dict[str, list[dict[str, float]]] = defaultdict(list)
    counts: dict[str, list[dict[str, float]]] = defaultdict(list)
    for number in range(repeat):
        for name, cluster in in_turn(clusters, number):
            is_pyswarm = not isinstance(cluster, DockerSwarm)
            _create(cluster)
            before = work_counts(cluster) if is_pyswarm else None
            accounts = Accounts(cluster.lab.prefix)
            seconds = _rotate(cluster, has_versions=is_pyswarm)
            processor_s[name].append(accounts.read())
            if before is not None:
                done = work_counts(cluster) - before
                counts[name].append({what: count / REPLICAS for what, count in done.items()})
            _remove(cluster)
            samples[name].append(seconds)
            log(f"rotate, {name}: {seconds:.2f} s")
    figure = Figure(f"a new secret in {REPLICAS} tasks", samples, AIM)
    return Rotation(figure, _medians(processor_s), _medians(counts))


def _medians(rounds_by_system: Mapping[str, list[dict[str, float]]]) -> Work:
    """Returns, for each system and kind of work, the median of the rounds."""
    medians: Work = {}
    for system, rounds in rounds_by_system.items():
        medians[system] = {kind: median([work.get(kind, 0.0) for work in rounds], 2) for kind in rounds[0]}
    return medians


def _create(cluster: Cluster) -> None:
    must(cluster, "POST", "/secrets/create", _secret(SECRET, "one"))
    must(cluster, "POST", "/services/create", _spec(cluster, SECRET))
    poll(lambda: len(_running(cluster)) == REPLICAS, f"the tasks of {NAME} run", POLL_S)


def _remove(cluster: Cluster) -> None:
    remove_service(cluster, NAME)
    for secret in cluster.get("/secrets"):
        must(cluster, "DELETE", f"/secrets/{secret['ID']}")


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
        poll(replaced, f"the tasks of {NAME} are replaced", POLL_S)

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
