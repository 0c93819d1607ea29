"""Tells the scheduler on which node each task's data is. The index is kept up to date change by change."""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple, TypeVar

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.types import Node, NodeAvailability, NodeState, Service, Task, Volume, VolumeSpec
from pyswarm.common.types.volume import RestoreState, TaskVolume
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.resources.volume_records.locations import (
    follows_by_name,
    follows_data,
    in_project,
    locate,
    needs_data,
)
from pyswarm.manager.resources.volume_records.managed import as_requested, managed_volumes
from pyswarm.manager.resources.volume_records.mounts import named_volumes, volume_id

V = TypeVar("V")


class _Summary(NamedTuple):
    """Lookup tables over all volumes of one name, so that a service with many replicas need not search these
    volumes for each replica.
    """

    #: The volume that a slot has claimed, by the service's id and the slot.
    claimed: dict[tuple[str, int], Volume]
    restored: list[Volume]
    #: The nodes on which a removed service kept data, by its name and the slot.
    left: dict[tuple[str, int], list[str]]
    #: The nodes with a volume that no existing service claims.
    unclaimed: list[str]


class VolumeIndex:
    """The scheduler's index of volume records, which says on which node a task has to run because of its data.

    It must be told of every change of volumes and services, and of every placement that is planned but not stored
    yet. ``remedies`` returns advice for a user about a volume that tasks cannot get to.
    """

    def __init__(
        self,
        volumes: Iterable[Volume] = (),
        services: Iterable[Service] = (),
        remedies: Callable[[Volume], str] | None = None,
        node_ref: Callable[[str], str] | None = None,
    ) -> None:
        self._services = {service.id: service for service in services}
        self._remedies = remedies
        #: Returns what a suggested command calls the node with an id.
        self._node_ref = node_ref
        #: The volume records, by name and node id.
        self._volumes: dict[str, dict[str, Volume]] = {}
        #: The volumes that planned tasks will claim, by name and node id. The value says whether such a task
        #: follows its data, so that other tasks which share the volume have to go to that node.
        self._planned: dict[str, dict[str, bool]] = {}
        self._summaries: dict[str, _Summary] = {}
        for volume in volumes:
            self.observe_volume(None, volume)

    def observe_volume(self, old: Volume | None, new: Volume | None) -> None:
        """Updates the index after a volume record was created (``old`` is None), changed, or deleted (``new`` is
        None).
        """
        for volume in filter(None, (old, new)):
            self._summaries.pop(volume.spec.name, None)
            _drop(self._planned, volume.spec.name, volume.node_id)
            _drop(self._volumes, volume.spec.name, volume.node_id)
        if new is not None:
            self._volumes.setdefault(new.spec.name, {})[new.node_id] = new

    def observe_service(self, service_id: str, service: Service | None) -> None:
        """Updates the index after a service was created, changed, or removed (``service`` is None)."""
        if (service is not None) is not (service_id in self._services):
            self._summaries.clear()  # claims count only while their service exists
        if service is None:
            self._services.pop(service_id, None)
        else:
            self._services[service_id] = service

    def _summary(self, name: str) -> _Summary:
        if name in self._summaries:
            return self._summaries[name]
        summary = _Summary({}, [], {}, [])
        for volume in self._volumes.get(name, {}).values():
            self._summaries[name] = summary
            for claim in volume.claims:
                summary.claimed[claim.service_id, claim.slot] = volume
                if claim.service_id not in self._services:
                    summary.left.setdefault((claim.service_name, claim.slot), []).append(volume.node_id)
            if volume.restore is not RestoreState.NONE:
                summary.restored.append(volume)
            if not any(claim.service_id in self._services for claim in volume.claims):
                summary.unclaimed.append(volume.node_id)
        return summary

    def place(self, task: Task, node_id: str) -> None:
        """Notes that the task is about to be placed on the node, so that tasks which share its volumes are sent
        there too before the placement is stored.
        """
        if not task.service_id:
            return
        for spec in named_volumes(task):
            if (task.service_id, task.slot) not in self._summary(spec.name).claimed:
                planned = self._planned.setdefault(spec.name, {})
                planned[node_id] = planned.get(node_id, False) or self._follows(task)

    def unplace(self, task: Task, node_id: str) -> None:
        """Takes back the note that the task's volumes are about to be on the node, for a task that was not placed
        there after all. It undoes ``place``.
        """
        for spec in named_volumes(task):
            _drop(self._planned, spec.name, node_id)

    def has_settings(self, task: Task) -> bool:
        """Returns whether the task mounts a volume with options that pyswarm acts on, such as ``size`` or
        ``standby``, which its node's agent has to support.
        """
        return bool(self._managed(task))

    def _managed(self, task: Task) -> tuple[VolumeSpec, ...]:
        """Returns the specs of the task's volumes that have options which pyswarm acts on, such as ``size`` or
        ``standby``.
        """
        service = self._services.get(task.service_id)
        return managed_volumes(task, service.managed_volumes) if service and service.managed_volumes else ()

    def to_create(self, task: Task) -> tuple[TaskVolume, ...]:
        """Returns the task's volumes that have the option ``size`` and for which the task has no existing volume
        to use, so that the task's node has to create them.
        """
        if not (managed := self._managed(task)):
            return ()
        held = {volume.spec.name for volume in self.volumes_for(task)}
        return tuple(v for v in map(as_requested, managed) if v.size_bytes and v.name not in held)

    def nodes_for(self, task: Task) -> frozenset[str] | None:
        """Returns the nodes on which the task may run because of its data.

        That is a set of one node, or None if the task may go to any node. The set is empty if the data is spread
        over several nodes, is not completely restored, or is missing and the task may not start without it.
        """
        volumes = self.volumes_for(task)
        if not volumes:
            return None
        held = frozenset(volume.node_id for volume in volumes)
        is_usable = len(held) == 1 and not any(
            v.restore.is_incomplete or self._must_wait_for(task, v) for v in volumes
        )
        return held if is_usable else frozenset()

    def _must_wait_for(self, task: Task, volume: Volume) -> bool:
        """Returns whether the task has to wait for the volume, because it is missing on its node and the task may
        not start with an empty volume.
        """
        return volume.is_missing and needs_data(task, volume, self._services.get)

    def volumes_for(self, task: Task) -> list[Volume]:
        """Returns the volumes that the task has to use, and that therefore decide its node. They include volumes
        that another task is about to create, whose placement is planned but not stored yet.
        """
        if not task.spec.container_spec.mounts or not self._follows(task):
            return []
        return [volume for spec in named_volumes(task) for volume in self._located(task, spec)]

    def _follows(self, task: Task) -> bool:
        return follows_data(task, self._services.get)

    def _located(self, task: Task, spec: VolumeSpec) -> list[Volume]:
        """Returns, as a list, the volume with the name in ``spec`` that the task has to use. That may be a volume
        that another task is about to create, whose placement is planned but not stored yet. The list is empty if
        the task may start with any volume of that name, and has several volumes if a user has to choose.
        """
        summary = self._summary(spec.name)
        if (own := summary.claimed.get((task.service_id, task.slot))) is not None:
            return [own]
        if not in_project(task, self._services.get):
            return locate(task, summary.restored, self._services.get)
        found = locate(task, self._volumes.get(spec.name, {}).values(), self._services.get)
        if found or not follows_by_name(self._services[task.service_id]):
            return found
        for node_id, is_binding in self._planned.get(spec.name, {}).items():
            if is_binding:
                return [Volume(id=volume_id(node_id, spec.name), spec=spec, node_id=node_id)]
        return []

    def preferred(self, task: Task) -> frozenset[str]:
        """Returns the ids of the nodes to prefer for a task that may go to any node.

        These are the nodes on which a removed service of the same name kept the data of this replica number. Or
        else they are the nodes that have a volume of a name that the task mounts, and that no existing service
        uses. The set is empty for the tasks of global services and of services with ``--volume-placement free``.
        """
        if not task.spec.container_spec.mounts or not self._follows(task):
            return frozenset()
        summaries = {spec.name: self._summary(spec.name) for spec in named_volumes(task)}
        slot = (task.service_name, task.slot)
        left = frozenset(node_id for summary in summaries.values() for node_id in summary.left.get(slot, ()))
        return left or frozenset(
            node_id
            for name, summary in summaries.items()
            for node_id in summary.unclaimed
            if node_id not in self._planned.get(name, ())
        )

    def reason(self, task: Task, find: Callable[[str], Node | None]) -> str:
        """Returns a message that says where the data is that the task has to follow, and what is wrong with that
        data or its node. Empty if the task may go to any node. ``find`` returns a node by its id.
        """
        volumes = self.volumes_for(task)
        if not volumes:
            return ""
        for volume in volumes:
            name, host = volume.spec.name, _host_name(volume, find)
            if volume.restore.is_incomplete:
                return restore_problem(volume, host)
            if self._must_wait_for(task, volume) and not why_closed(find(volume.node_id)):
                return f"volume {name} is missing on {host}{self._advice(volume)}"
            hosts = sorted(_host_name(other, find) for other in volumes if other.spec.name == name)
            if len(hosts) > 1:
                return (
                    f"there is a volume {name} on each of {', '.join(hosts)}: remove those with the wrong data "
                    f"by {quoted_command('pyswarm volume rm', on_host('HOST', name))}"
                )
        if len({volume.node_id for volume in volumes}) > 1:
            where = ", ".join(f"{volume.spec.name} on {_host_name(volume, find)}" for volume in volumes)
            return f"the data of slot {task.slot_name} is on different nodes: {where}{self.remedy(volumes, find)}"
        volume, node = volumes[0], find(volumes[0].node_id)
        text = f"the data of volume {volume.spec.name} (slot {task.slot_name}) is on {_host_name(volume, find)}"
        if state := why_closed(node):
            text += f", which is {state}"
        return text + self._advice(volume) if node is None else text

    def advice(self, task: Task, find: Callable[[str], Node | None]) -> str:
        """Returns the end of a message: what a user can do if the node with the task's data does not accept the
        task, such as moving the volume. ``find`` returns a node by its id.

        Empty unless the task's data is usable and on one node that is still in the swarm; ``reason`` has the
        advice for the other cases. It is also empty for a node whose agent does not report, and for a volume of
        release 0.3 that has no ``uid`` yet.
        """
        volumes = self.volumes_for(task)
        if not volumes or not self.nodes_for(task):
            return ""
        node = find(volumes[0].node_id) if volumes[0].uid else None
        return self._advice(volumes[0]) if node is not None and not node.status.is_away else ""

    def remedy(self, volumes: Sequence[Volume], find: Callable[[str], Node | None]) -> str:
        """Returns the end of a message about volumes that have to be on one node.

        It says what to do about a volume whose node was removed, or else how to bring the volumes together. Empty
        if the volumes are all on the same node, and that node is still in the swarm.
        """
        if (lost := next((volume for volume in volumes if find(volume.node_id) is None), None)) is not None:
            return self._advice(lost)

        def obstacles(volume: Volume) -> tuple[bool, bool]:
            return bool(why_closed(find(volume.node_id))), bool(self._conflicting_name(volume, volumes))

        target = min(volumes, key=obstacles)
        if (other := next((volume for volume in volumes if volume.node_id != target.node_id), None)) is None:
            return ""
        ref, host = on_host(_host_name(other, find), other.spec.name), _host_name(target, find)
        if name := self._conflicting_name(target, volumes):
            move = quoted_command("pyswarm volume move", ref, "NODE")
            return f": {host} has another volume {name}, so bring them to a third node, first with {move}"
        target_ref = self._node_ref(target.node_id) if self._node_ref is not None else host
        return f": bring them together with {quoted_command('pyswarm volume move', ref, target_ref)}"

    def _conflicting_name(self, target: Volume, volumes: Sequence[Volume]) -> str:
        """Returns the name of one of the ``volumes`` that cannot move to the node of ``target``, because that node
        has another volume of this name. Empty if there is no such conflict.
        """
        names = (volume.spec.name for volume in volumes if volume.node_id != target.node_id)
        return next((name for name in names if target.node_id in self._volumes.get(name, ())), "")

    def _advice(self, volume: Volume) -> str:
        """Returns a colon and the advice on what a user can do about a volume that tasks cannot get to, to end a
        message. Empty if the index was given no function ``remedies``, which writes that advice.
        """
        return f": {self._remedies(volume)}" if self._remedies is not None else ""


