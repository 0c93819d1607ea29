"""Measures ``service create`` and ``service rm``, compared with making and removing containers directly through
the engines.

A creation ends when all tasks run, and a removal when no container is left.
"""

from servicebench.floor import DirectContainers
from servicebench.operations import create_service, remove_service
from servicebench.systems import Clusters, in_turn
from servicebench.table import SampleTable


def bench_create(clusters: Clusters, repeat: int, replicas: int) -> SampleTable:
    """Times creation and removal in each system, and directly through the engines. The engines' containers are on
    two networks, like every task on an overlay network.
    """
    measured = SampleTable()
    starting, removing = f"Starting {replicas} tasks", f"Removing {replicas} tasks with their containers"
    for number in range(repeat):
        for system, cluster in in_turn(clusters, number):
            measured.add(starting, system, create_service(cluster, "many", replicas), "s")
            _stopped_s, removed_s = remove_service(cluster, "many")
            measured.add(removing, system, removed_s, "s")
        direct = DirectContainers(clusters["pyswarm"], "floor", replicas, gateway=True)
        measured.add(starting, "engines", direct.create(), "s")
        measured.add(removing, "engines", direct.remove(), "s")
    return measured
