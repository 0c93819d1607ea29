"""Registers this host's containers with the overlay, for service discovery and virtual IPs.

The overlay keeps one entry, called a client, for a container on all its networks, though several tasks may refer
to the container. That is because each connection that a user makes to an overlay network, as with ``docker network
connect``, is represented by a task that runs nothing. A standalone container has one such task for each network,
and a service's container may have some too.
"""

from collections.abc import Iterable, Sequence

import msgspec

from pyswarm.agent.network.dataplane import DataPlane
from pyswarm.overlay.api import others_servers


class ClientInfo(msgspec.Struct, frozen=True, kw_only=True):
    """What one task knows of its container's addresses, networks and name servers, in the form in which the
    container is registered for service discovery.

    ``container_id`` is empty until there is a container. ``own`` means that the task is not a service's task, but
    only represents a connection that a user made, as with ``docker network connect``.
    """

    container_id: str
    own: bool
    addrs: tuple[str, ...]
    network_ids: tuple[str, ...]
    egress_addr: str = ""
    pid: int = 0
    upstreams: tuple[str, ...] = ()


class OverlayClients:
    """Merges what several tasks know about the same container, and registers each container once for service
    discovery and virtual IPs. A container has a further task for each overlay network to which a user has
    connected it.
    """

    def __init__(self, overlay: DataPlane) -> None:
        self._overlay = overlay
        self._views: dict[str, ClientInfo] = {}
        self._client_ids: set[str] = set()

    def put(self, task_id: str, view: ClientInfo) -> None:
        """Records what a task now knows about its container's addresses and networks, and updates the container's
        registration for service discovery and virtual IPs.
        """
        self._views[task_id] = view
        self._register(view.container_id or task_id)

    def remove(self, task_id: str) -> None:
        """Forgets a task, and unregisters its container from service discovery and virtual IPs. If other tasks
        refer to the same container, it stays registered with their networks.
        """
        view = self._views.pop(task_id, None)
        if view is not None:
            self._register(view.container_id)
        self._client_ids.discard(task_id)
        self._overlay.forget_client(task_id)

    def _register(self, container: str) -> None:
        """Registers one container for service discovery and virtual IPs, with the merged addresses and networks of
        all tasks that refer to it. ``container`` is the container's ID or, until the container exists, its task's
        ID.
        """
        found = {id_: view for id_, view in self._views.items() if (view.container_id or id_) == container}
        if not found:
            return
        # A service's task gives the client its ID, because other hosts know by that ID where published ports lead.
        first, *others = sorted(found, key=lambda id_: (found[id_].own, id_))
        self._set(first, merge_views([found[id_] for id_ in (first, *others)]))
        # The other clients are removed last, so that each address always has a client.
        for other in self._client_ids.intersection(others):
            self._client_ids.discard(other)
            self._overlay.forget_client(other)

    def _set(self, client_id: str, view: ClientInfo) -> None:
        self._client_ids.add(client_id)
        self._overlay.set_client(
            client_id,
            view.addrs,
            view.network_ids,
            egress_addr=view.egress_addr,
            pid=view.pid,
            upstreams=view.upstreams,
        )


def merge_views(views: Sequence[ClientInfo]) -> ClientInfo:
    """Merges the addresses, networks and name servers that several tasks know for one container into one
    ClientInfo. A container has a further task for each overlay network to which a user has connected it.
    """
    return ClientInfo(
        container_id=views[0].container_id,
        own=views[0].own,
        addrs=_unique(addr for view in views for addr in view.addrs),
        network_ids=_unique(id_ for view in views for id_ in view.network_ids),
        # A task that has not seen the container yet knows neither this address nor the process.
        egress_addr=next((view.egress_addr for view in views if view.egress_addr), ""),
        pid=next((view.pid for view in views if view.pid), 0),
        # A container created on one network and then connected to another names our resolver as its server.
        upstreams=_unique(server for view in views for server in others_servers(view.upstreams)),
    )


def _unique(values: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(values))
