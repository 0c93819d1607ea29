"""Tells the overlay which networks are isolated, and whose this host's containers on them are."""

from collections.abc import Collection, Iterable, Iterator, Mapping

from pyswarm.agent.network.dataplane import DataPlane, local
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.types import Network, Task
from pyswarm.overlay.api import LocalIsolation, LocalMember


def networks_to_close(networks: Iterable[Network], tasks: Collection[Task]) -> Iterator[LocalIsolation]:
    """Yields the networks in the mode ``on``, each with the containers of those ``tasks`` that are on it."""
    of_tasks = [_members_of(task, 0, {}) for task in tasks]
    for network in networks:
        if network.isolation.mode is IsolationMode.ON:
            members = tuple(of_task[network.id] for of_task in of_tasks if network.id in of_task)
            yield LocalIsolation(local(network), network.isolation, members)


def _members_of(task: Task, pid: int, macs: Mapping[str, str]) -> dict[str, LocalMember]:
    """Returns a task's container as a member of each of its networks, by network ID."""
    return {
        attached.network_id: LocalMember(
            task_id=task.id,
            addr=attached.addr.partition("/")[0],
            mac=macs.get(attached.network_id, attached.mac),
            name=task.service_name or task.name,
            service_id=task.service_id,
            stack=task.service_labels.get(STACK_LABEL, ""),
            pid=pid,
        )
        for attached in task.networks
    }


class NetworkMembers:
    """Tracks this host's containers on each network, and gives those on isolated networks to the overlay. The
    other networks' containers are tracked too, as a network may become isolated while they run.
    """

    def __init__(self, overlay: DataPlane) -> None:
        self._overlay = overlay
        self._networks: dict[str, Network] = {}
        #: The IDs of the networks that are no longer assigned to this node, and stay for their last containers.
        self._forgotten: set[str] = set()
        self._members: dict[str, dict[str, LocalMember]] = {}  # by network ID and task ID
        self._given: dict[str, LocalIsolation] = {}

    def know(self, network: Network) -> None:
        """Records a network with its present settings."""
        self._networks[network.id] = network
        self._forgotten.discard(network.id)
        self._give(network.id)

    def forget(self, network_id: str) -> None:
        """Forgets a network once it has no container on this host."""
        if network_id in self._networks:
            self._forgotten.add(network_id)
            self._give(network_id)

    def put(self, task: Task, pid: int, macs: Mapping[str, str]) -> None:
        """Records a task's container. ``macs`` has the MAC addresses that the engine reports, by network ID.
        ``pid`` is 0 if the container is not known to run, and what was recorded of it before then stays.
        """
        for network_id, member in _members_of(task, pid, macs).items():
            members = self._members.setdefault(network_id, {})
            if pid or task.id not in members:
                members[task.id] = member
                self._give(network_id)

    def remove(self, task: Task) -> None:
        """Forgets a task's container."""
        for attached in task.networks:
            members = self._members.get(attached.network_id, {})
            members.pop(task.id, None)
            if not members:
                self._members.pop(attached.network_id, None)
            self._give(attached.network_id)

    def _give(self, network_id: str) -> None:
        """Gives the overlay all networks again, if what it needs to know of this network has changed."""
        if (network := self._networks.get(network_id)) is None:
            return
        members = self._members.get(network_id, {})
        if network_id in self._forgotten and not members:
            self._forgotten.remove(network_id)
            del self._networks[network_id], self._given[network_id]
        else:
            is_isolated = network.isolation.mode is not IsolationMode.OFF
            now = LocalIsolation(local(network), network.isolation, tuple(members.values()) if is_isolated else ())
            if now == self._given.get(network_id):
                return
            self._given[network_id] = now
        self._overlay.set_isolation(dict(self._given))