def _host_name(volume: Volume, find: Callable[[str], Node | None]) -> str:
    """Returns the name of a volume's node for messages, also if the node was removed. Falls back to the node's
    id.
    """
    if (node := find(volume.node_id)) is not None:
        return node.display_name
    if volume.removed_node is not None and volume.removed_node.hostname:
        return volume.removed_node.hostname
    return volume.node_id


def restore_problem(volume: Volume, hostname: str) -> str:
    """Returns the message for a volume that cannot be used because its restore is still running or has failed."""
    name = volume.spec.name
    if volume.restore is RestoreState.RUNNING:
        return f"volume {name} is being restored"
    return (
        f"the restore of volume {name} has failed: restore it again, or give it up with "
        f"{quoted_command('pyswarm volume rm', on_host(hostname, name))}"
    )


def _drop(index: dict[str, dict[str, V]], name: str, node_id: str) -> None:
    if (by_node := index.get(name)) is not None:
        by_node.pop(node_id, None)
        if not by_node:
            del index[name]


def why_closed(node: Node | None) -> str:
    """Returns why the node's state or availability keeps all new tasks away, as words that follow "which is", such
    as "drained". Empty if the node is ready and active.
    """
    if node is None:
        return "not in the swarm"
    if node.status.state is not NodeState.READY:
        return node.status.state.value
    if node.spec.availability is NodeAvailability.DRAIN:
        return "drained"
    if node.spec.availability is NodeAvailability.PAUSE:
        return "paused"
    return ""
