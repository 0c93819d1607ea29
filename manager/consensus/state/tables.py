"""Objects by ID, with indexes, so that no lookup scans all objects.

``Live...`` tables hold the applied state; those in ``staged`` show it as a transaction would leave it. Both look
objects up by the same indexes.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from typing import Any, ClassVar, Generic, TypeVar

from pyswarm.common.compatibility.formats import format_of
from pyswarm.common.docker.secret_versions import file_of
from pyswarm.common.errors import InvalidArgument, NotFound
from pyswarm.common.types import Config, Node, Secret, Service, Task, TaskSpec, Volume, VolumeClaim
from pyswarm.manager.consensus.state.entry import Stored
from pyswarm.manager.consensus.state.naming import name_of, node_ref

T = TypeVar("T", bound=Stored)
FileT = TypeVar("FileT", bound=Secret | Config)
IndexedT = TypeVar("IndexedT")
K = TypeVar("K", bound=Hashable)

#: A slot of a service: the service's id, and the slot's number or, for a global service, the node's id.
SlotKey = tuple[str, int | str]
#: An address in use: network id, address with mask.
AddressKey = tuple[str, str]
#: A claim on a volume: the service's id; if the service is gone, its name; the slot; the volume's name.
ClaimKey = tuple[str, str, int, str]


def virtual_addresses(service: Service) -> list[AddressKey]:
    """Returns the virtual IPs of a service."""
    return [(vip.network_id, vip.addr) for vip in service.endpoint.virtual_ips]


def held_addresses(task: Task) -> list[AddressKey]:
    """Returns the addresses that no other task may be given, until this one was seen to have ended."""
    if not task.networks or task.status.state.ended:
        return []
    return [(attached.network_id, attached.addr) for attached in task.networks if attached.addr]


def held_networks(task: Task) -> list[str]:
    """Returns the networks that a task is part of until it was seen to have ended."""
    if not task.networks or task.status.state.ended:
        return []
    return [attached.network_id for attached in task.networks]


def _names(obj: Stored) -> tuple[str, ...]:
    name = name_of(obj)
    return (name.casefold(),) if name else ()


def _claim_key(claim: VolumeClaim, volume_name: str) -> ClaimKey:
    return claim.service_id, "" if claim.service_id else claim.service_name, claim.slot, volume_name


class Index(Generic[IndexedT, K]):
    """A way to look objects up: ``keys_of`` returns the keys under which an object is found."""

    def __init__(self, name: str, keys_of: Callable[[IndexedT], Collection[K]]) -> None:
        self.name = name
        self.keys_of = keys_of


BY_NAME = Index[Stored, str]("name", _names)
TASKS_BY_SERVICE = Index[Task, str]("service", lambda task: (task.service_id,))
TASKS_BY_NODE = Index[Task, str]("node", lambda task: (task.node_id,) if task.node_id else ())
TASKS_BY_SLOT = Index[Task, SlotKey](
    "slot", lambda task: ((task.service_id, task.slot_key),) if task.service_id else ()
)
TASKS_BY_NETWORK = Index[Task, str]("network", held_networks)
TASKS_BY_ADDRESS = Index[Task, AddressKey]("address", held_addresses)
SERVICES_BY_VIP = Index[Service, AddressKey]("virtual IP", virtual_addresses)
MANAGERS = Index[Node, bool]("managers", lambda node: (True,) if node.manager_status is not None else ())
FILE_VERSIONS = Index[Secret | Config, str]("version", lambda file: (file_of(file.id),))
VOLUMES_BY_CLAIM = Index[Volume, ClaimKey](
    "claim", lambda volume: [_claim_key(claim, volume.spec.name) for claim in volume.claims]
)


class Table(ABC, Generic[T]):
    """All objects of one kind. Reading never copies more than it returns."""

    indexes: ClassVar[tuple[Index[Any, Any], ...]] = (BY_NAME,)

    def __init__(self, kind: str) -> None:
        self.kind = kind

    @abstractmethod
    def get(self, object_id: str) -> T | None:
        """The object with exactly this id."""

    @abstractmethod
    def values(self) -> Iterable[T]:
        """All objects, in no particular order. Valid until the next change."""

    @abstractmethod
    def __len__(self) -> int: ...

    @abstractmethod
    def look_up(self, index: Index[Any, K], key: K) -> list[T]:
        """All objects that have this key in one of the table's indexes."""

    def named(self, name: str) -> list[T]:
        """Returns all objects of that name: several only where names need not be unique."""
        return self.look_up(BY_NAME, name.casefold())

    def by_name(self, name: str) -> T | None:
        """Returns the object of that name; where several share it, any of them."""
        found = self.named(name)
        return found[0] if found else None

    def __contains__(self, object_id: object) -> bool:
        return isinstance(object_id, str) and self.get(object_id) is not None

    def find(self, ref: str) -> T:
        """Finds an object by its full id, its exact name, or the unique beginning of its id.

        Raises NotFound or InvalidArgument.
        """
        found = self.get(ref) if ref else None
        if found is not None:
            return found
        matches = self.named(ref) if ref else []
        if not matches and ref:
            matches = self._beginning_with(ref)
        if not matches:
            raise NotFound(f"{self.kind} {ref} not found")
        if len(matches) > 1:
            raise InvalidArgument(f"{self.kind} {ref} is ambiguous ({len(matches)} matches found)")
        return matches[0]

    def _beginning_with(self, text: str) -> list[T]:
        return [obj for obj in self.values() if obj.id.startswith(text)]


