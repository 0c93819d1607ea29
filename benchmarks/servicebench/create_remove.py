"""Measures ``service create`` and ``service rm``, compared with making and removing containers directly through
the engines.

A creation ends when all tasks run, and a removal when no container is left.
"""

from servicebench.floor import DirectContainers
from servicebench.operations import create_service, remove_service
from servicebench.turn import Turn


def bench_create(turn: Turn) -> None:
    """Times creation and removal in a system. In pyswarm's turn, it also times both directly through the engines.
    The engines' containers are on two networks, like every task on an overlay network.
    """
    cluster, replicas = turn.cluster, turn.replicas
    starting, removing = f"Starting {replicas} tasks", f"Removing {replicas} tasks with their containers"
    turn.add(starting, create_service(cluster, "many", replicas), "s")
    _stopped_s, removed_s = remove_service(cluster, "many")
    turn.add(removing, removed_s, "s")
    if turn.system == "pyswarm":
        direct = DirectContainers(cluster, "floor", replicas, gateway=True)
        turn.table.add(starting, "engines", direct.create(), "s")
        turn.table.add(removing, "engines", direct.remove(), "s")
