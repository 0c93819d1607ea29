"""Waits until the hosts have removed the bridges of a project's networks.

A host's engine has a bridge with the name of each overlay network that its tasks use, and the agent removes the
bridge a moment after the last task. If Docker Compose starts in that moment, it takes the bridge for the project's
network, and then fails with "network not found".
"""

import time
from collections.abc import Collection, Iterator
from contextlib import closing, contextmanager

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed, swarm_if_admin
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import warn
from pyswarm.cli.shared.pacing import rounds
from pyswarm.common.docker.ownership import cluster_network_of

_POLL_S = 0.1
_REMOVAL_TIMEOUT_S = 20.0
_ANSWER_TIMEOUT_S = 10.0


@contextmanager
def awaiting_bridge_removal(client: Client, project: str) -> Iterator[None]:
    """After the block, waits until the project's hosts have no bridge of a network that the block has removed.

    A bridge that stays causes a warning, as a network that is still in use does in Docker Compose. Only an admin's
    command waits, because other users may not ask a host's engine.
    """
    node_ids = {task.get("NodeID") for task in listed(client, "tasks", project)}
    earlier_ids = _network_ids(client, project)
    yield
    removed_ids = earlier_ids - _network_ids(client, project)
    if not removed_ids or swarm_if_admin(client) is None:
        return
    until_s = time.monotonic() + _REMOVAL_TIMEOUT_S
    for node in client.listed("nodes"):
        if node["ID"] not in node_ids or node["Status"]["State"] != "ready":
            continue
        with closing(client.another(_ANSWER_TIMEOUT_S)) as impatient_client:
            engine = NodeEngine(impatient_client, node["ID"])
            for _ in rounds(_POLL_S, until_s - time.monotonic()):
                if not (names := _bridge_names(engine, removed_ids)):
                    break
        hostname = node["Description"]["Hostname"]
        for name in names:
            warn(None, [f"{hostname} still has the network {name}, and removes it once no container uses it"])


def _network_ids(client: Client, project: str) -> set[str]:
    return {network["Id"] for network in listed(client, "networks", project)}


def _bridge_names(engine: NodeEngine, network_ids: Collection[str]) -> list[str]:
    """Returns the names of the bridges that an engine has for these overlay networks."""
    try:
        bridges = engine.get("/networks")
    except CliError:
        # A host that does not answer must not hold up the project's removal.
        return []
    return [bridge["Name"] for bridge in bridges if cluster_network_of(bridge["Labels"] or {}) in network_ids]