class TaskTable(Table[Task]):
    """Tasks, also by service, node, slot, network and address."""

    indexes = (TASKS_BY_SERVICE, TASKS_BY_NODE, TASKS_BY_SLOT, TASKS_BY_NETWORK, TASKS_BY_ADDRESS)

    def named(self, name: str) -> list[Task]:
        """Returns nothing: tasks have no names of their own."""
        return []

    def by_service(self, service_id: str) -> list[Task]:
        """All tasks of a service, its history included."""
        return self.look_up(TASKS_BY_SERVICE, service_id)

    def by_node(self, node_id: str) -> list[Task]:
        """All tasks ever assigned to a node and still stored."""
        return self.look_up(TASKS_BY_NODE, node_id)

    def by_slot(self, service_id: str, slot: int | str) -> list[Task]:
        """A slot's tasks: the current one, those before it, and at an update the next."""
        return self.look_up(TASKS_BY_SLOT, (service_id, slot))

    def by_network(self, network_id: str) -> list[Task]:
        """The tasks that are attached to a network and were not seen to have ended."""
        return self.look_up(TASKS_BY_NETWORK, network_id)

    def by_address(self, network_id: str, addr: str) -> Task | None:
        """The task that holds an address (with mask) and was not seen to have ended."""
        found = self.look_up(TASKS_BY_ADDRESS, (network_id, addr))
        return found[-1] if found else None


class ServiceTable(Table[Service]):
    """Services, also by their virtual IPs."""

    indexes = (BY_NAME, SERVICES_BY_VIP)

    def by_vip(self, network_id: str, addr: str) -> Service | None:
        """The service that has an address (with mask) as its virtual IP."""
        found = self.look_up(SERVICES_BY_VIP, (network_id, addr))
        return found[-1] if found else None


class NodeTable(Table[Node]):
    """Nodes, also by role."""

    indexes = (BY_NAME, MANAGERS)

    def managers(self) -> list[Node]:
        """The managers: a few, among any number of workers."""
        return self.look_up(MANAGERS, True)

    def display_name(self, node_id: str) -> str:
        """Returns what messages call the node, which is the ID if the node was removed."""
        node = self.get(node_id)
        return node_id if node is None else node.display_name

    def ref_of(self, node_id: str) -> str:
        """Returns what a suggested command calls the node. That is its id if its name is shared, or if the node
        was removed."""
        node = self.get(node_id)
        return node_id if node is None else node_ref(node, self.named(name_of(node)))


class VolumeTable(Table[Volume]):
    """Volumes, also by the slots that keep data in them."""

    indexes = (BY_NAME, VOLUMES_BY_CLAIM)

    def claimed_by(self, claim: VolumeClaim, name: str) -> list[Volume]:
        """The volumes called ``name`` in which a slot has a claim.

        The claim may be its own service's, or one that an earlier service of the same name left.
        """
        own, left = _claim_key(claim, name), ("", claim.service_name, claim.slot, name)
        found = (*self.look_up(VOLUMES_BY_CLAIM, own), *self.look_up(VOLUMES_BY_CLAIM, left))
        return list({volume.id: volume for volume in found}.values())


class FileTable(Table[FileT]):
    """Secrets or configs, with a further object for each later version of one."""

    indexes = (BY_NAME, FILE_VERSIONS)

    def versions(self, file_id: str) -> list[FileT]:
        """The versions of a secret or config that are kept, oldest first."""
        found = [file for file in self.look_up(FILE_VERSIONS, file_id) if file.number]
        return sorted(found, key=lambda file: file.number)

    def _beginning_with(self, text: str) -> list[FileT]:
        """Leaves later versions out, whose ids begin with that of the first one."""
        return [file for file in super()._beginning_with(text) if file.number < 2]


