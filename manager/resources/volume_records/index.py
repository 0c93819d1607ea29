"""Tells the scheduler on which node each task's data is. The index is kept up to date change by change."""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import TypeVar

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.services.colocation import follows_by_name
from pyswarm.common.types import Node, NodeAvailability, NodeState, Service, Task, Volume, VolumeSpec
from pyswarm.common.types.volume import TaskVolume
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.locations import (
    Location,
    Namesakes,
    follows_data,
    needs_data,
    stack_of_job,
)
from pyswarm.manager.resources.volume_records.managed import as_requested, managed_volumes
from pyswarm.manager.resources.volume_records.mounts import named_volumes, volume_id

V = TypeVar("V")


class VolumeIndex:
    """The scheduler's index of volume records, which says on which node a task has to run because of its data.

    It must be told of every change of volumes and services, and of every placement that is planned but not stored
    yet. ``remedies`` returns advice for a user about a volume that tasks cannot get to, given the ID of a
    node to which the volume could move, or an empty text.
    """

    def __init__(
        self,
        volumes: Iterable[Volume] = (),
        services: Iterable[Service] = (),
        remedies: Callable[[Volume, str], str] | None = None,
        node_ref: Callable[[str], str] | None = None,
    ) -> None:
        self._services = {service.id: service for service in services}
        self._services_by_name = {service.spec.name: service for service in self._services.values()}
        self._remedies = remedies
        #: Returns what a suggested command calls the node with an id.
        self._node_ref = node_ref
        #: The volume records, by name and node id.
        self._volumes: dict[str, dict[str, Volume]] = {}
        #: How many planned tasks will claim a volume, by its name, the node's id and the service's name. Tasks
        #: that do not follow their data count as 0.
        self._planned: dict[str, dict[str, Counter[str]]] = {}
        self._namesakes: dict[str, Namesakes] = {}
        #: The IDs of the records whose data lacks files. They are rare, so most tasks need no look at a condition.
        self._lacking_ids: set[str] = set()
        for volume in volumes:
            self.observe_volume(None, volume)

    def observe_volume(self, old: Volume | None, new: Volume | None) -> None:
        """Updates the index after a volume record was created (``old`` is None), changed, or deleted (``new`` is
        None).
        """
        for volume in filter(None, (old, new)):
            self._namesakes.pop(volume.spec.name, None)
            _drop(self._planned, volume.spec.name, volume.node_id)
            _drop(self._volumes, volume.spec.name, volume.node_id)
            self._lacking_ids.discard(volume.id)
        if new is not None:
            self._volumes.setdefault(new.spec.name, {})[new.node_id] = new
            if Dataset(new).lacks_files:
                self._lacking_ids.add(new.id)

    def observe_service(self, service_id: str, service: Service | None) -> None:
        """Updates the index after a service was created, changed, or removed (``service`` is None)."""
        former = self._services.pop(service_id, None)
        if former is not None:
            self._services_by_name.pop(former.spec.name, None)
        if service is not None:
            self._services[service_id] = self._services_by_name[service.spec.name] = service
        if former is None or service is None or former.spec != service.spec:
            self._namesakes.clear()

    def _named(self, name: str) -> Namesakes:
        if name in self._namesakes:
            return self._namesakes[name]
        namesakes = Namesakes(self._volumes.get(name, {}).values(), self._services.get, self._services_by_name.get)
        if name in self._volumes:
            self._namesakes[name] = namesakes
        return namesakes

    def place(self, task: Task, node_id: str) -> None:
        """Notes that the task is about to be placed on the node, so that tasks which share its volumes are sent
        there too before the placement is stored.
        """
        if not task.service_id:
            return
        for spec in named_volumes(task):
            if (task.service_id, task.slot) not in self._named(spec.name).claimed:
                slots = self._planned.setdefault(spec.name, {}).setdefault(node_id, Counter())
                slots[task.service_name] += self._follows(task)

    def unplace(self, task: Task, node_id: str) -> None:
        """Takes back the note that the task's volumes are about to be on the node, for a task that was not placed
        there after all. It undoes ``place``.
        """
        for spec in named_volumes(task):
            _drop(self._planned, spec.name, node_id)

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
        """Returns the nodes on which the task may run because of its data, or None if it may go to any node.

        The set is empty if the data is spread over several nodes, is not completely restored, or is missing and
        the task may not start without it.
        """
        locations = self._locations(task)
        return self._nodes_with_all(task, locations) if locations else None

    def _nodes_with_all(self, task: Task, locations: Sequence[Location]) -> frozenset[str]:
        node_ids = []
        for volumes, is_any in locations:
            usable = (v for v in volumes if v.id not in self._lacking_ids or self._can_use(task, v))
            node_ids.append(frozenset(v.node_id for v in usable if is_any or len(volumes) == 1))
        return frozenset.intersection(*node_ids)

    def _can_use(self, task: Task, volume: Volume) -> bool:
        return not (Dataset(volume).is_partial or self._must_wait_for(task, volume))

    def _must_wait_for(self, task: Task, volume: Volume) -> bool:
        """Returns whether the task has to wait for the volume, because it is missing on its node and the task may
        not start with an empty volume.
        """
        return Dataset(volume).is_missing_on_host and needs_data(task, volume, self._services.get)

    def volumes_for(self, task: Task) -> list[Volume]:
        """Returns the volumes that the task has to use, and that therefore decide its node. Of several volumes
        that would each do, it returns one.
        """
        locations, found = self._locations(task), []
        for volumes, is_any in locations:
            if is_any:
                node_ids = self._nodes_with_all(task, locations)
                found.append(min(volumes, key=lambda volume: (volume.node_id not in node_ids, volume.node_id)))
            else:
                found += volumes
        return found

    def _follows(self, task: Task) -> bool:
        return follows_data(task, self._services.get)

    def _locations(self, task: Task) -> list[Location]:
        """Returns where each of the task's volumes is that is not new. That includes a project's volume, and for
        a job its stack's volume, which another task is about to create, whose placement is not stored yet.
        """
        if not task.spec.container_spec.mounts or not self._follows(task):
            return []
        found = []
        for spec in named_volumes(task):
            planned = self._planned.get(spec.name, {})
            if (location := self._named(spec.name).locate(task, spec, planned)) is not None:
                found.append(location)
            elif follows_by_name(self._services.get(task.service_id)):
                node_id = next((node_id for node_id, slots in planned.items() if slots.total()), "")
                if node_id:
                    found.append(Location([Volume(id=volume_id(node_id, spec.name), spec=spec, node_id=node_id)]))
            elif self.is_of_stack_job(task) and (of_stack := self._planned_by_stack(spec, task)):
                found.append(Location(of_stack, is_any=True))
        return found

    def _planned_by_stack(self, spec: VolumeSpec, task: Task) -> list[Volume]:
        """Returns stand-ins for the volumes that the other services in the stack of a job's task are about to
        claim.
        """
        stack, found = task.service_labels.get(STACK_LABEL), []
        for node_id, slots in self._planned.get(spec.name, {}).items():
            users = (user for user in map(self._services_by_name.get, slots) if user is not None)
            if any(user.spec.labels.get(STACK_LABEL) == stack and user.id != task.service_id for user in users):
                found.append(Volume(id=volume_id(node_id, spec.name), spec=spec, node_id=node_id))
        return found

    def is_of_stack_job(self, task: Task) -> bool:
        """Returns whether the task belongs to a job that waits for the volumes of its stack."""
        service = self._services.get(task.service_id)
        return service is not None and bool(stack_of_job(service)) and bool(task.spec.container_spec.mounts)

    def preferred(self, task: Task) -> frozenset[str]:
        """Returns the ids of the nodes to prefer for a task that follows its data, but may get new volumes. They
        have a volume that the task's slot had under an earlier service, or else a volume that only the jobs of its
        stack use, or else a volume that no service uses.
        """
        if not task.spec.container_spec.mounts or not self._follows(task):
            return frozenset()
        service = self._services.get(task.service_id)
        earlier, of_jobs, unused = [], [], []
        for spec in named_volumes(task):
            namesakes, planned = self._named(spec.name), self._planned.get(spec.name, {})
            earlier += namesakes.of_slots[task.service_name].get(task.slot, [])
            if service is not None:
                # One replica of a service goes there, and the others are spread.
                volumes = namesakes.of_jobs_for(service)
                of_jobs += [v for v in volumes if task.service_name not in planned.get(v.node_id, ())]
            unused += [volume for node_id, volume in namesakes.spare.items() if node_id not in planned]
        return frozenset(
            v.node_id
            for v in earlier or of_jobs or unused
            if v.id not in self._lacking_ids or not self._must_wait_for(task, v)
        )

    def reason(self, task: Task, find: Callable[[str], Node | None], fitting: Iterable[str] = ()) -> str:
        """Returns a message that says where the data is that the task has to follow, and what is wrong with that
        data or its node. Empty if the task may go to any node. ``find`` returns a node by its id. ``fitting`` has
        the IDs of the nodes that could run the task if its data were there.
        """
        volumes = self.volumes_for(task)
        if not volumes:
            return ""
        for volume in volumes:
            name, host = volume.spec.name, _host_name(volume, find)
            if Dataset(volume).is_partial:
                return restore_problem(volume, self._ref_of(volume, find))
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
        if self._is_newcomer(task):
            is_in_use = volume.node_id not in self._named(volume.spec.name).unused
            if is_in_use and not state and self.is_of_stack_job(task):
                # Other services have their data there, so a job is no reason to move or remove the volume.
                return f"{text}: let the job run there{self._how_to_leave(task)}"
            taken = {node_id for each in volumes for node_id in self._volumes.get(each.spec.name, ())}
            target = next((node_id for node_id in fitting if node_id not in taken), "")
            return text + self._advice(volume, target) + self._how_to_leave(task)
        return text + self._advice(volume) if node is None else text

    def _is_newcomer(self, task: Task) -> bool:
        """Returns whether the task's slot has claimed none of its volumes yet. No other report says what such a
        task waits for, so its own message has the choices.
        """
        slot = (task.service_id, task.slot)
        return not any(slot in self._named(spec.name).claimed for spec in named_volumes(task))

    def _how_to_leave(self, task: Task) -> str:
        """Returns the end of a message: how the task can start with new volumes while its data stays. Empty in a
        Compose project, whose services have one volume of a name.
        """
        if follows_by_name(self._services.get(task.service_id)):
            return ""
        free, follow = (
            quoted_command("pyswarm service update", option("--volume-placement", placement), task.service_name)
            for placement in ("free", "follow")
        )
        # A job that follows its data again would return to its stack's volume.
        afterwards = "" if self.is_of_stack_job(task) else f" and then {follow}"
        return f", or keep it and start empty on another node with {free}{afterwards}"

    def advice(self, task: Task, find: Callable[[str], Node | None]) -> str:
        """Returns the end of a message: what a user can do if the node with the task's data does not accept the
        task, such as moving the volume. ``find`` returns a node by its id.

        Empty unless the task has used its data before, and that is usable and on one node that is still in the
        swarm; ``reason`` has the advice for the other cases. It is also empty for a node that is away, and for a
        volume of release 0.3 that has no ``uid`` yet.
        """
        volumes = self.volumes_for(task)
        if not volumes or not self.nodes_for(task) or self._is_newcomer(task):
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
        for node in filter(None, (find(volume.node_id) for volume in volumes)):
            if node.status.is_away:
                # Nothing can be moved from there, and a failover passes through this state.
                return f": waiting for {node.display_name} to return or to be failed over"
        ref, host = on_host(self._ref_of(other, find), other.spec.name), _host_name(target, find)
        if name := self._conflicting_name(target, volumes):
            move = quoted_command("pyswarm volume move", ref, "NODE")
            return f": {host} has another volume {name}, so bring them to a third node, first with {move}"
        target_ref = self._ref_of(target, find)
        return f": bring them together with {quoted_command('pyswarm volume move', ref, target_ref)}"

    def _ref_of(self, volume: Volume, find: Callable[[str], Node | None]) -> str:
        """Returns how a suggested command refers to the volume's node."""
        return self._node_ref(volume.node_id) if self._node_ref is not None else _host_name(volume, find)

    def _conflicting_name(self, target: Volume, volumes: Sequence[Volume]) -> str:
        """Returns the name of one of the ``volumes`` that cannot move to the node of ``target``, because that node
        has another volume of this name. Empty if there is no such conflict.
        """
        names = (volume.spec.name for volume in volumes if volume.node_id != target.node_id)
        return next((name for name in names if target.node_id in self._volumes.get(name, ())), "")

    def _advice(self, volume: Volume, fitting_node_id: str = "") -> str:
        """Returns a colon and the advice on what a user can do about a volume that tasks cannot get to, to end a
        message. Empty if the index was given no function ``remedies``, which writes that advice.
        """
        return f": {self._remedies(volume, fitting_node_id)}" if self._remedies is not None else ""


def _host_name(volume: Volume, find: Callable[[str], Node | None]) -> str:
    """Returns the name of a volume's node for messages, also if the node was removed. Falls back to the node's
    id.
    """
    if (node := find(volume.node_id)) is not None:
        return node.display_name
    if (removed := Dataset(volume).removed_host) is not None and removed.hostname:
        return removed.hostname
    return volume.node_id


def restore_problem(volume: Volume, node_ref: str) -> str:
    """Returns the message for a volume that cannot be used because its restore is still running or has failed."""
    name = volume.spec.name
    if Dataset(volume).is_being_restored:
        return f"volume {name} is being restored"
    return (
        f"the restore of volume {name} has failed: restore it again, or give it up with "
        f"{quoted_command('pyswarm volume rm', on_host(node_ref, name))}"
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
