"""Finds groups: the slots (numbered replicas of services) and the volumes that have to be on one node. Pure.

``common/services/colocation.py`` has the rules. This module finds the links between slots in the swarm's state:

- A slot is linked to the volumes that its next task would mount, and through them to other slots. That does not
  hold for a service with ``--volume-placement free``.
- It is linked to the slot with the same number in each service with which it shares a network namespace. If a
  sidecar has fewer replicas than its owner, the sidecar's spare slots are linked only to the volumes that they
  have used.
- It is linked to all slots of a Traefik in front of its service, if ``traefik_links.py`` keeps the services
  together.

Global services have no such links. Groups are not stored. So a volume that is no longer mounted has left its
group, although the volume's record still lists the slot as a user.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property, partial
from typing import NamedTuple, Protocol, TypeVar

from pyswarm.common.docker.templates import has_template
from pyswarm.common.services.colocation import find_group, follows, follows_by_name
from pyswarm.common.services.service_versions import ServiceVersion, versions_of
from pyswarm.common.services.sidecars import owner_name, same_stack
from pyswarm.common.services.traefik_links import proxy_links
from pyswarm.common.types import Service, Task, Volume, VolumeSpec
from pyswarm.manager.resources.volume_records.image_mounts import with_image_volumes
from pyswarm.manager.resources.volume_records.locations import Namesakes
from pyswarm.manager.resources.volume_records.mounts import named_volumes

T_co = TypeVar("T_co", covariant=True)


class _Table(Protocol[T_co]):
    """Read access to the stored objects of one kind, by their id."""

    def get(self, object_id: str, /) -> T_co | None: ...

    def values(self) -> Iterable[T_co]: ...


class _TaskTable(Protocol):
    """Read access to the stored tasks of a slot."""

    def by_slot(self, service_id: str, slot: int, /) -> Iterable[Task]: ...


class GroupView(Protocol):
    """The part of the store's read access that is needed to find the groups. It is a protocol because the
    scheduler's pure modules must not import the store's ``View``.
    """

    @property
    def services(self) -> _Table[Service]:
        """All services, by id."""

    @property
    def volumes(self) -> _Table[Volume]:
        """All volume records, by id."""

    @property
    def tasks(self) -> _TaskTable:
        """All tasks."""


class Slot(NamedTuple):
    """A numbered replica of a service, which successive tasks fill."""

    service_id: str
    number: int


class Group(NamedTuple):
    """The slots and the volumes that have to be on one node.

    ``slots`` is sorted, and ``services`` has the services of these slots by id. ``volumes`` has only the volumes
    that exist already.
    """

    slots: tuple[Slot, ...]
    services: dict[str, Service]
    volumes: tuple[Volume, ...]

    @property
    def beside_first(self) -> list[Volume]:
        """The group's volumes that are on the same node as its first volume. A group's volumes have to be on one
        node, so these are normally all of them. They are not if, for example, a new mount has joined two groups on
        different nodes.
        """
        return [volume for volume in self.volumes if volume.node_id == self.volumes[0].node_id]


def groups_in(view: GroupView) -> "Groups":
    """Returns the groups in the view's state of the swarm."""
    return Groups(view.services.values(), view.volumes.values(), view.tasks.by_slot)


def group_of(view: GroupView, volume: Volume) -> Group:
    """Returns the volume's group. The volume is the first of the result's ``volumes``."""
    return groups_in(view).of_volume(volume)


def slot_count(service: Service) -> int:
    """Returns how many tasks of a replicated service or replicated job run at once."""
    spec = service.spec
    return min(spec.max_concurrent, spec.completions) if spec.mode.is_job else spec.replicas


def _slots_of(service: Service) -> list[Slot]:
    """Returns the slots of a service that is not global. A service that is scaled to 0 still has its
    first slot.
    """
    return [Slot(service.id, number) for number in range(1, max(slot_count(service), 1) + 1)]


def next_task(service: Service, slot: int, node_id: str = "", version: ServiceVersion | None = None) -> Task:
    """Returns a stand-in for the task that the service's replica with the number ``slot`` would get now, with the
    fields on which its placement depends. The task has the service's newest version, unless another ``version`` is
    given.
    """
    version = version or versions_of(service).newest
    return Task(
        id=f"{service.id}.{slot}",
        service_id=service.id,
        service_name=service.spec.name,
        service_labels=version.spec.labels,
        slot=slot,
        node_id=node_id,
        spec=version.template,
        ports=version.endpoint.ports,
        mesh_network_id=version.endpoint.mesh_network_id,
        image_key=version.spec.pyswarm.image_key,
        build_architecture=version.spec.pyswarm.build_architecture,
        paths=service.paths,
    )


