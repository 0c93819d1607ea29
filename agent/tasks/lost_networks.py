"""Finds the networks from which a task's container was disconnected, as by ``docker network disconnect``.

Such a task is replaced instead of reconnected. A new interface would have another name, and on some engines
another MAC address, and the sockets that the application has bound to the old interface would stay dead.
"""

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.engine.endpoints import EGRESS
from pyswarm.agent.network.networks import JoinedNetworks, UnknownNetwork
from pyswarm.common.types import Task


def lost_networks(task: Task, container: ContainerInfo | None, joined: JoinedNetworks) -> list[str]:
    """Returns the names of the networks that the task's running container was created on, and is no longer on. A
    task without overlay networks counts as having lost ``bridge`` only if its container is on no network at all
    and does not share another task's network namespace.
    """
    if container is None or not container.running or container.networks is None:
        return []
    if not task.networks:
        # Only a task on the engine's default bridge can be left without any network. A sidecar never has one.
        is_cut_off = not container.networks and not task.spec.pyswarm.network_service
        return ["bridge"] if is_cut_off else []
    try:
        expected = [attachment.network.name for attachment in joined.attachments(task)]
    except UnknownNetwork:
        return []  # The managers have removed the network, so they have given up the task too.
    if joined.needs_egress(task):
        expected.append(EGRESS)
    return [name for name in expected if name not in container.networks]