class LiveTable(Table[T]):
    """The applied state of one kind."""

    def __init__(self, kind: str) -> None:
        super().__init__(kind)
        self._objects: dict[str, T] = {}
        #: For each index the ids by key. Most keys have one id, for which a dictionary would take much memory.
        self._ids: dict[Index[Any, Any], dict[Any, str | dict[str, None]]] = {index: {} for index in self.indexes}
        #: The formats of those objects, by id, that the first release cannot read.
        self.newer: dict[str, int] = {}

    def get(self, object_id: str) -> T | None:
        return self._objects.get(object_id)

    def values(self) -> Iterable[T]:
        return self._objects.values()

    def __len__(self) -> int:
        return len(self._objects)

    def look_up(self, index: Index[Any, K], key: K) -> list[T]:
        ids = self._ids[index].get(key)
        if ids is None:
            return []
        return [self._objects[ids]] if isinstance(ids, str) else [self._objects[object_id] for object_id in ids]

    def copy(self) -> dict[str, T]:
        """Returns a shallow copy, for a snapshot: the objects are immutable."""
        return self._objects.copy()

    def put(self, obj: T) -> T | None:
        """Stores ``obj``; returns what it replaced."""
        old = self._objects.get(obj.id)
        self._objects[obj.id] = obj
        if old is None:
            for index, ids in self._ids.items():
                _add(ids, index.keys_of(obj), obj.id)
        else:
            for index in self._indexes_to_change(old, obj):
                _remove(self._ids[index], index.keys_of(old), obj.id)
                _add(self._ids[index], index.keys_of(obj), obj.id)
        self._note_format(obj)
        return old

    def _indexes_to_change(self, _old: T, _new: T) -> Iterable[Index[Any, Any]]:
        """Returns at least the indexes in which the new object has other keys than the old one."""
        return self.indexes

    def remove(self, object_id: str) -> T | None:
        """Removes an object and returns it."""
        old = self._objects.pop(object_id, None)
        if old is not None:
            for index, ids in self._ids.items():
                _remove(ids, index.keys_of(old), object_id)
            self.newer.pop(object_id, None)
        return old

    def _format_of(self, obj: T) -> int:
        return format_of(obj)

    def _note_format(self, obj: T) -> None:
        number = self._format_of(obj)
        if number > 1:
            self.newer[obj.id] = number
        elif self.newer:
            self.newer.pop(obj.id, None)

    def problems(self) -> Iterator[str]:
        """Yields a sentence for each index that does not fit the objects."""
        fresh = type(self)(self.kind)
        for key, obj in self._objects.items():
            if key != obj.id:
                yield f"{self.kind} {obj.id} is stored under {key}"
            fresh.put(obj)
        for index, ids in self._ids.items():
            if ids != fresh._ids[index]:
                yield f"index {index.name} of {self.kind} does not fit its objects"
        if self.newer != fresh.newer:
            yield f"the formats of {self.kind} do not fit its objects"


def _add(ids: dict[K, str | dict[str, None]], keys: Iterable[K], object_id: str) -> None:
    for key in keys:
        held = ids.get(key)
        if held is None:
            ids[key] = object_id
        elif isinstance(held, dict):
            held[object_id] = None
        elif held != object_id:
            ids[key] = {held: None, object_id: None}


def _remove(ids: dict[K, str | dict[str, None]], keys: Iterable[K], object_id: str) -> None:
    for key in keys:
        held = ids.get(key)
        if isinstance(held, dict):
            held.pop(object_id, None)
            if len(held) == 1:
                ids[key] = next(iter(held))
        elif held == object_id:
            del ids[key]


class LiveTaskTable(LiveTable[Task], TaskTable):
    """The applied tasks."""

    def __init__(self, kind: str = "task") -> None:
        super().__init__(kind)
        self._seen_spec, self._seen_format = TaskSpec(), 1

    def _indexes_to_change(self, old: Task, new: Task) -> Iterable[Index[Any, Any]]:
        """Returns few indexes or none, because most changes of a task concern its status only."""
        found: list[Index[Any, Any]] = []
        if old.service_id != new.service_id or old.slot_key != new.slot_key:
            found += (TASKS_BY_SERVICE, TASKS_BY_SLOT)
        if old.node_id != new.node_id:
            found.append(TASKS_BY_NODE)
        if old.networks != new.networks or old.status.state.ended != new.status.state.ended:
            found += (TASKS_BY_NETWORK, TASKS_BY_ADDRESS)
        return found

    def _format_of(self, obj: Task) -> int:
        """Returns the format of the task without visiting all of its fields.

        The spec's format is cached, because the next task mostly has the same spec.
        """
        if obj.spec is not self._seen_spec:
            self._seen_spec, self._seen_format = obj.spec, format_of(obj.spec)
        target = obj.domain_target
        if target.ports or target.is_h2c or obj.stop_grace_ns is not None or obj.network_container or obj.volumes:
            return format_of(obj)
        is_new = obj.image_key or obj.replaces or obj.domain_port is not None
        own = 5 if obj.build_architecture or obj.paths else 3 if is_new else 1
        return max(self._seen_format, format_of(obj.status), own)


class LiveServiceTable(LiveTable[Service], ServiceTable):
    """The applied services."""


class LiveNodeTable(LiveTable[Node], NodeTable):
    """The applied nodes."""


class LiveVolumeTable(LiveTable[Volume], VolumeTable):
    """The applied volumes."""


class LiveFileTable(LiveTable[FileT], FileTable[FileT]):
    """The applied secrets or configs."""