def _task_to_run(service: Service, slot: int) -> Task:
    """Returns ``next_task`` with the version that the slot is to run. Until an update has chosen its canaries, any
    slot may get the newest version.
    """
    versions = versions_of(service)
    return next_task(service, slot, version=versions.for_slot(slot) if versions.canary_slots else None)


def why_left_behind(view: GroupView, volume: Volume) -> str:
    """Returns a message that names a service which mounts the volume and would not move with it. Empty if there is
    no such service.
    """
    for service in left_behind(view, volume):
        reason = "has --volume-placement free" if not follows(service.spec.pyswarm) else "is global"
        return f"{service.spec.name} uses volume {volume.spec.name}, and cannot move with it as it {reason}"
    return ""


def left_behind(view: GroupView, volume: Volume) -> Iterator[Service]:
    """Yields the services that mount the volume and would not follow it to another node: global services, and
    services with ``--volume-placement free``.
    """
    for claim in volume.claims:
        service = view.services.get(claim.service_id)
        if service is None or (claim.slot and follows(service.spec.pyswarm)):
            continue
        if volume.spec.name in _volume_names(next_task(service, claim.slot, volume.node_id), [volume]):
            yield service


def _volume_names(task: Task, of_images: Iterable[Volume]) -> list[str]:
    """Returns the names of the volumes in which the task keeps data, and the host paths that the swarm keeps for
    it like volumes. They include those of ``of_images`` that were made for a ``VOLUME`` of the task's image.
    """
    return [spec.name for spec in named_volumes(with_image_volumes(of_images, task))]


