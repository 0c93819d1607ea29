"""Registers this host's containers with the overlay, for service discovery and virtual IPs.

To the overlay a container is one client on all its networks, though several tasks may refer to it: a standalone
container has a network attachment, which is a task, for each network, and a service's container may have such
attachments as well.
"""

from collections.abc import Iterable, Sequence

import msgspec

from pyswarm.agent.network.dataplane import DataPlane
from pyswarm.overlay.api import others_servers


class ClientInfo(msgspec.Struct, frozen=True, kw_only=True):
    """One task's view of its container's addresses, networks and name servers, as ``DataPlane.set_client`` takes
    them.

    ``container_id`` is empty until there is a container. ``own`` means that the task is a network attachment that
    a user made, and not a service's task.
    """

    container_id: str
    own: bool
    addrs: tuple[str, ...]
    network_ids: tuple[str, ...]
    egress_addr: str = ""
    pid: int = 0
    upstreams: tuple[str, ...] = ()


class OverlayClients:
    """Merges what several tasks know about the same container, and registers each container with the overlay as
    one client.
    """

    def __init__(self, overlay: DataPlane) -> None:
        self._overlay = overlay
        self._shares: dict[str, ClientInfo] = {}
        self._told: set[str] = set()

    def put(self, task_id: str, share: ClientInfo) -> None:
        """Records what a task now knows about its container, and updates the container's client in the overlay."""
        self._shares[task_id] = share
        self._tell(share.container_id or task_id)

    def remove(self, task_id: str) -> None:
        """Forgets a task and its client in the overlay. If other tasks refer to the same container, it stays
        registered with their networks.
        """
        share = self._shares.pop(task_id, None)
        if share is not None:
            self._tell(share.container_id)
        self._told.discard(task_id)
        self._overlay.forget_client(task_id)

    def _tell(self, container: str) -> None:
        """Registers one container with the overlay, with the merged information of all its tasks. ``container`` is
        the container's ID or, until the container exists, its task's ID.
        """
        found = {id_: share for id_, share in self._shares.items() if (share.container_id or id_) == container}
        if not found:
            return
        # A service's task gives the client its ID, because other hosts know by that ID where published ports lead.
        first, *others = sorted(found, key=lambda id_: (found[id_].own, id_))
        self._set(first, together([found[id_] for id_ in (first, *others)]))
        for other in self._told.intersection(others):  # This comes last, so that each address always has a client.
            self._told.discard(other)
            self._overlay.forget_client(other)

    def _set(self, client_id: str, share: ClientInfo) -> None:
        self._told.add(client_id)
        self._overlay.set_client(
            client_id,
            share.addrs,
            share.network_ids,
            egress_addr=share.egress_addr,
            pid=share.pid,
            upstreams=share.upstreams,
        )


def together(shares: Sequence[ClientInfo]) -> ClientInfo:
    """Merges what several tasks know about one container into one ClientInfo."""
    return ClientInfo(
        container_id=shares[0].container_id,
        own=shares[0].own,
        addrs=_each(addr for share in shares for addr in share.addrs),
        network_ids=_each(id_ for share in shares for id_ in share.network_ids),
        # A task that has not seen the container yet knows neither this address nor the process.
        egress_addr=next((share.egress_addr for share in shares if share.egress_addr), ""),
        pid=next((share.pid for share in shares if share.pid), 0),
        # A container created on one network and then connected to another names our resolver as its server.
        upstreams=_each(server for share in shares for server in others_servers(share.upstreams)),
    )


def _each(values: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(values))
