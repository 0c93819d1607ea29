"""Measures a rolling update of six replicas, two at a time."""

from collections import defaultdict
from collections.abc import Mapping

from storebench.figures import log, timed
from support.cluster import Cluster

from servicebench.operations import change_service, create_service, poll, remove_service, spec_of
from servicebench.systems import in_turn
from servicebench.table import Figure

REPLICAS = 6
PARALLELISM = 2
ORDERS = ("stop-first", "start-first")
AIM = ("pyswarm/swarm", 0.5)
NAME = "changing"


def bench_update(clusters: Mapping[str, Cluster], repeat: int) -> list[Figure]:
    """Measures the time until only new tasks run, and until the update is reported as complete."""
    replaced: dict[str, dict[str, list[float]]] = {order: defaultdict(list) for order in ORDERS}
    complete: dict[str, dict[str, list[float]]] = {order: defaultdict(list) for order in ORDERS}
    for number in range(repeat):
        for order in ORDERS:
            for name, cluster in in_turn(clusters, number):
                create_service(cluster, NAME, REPLICAS)
                replaced_s, complete_s = _update(cluster, order)
                remove_service(cluster, NAME)
                replaced[order][name].append(replaced_s)
                complete[order][name].append(complete_s)
                log(f"update {order}, {name}: replaced {replaced_s:.2f} s, complete {complete_s:.2f} s")
    return [
        figure
        for order in ORDERS
        for figure in (
            Figure(f"update {order}, replaced", replaced[order], AIM),
            Figure(f"update {order}, said to be complete", complete[order]),
        )
    ]


def _update(cluster: Cluster, order: str) -> tuple[float, float]:
    env = ["VERSION=2"]
    update = {"Parallelism": PARALLELISM, "Order": order}
    spec = spec_of(NAME, REPLICAS, env, UpdateConfig=update)

    def replaced() -> bool:
        running = [t for t in cluster.get("/tasks") if t["Status"]["State"] == "running"]
        return len(running) == REPLICAS and all(t["Spec"]["ContainerSpec"].get("Env") == env for t in running)

    def complete() -> bool:
        status = cluster.get(f"/services/{NAME}").get("UpdateStatus") or {}
        return bool(status.get("State") == "completed")

    def replace() -> None:
        change_service(cluster, spec)
        poll(replaced, f"the tasks of {NAME} are replaced")

    replaced_s = timed(replace)
    return replaced_s, replaced_s + timed(lambda: poll(complete, f"the update of {NAME} is complete"))
