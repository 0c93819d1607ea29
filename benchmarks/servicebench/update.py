"""Measures a rolling update of six replicas, two at a time."""

from functools import partial

from servicebench.operations import (
    change_service,
    create_service,
    remove_service,
    replace_tasks,
    spec_of,
    wait_for_update,
)
from servicebench.turn import Turn

REPLICAS = 6
PARALLELISM = 2
ORDERS = ("stop-first", "start-first")
NAME = "changing"


def bench_update(turn: Turn) -> None:
    """Measures the time until only new tasks run, for each order of an update."""
    cluster = turn.cluster
    create_service(cluster, NAME, REPLICAS)
    for order in ORDERS:
        update = {"Parallelism": PARALLELISM, "Order": order}
        spec = spec_of(NAME, REPLICAS, [f"VERSION={order}"], UpdateConfig=update)
        wait_for_update(cluster, NAME)
        took_s = replace_tasks(cluster, NAME, partial(change_service, cluster, spec))
        turn.add(f"Replacing {REPLICAS} tasks, {PARALLELISM} at a time, {order}", took_s, "s")
    remove_service(cluster, NAME)