class Groups:
    """Finds the groups in one state of the swarm.

    It reads the services and volumes when it is first asked, and caches what it has found. So a later state needs
    a new instance. ``tasks_of_slot`` returns the tasks for a service's ID and a slot's number.
    """

    def __init__(
        self,
        services: Iterable[Service] = (),
        volumes: Iterable[Volume] = (),
        tasks_of_slot: Callable[[str, int], Iterable[Task]] = lambda _service_id, _number: (),
    ) -> None:
        self._tasks_of_slot = tasks_of_slot
        self._all_services = services
        self._all_volumes = volumes
        self._groups_by_slot: dict[Slot, Group] = {}
        self._namesakes: dict[str, Namesakes] = {}

    def of_volume(self, volume: Volume) -> Group:
        """Returns the volume's group. The volume is the first of the result's ``volumes``."""
        return self._group_of(self._users(volume.spec.name, volume), {volume.id: volume})

    def of_slot(self, slot: Slot) -> Group:
        """Returns the slot's group, which includes the slot itself. The result is empty if the slot's service was
        removed.
        """
        if slot not in self._groups_by_slot:
            group = self._group_of([slot] if slot.service_id in self._services else [], {})
            self._groups_by_slot |= dict.fromkeys((slot, *group.slots), group)
        return self._groups_by_slot[slot]

    def shares_network(self, service_id: str) -> bool:
        """Returns whether the service's tasks run in the network namespace of another service's tasks, or the
        other way round. Global services do not count.
        """
        return service_id in self._sidecar_links

    @cached_property
    def proxied(self) -> dict[str, list[str]]:
        """The ids of the services behind each Traefik and of the Traefiks in front of each service, by service
        id.
        """
        return proxy_links(self._services.values())

    @cached_property
    def without_proxies(self) -> "Groups":
        """A ``Groups`` for the same state in which a Traefik proxy need not be on one node with the services
        behind it. Only shared data or a shared network namespace then keeps service replicas together.
        """
        if not self.proxied:
            return self
        volumes = [volume for named in self._volumes_by_name.values() for volume in named]
        groups = Groups(self._services.values(), volumes, self._tasks_of_slot)
        groups.proxied = {}
        return groups

    def _group_of(self, first: Iterable[Slot], volumes: dict[str, Volume]) -> Group:
        """Returns the group of the slots ``first``. The result's volumes begin with ``volumes``, a dict by id to
        which the others are added.
        """
        slots = find_group(
            first,
            network_peers=self._network_peers,
            proxy_peers=self._proxy_peers if self.proxied else None,
            data_users=partial(self._users_of_new_volumes, volumes, set()),
        )
        services = {slot.service_id: self._services[slot.service_id] for slot in slots}
        return Group(tuple(slots), services, tuple(volumes.values()))

    def _network_peers(self, slot: Slot) -> set[Slot]:
        """Returns the slots that share a network namespace with this one. They have the same number, in the
        service whose namespace this service joins, or in the services that join its namespace.
        """
        if not slot.number or slot.service_id not in self._sidecar_links:
            return set()
        linked = (Slot(service_id, slot.number) for service_id in self._sidecar_links[slot.service_id])
        return {other for other in linked if self._joins(slot, other) or self._joins(other, slot)}

    def _joins(self, sidecar: Slot, owner: Slot) -> bool:
        """Returns whether the version that the slot ``sidecar`` is to run uses the namespace of ``owner``."""
        version = versions_of(self._services[sidecar.service_id]).for_slot(sidecar.number)
        return owner_name(version.spec) == self._services[owner.service_id].spec.name

    def _proxy_peers(self, slot: Slot) -> set[Slot]:
        """Returns all slots of the Traefik proxies in front of the slot's service and, if that service is such a
        proxy, of the services behind it.
        """
        peers: set[Slot] = set()
        if slot.number:
            for service_id in self.proxied.get(slot.service_id, ()):
                peers.update(_slots_of(self._services[service_id]))
        return peers

    def _users_of_new_volumes(
        self, volumes: dict[str, Volume], uncreated_names: set[str], slot: Slot
    ) -> list[set[Slot]]:
        """Returns, for each volume that this slot mounts and that the search has not met yet, the slots that use
        the volume.

        Adds each such volume to ``volumes``. A volume that does not exist yet counts only if its name means one
        volume in the whole swarm, as in a Compose project, and its name is then added to ``uncreated_names``.
        """
        users = []
        for name in self._mounted_names(slot):
            if self._is_spare_sidecar(slot) and slot not in self._named(name).claimed:
                continue
            volume = self._volume_for(slot, name)
            if volume is not None and volume.id not in volumes:
                volumes[volume.id] = volume
            elif volume is None and name not in uncreated_names and self._follows_by_name(slot):
                uncreated_names.add(name)
            else:
                continue
            users.append(self._users(name, volume))
        return users

    def _is_spare_sidecar(self, slot: Slot) -> bool:
        """Returns whether the slot has no task, because the slot's service is a sidecar with fewer replicas than
        its owner.
        """
        service = self._services[slot.service_id]
        if not owner_name(service.spec) or service.spec.mode.is_job:
            return False
        owners = (self._services[owner_id] for owner_id in self._sidecar_links.get(service.id, ()))
        count = max(slot_count(service), 1)
        if slot.number <= count or all(slot_count(owner) <= count for owner in owners):
            return False
        # Scaling down may leave gaps, so a task's number can be higher than the number of replicas.
        return not any(task.is_wanted for task in self._tasks_of_slot(*slot))

    def _mounted_names(self, slot: Slot) -> list[str]:
        """Returns the names of the volumes that the next task of this slot would mount, and the slot's recorded
        paths. Empty if the service was removed, is global or has ``--volume-placement free``, as its tasks then do
        not follow their data.
        """
        service = self._services.get(slot.service_id)
        if service is None or not slot.number or not follows(service.spec.pyswarm):
            return []
        return _volume_names(_task_to_run(service, slot.number), self._image_volumes.get(service.spec.name, ()))

    def _follows_by_name(self, slot: Slot) -> bool:
        return follows_by_name(self._services[slot.service_id])

    def _volume_for(self, slot: Slot, name: str) -> Volume | None:
        """Returns the volume of this name that the next task of this slot has to use. None if there is no such
        volume yet, or if a user has to choose among several.
        """
        namesakes, service = self._named(name), self._services[slot.service_id]
        if (claimed := namesakes.claimed.get(slot)) is not None:
            # A stack's job leaves a volume of its own for that of its stack.
            of_stack = namesakes.of_stack_for(service)
            if not of_stack or claimed in of_stack:
                return claimed
        task = _task_to_run(service, slot.number)
        spec = next((spec for spec in named_volumes(task) if spec.name == name), VolumeSpec(name=name))
        location = namesakes.locate(task, spec, {})
        return location.volumes[0] if location is not None and len(location.volumes) == 1 else None

    def _named(self, name: str) -> Namesakes:
        if name not in self._namesakes:
            volumes = self._volumes_by_name.get(name, ())
            self._namesakes[name] = Namesakes(volumes, self._services.get, self._services_by_name.get)
        return self._namesakes[name]

    def _users(self, name: str, volume: Volume | None) -> set[Slot]:
        """Returns the slots that mount the volume and have to stay with it. If ``volume`` is None, returns the
        slots that would share the volume of this name once it is created.
        """
        users = set()
        candidates = self._slots_by_volume_name.get(name, [])
        if volume is not None:
            candidates = [*candidates, *self._slots_named_in(volume), *self._slots_in_need_of(volume)]
            for claim in volume.claims:
                slot = Slot(claim.service_id, claim.slot)
                if name in self._mounted_names(slot):
                    users.add(slot)
        for slot in candidates:
            if slot in users:
                continue
            found = self._volume_for(slot, name)
            if (found and found.id) == (volume and volume.id) and name in self._mounted_names(slot):
                users.add(slot)
        return users

    def _slots_named_in(self, volume: Volume) -> Iterator[Slot]:
        """Yields the slots that the volume's record knows only by their service's name: those of a service that
        was removed and created again, and the slot for whose image the volume was made. The record gets the
        service's id only when a task is placed, which cannot happen while the node is lost.
        """
        named = [(claim.service_name, claim.slot) for claim in volume.claims if not claim.service_id]
        if (mount := volume.spec.image_mount) is not None:
            named.append((mount.service_name, mount.slot))
        for service_name, number in named:
            service = self._services_by_name.get(service_name)
            if service is not None and 1 <= number <= max(slot_count(service), 1):
                yield Slot(service.id, number)

    def _slots_in_need_of(self, volume: Volume) -> Iterator[Slot]:
        """Yields the slots that may get a volume which no service uses, because they have none of its name."""
        namesakes = self._named(volume.spec.name)
        if volume.node_id not in namesakes.unused:
            return
        for service in (*self._services_by_source[volume.spec.name], *self._services_by_source[None]):
            supplied = namesakes.of_slots[service.spec.name]
            if len(supplied) < service.spec.replicas:
                yield from (slot for slot in _slots_of(service) if slot.number not in supplied)

    @cached_property
    def _services_by_source(self) -> dict[str | None, list[Service]]:
        """The replicated services by the sources of their mounts. None stands for all templates."""
        found: dict[str | None, list[Service]] = defaultdict(list)
        for service in (service for service in self._services.values() if not service.spec.mode.is_global):
            for mount in service.spec.task_template.container_spec.mounts:
                found[None if has_template(mount.source) else mount.source].append(service)
        return found

    @cached_property
    def _services(self) -> dict[str, Service]:
        return {service.id: service for service in self._all_services}

    @cached_property
    def _services_by_name(self) -> dict[str, Service]:
        return {service.spec.name: service for service in self._services.values()}

    @cached_property
    def _sidecar_links(self) -> dict[str, list[str]]:
        """The ids of the services that share a network namespace, by service id: for a sidecar the owner of each
        version, and for an owner its sidecars. Global services are left out, because their tasks' nodes are fixed.
        """
        services = [service for service in self._services.values() if not service.spec.mode.is_global]
        named = {service.spec.name: service for service in services}
        found: dict[str, list[str]] = {}
        for service in services:
            for version in versions_of(service).running:
                owner = named.get(name) if (name := owner_name(version.spec)) else None
                if owner is not None and same_stack(service.spec.labels, owner):
                    found.setdefault(owner.id, []).append(service.id)
                    found.setdefault(service.id, []).append(owner.id)
        return found

    @cached_property
    def _slots_by_volume_name(self) -> dict[str, list[Slot]]:
        """The slots that mount each volume name, counting only the services for which a name means one volume in
        the whole swarm, as in a Compose project. A service that is scaled to 0 counts with its first slot, which
        has to start on the same node later.
        """
        found: dict[str, list[Slot]] = {}
        for service in filter(follows_by_name, self._services.values()):
            sources = [mount.source for mount in service.spec.task_template.container_spec.mounts]
            if not sources:
                continue
            names_differ_from_sources = any(map(has_template, sources)) or bool(service.paths)
            for slot in _slots_of(service):
                names = self._mounted_names(slot) if names_differ_from_sources else sources
                for name in names:
                    found.setdefault(name, []).append(slot)
        return found

    @cached_property
    def _image_volumes(self) -> dict[str, list[Volume]]:
        """The volumes that were made for a ``VOLUME`` of an image, by the name of their service."""
        found: dict[str, list[Volume]] = {}
        for volume in (volume for named in self._volumes_by_name.values() for volume in named):
            if volume.spec.image_mount is not None:
                found.setdefault(volume.spec.image_mount.service_name, []).append(volume)
        return found

    @cached_property
    def _volumes_by_name(self) -> dict[str, list[Volume]]:
        """The volume records of all nodes, by name."""
        found: dict[str, list[Volume]] = {}
        for volume in self._all_volumes:
            found.setdefault(volume.spec.name, []).append(volume)
        return found
