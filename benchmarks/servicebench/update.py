"""Measures a rolling update of six replicas, two at a time."""

import time
from functools import partial

from servicebench.operations import (
    change_service,
    create_service,
    remove_service,
    replace_tasks,
    spec_of,
    wait_for_update,
)
from servicebench.systems import Clusters, in_turn, on_all
from servicebench.table import SampleTable

REPLICAS = 6
PARALLELISM = 2
ORDERS = ("stop-first", "start-first")
NAME = "changing"
#: The system that was measured before gets this long to finish its work.
_SETTLE_S = 1.0


def bench_update(clusters: Clusters, repeat: int) -> SampleTable:
    """Measures the time until only new tasks run, for each order of an update."""
    measured = SampleTable()
    on_all(clusters, lambda cluster: create_service(cluster, NAME, REPLICAS))
    for number in range(repeat):
        for order in ORDERS:
            update = {"Parallelism": PARALLELISM, "Order": order}
            spec = spec_of(NAME, REPLICAS, [f"VERSION={number}-{order}"], UpdateConfig=update)
            for system, cluster in in_turn(clusters, number):
                time.sleep(_SETTLE_S)
                wait_for_update(cluster, NAME)
                took_s = replace_tasks(cluster, NAME, partial(change_service, cluster, spec))
                measured.add(f"Replacing {REPLICAS} tasks, {PARALLELISM} at a time, {order}", system, took_s, "s")
    on_all(clusters, lambda cluster: remove_service(cluster, NAME))
    return measured
