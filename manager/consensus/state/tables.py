"""The store's tables: objects by ID, with indexes so that frequent lookups do not scan all objects.

``Live...`` tables hold the applied state. The tables in ``staged`` show that state as a transaction would leave
it. Both use the same indexes.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from typing import Any, ClassVar, Generic, TypeVar

from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.formats import format_of
from pyswarm.common.docker.secret_versions import file_of
from pyswarm.common.error_length import with_short_quotes
from pyswarm.common.errors import InvalidArgument, NotFound
from pyswarm.common.types import Config, Node, Secret, Service, Task, Volume, VolumeClaim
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


def owned_addresses(service: Service) -> list[AddressKey]:
    """Returns the network ID and address of each virtual IP and each fixed address of a service."""
    virtual = [(vip.network_id, vip.addr) for vip in service.endpoint.virtual_ips]
    return [*virtual, *service.endpoint.fixed_addresses.items()]


def held_addresses(task: Task) -> list[AddressKey]:
    """Returns the network ID and address of each address that the task reserves. A task that was seen to have
    ended reserves none.
    """
    if not task.networks or task.status.state.ended:
        return []
    return [(attached.network_id, attached.addr) for attached in task.networks if attached.addr]


def held_networks(task: Task) -> list[str]:
    """Returns the IDs of the task's networks, or an empty list once the task was seen to have ended."""
    if not task.networks or task.status.state.ended:
        return []
    return [attached.network_id for attached in task.networks]


def _names(obj: Stored) -> tuple[str, ...]:
    name = name_of(obj)
    return (name.casefold(),) if name else ()


def _claim_key(claim: VolumeClaim, volume_name: str) -> ClaimKey:
    return claim.service_id, "" if claim.service_id else claim.service_name, claim.slot, volume_name


class Index(Generic[IndexedT, K]):
    """Defines a secondary index of a table. ``keys_of`` returns the keys under which an object is found."""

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
SERVICES_BY_ADDRESS = Index[Service, AddressKey]("service address", owned_addresses)
MANAGERS = Index[Node, bool]("managers", lambda node: (True,) if node.manager_status is not None else ())
FILE_VERSIONS = Index[Secret | Config, str]("version", lambda file: (file_of(file.id),))
VOLUMES_BY_NODE = Index[Volume, str]("node", lambda volume: (volume.node_id,))
VOLUMES_BY_REMOVED_HOST = Index[Volume, str](
    "removed-host", lambda volume: (volume.removed_node.hostname.casefold(),) if volume.removed_node else ()
)
VOLUMES_BY_CLAIM = Index[Volume, ClaimKey](
    "claim", lambda volume: [_claim_key(claim, volume.spec.name) for claim in volume.claims]
)


class Table(ABC, Generic[T]):
    """Read access to all stored objects of one kind, by ID, name or index."""

    indexes: ClassVar[tuple[Index[Any, Any], ...]] = (BY_NAME,)

    def __init__(self, kind: str) -> None:
        self.kind = kind

    @abstractmethod
    def get(self, object_id: str) -> T | None:
        """Returns the object with exactly this ID, or None."""

    @abstractmethod
    def values(self) -> Iterable[T]:
        """Returns all objects, in no particular order. The result is valid only until the table changes."""

    @abstractmethod
    def __len__(self) -> int: ...

    @abstractmethod
    def look_up(self, index: Index[Any, K], key: K) -> list[T]:
        """Returns the objects that have ``key`` in ``index``, which must be one of the table's indexes."""

    def named(self, name: str) -> list[T]:
        """Returns the objects with this name, ignoring case. There are several only for kinds whose names need not
        be unique.
        """
        return self.look_up(BY_NAME, name.casefold())

    def by_name(self, name: str) -> T | None:
        """Returns the object with this name, ignoring case, or None. If several share the name, returns any of
        them.
        """
        found = self.named(name)
        return found[0] if found else None

    def __contains__(self, object_id: object) -> bool:
        return isinstance(object_id, str) and self.get(object_id) is not None

    def find(self, ref: str) -> T:
        """Returns the object that ``ref`` refers to: by its full ID, or else by its name, ignoring case, or else
        by the beginning of its ID.

        Raises NotFound if nothing matches, and InvalidArgument if several objects match.
        """
        found = self.get(ref) if ref else None
        if found is not None:
            return found
        matches = self.named(ref) if ref else []
        if not matches and ref:
            matches = self._beginning_with(ref)
        if not matches:
            raise NotFound(with_short_quotes(f"{self.kind} {ref} not found", ref))
        if len(matches) > 1:
            raise InvalidArgument(f"{self.kind} {ref} is ambiguous ({len(matches)} matches found)")
        return matches[0]

    def _beginning_with(self, text: str) -> list[T]:
        return [obj for obj in self.values() if obj.id.startswith(text)]


class TaskTable(Table[Task]):
    """The table of tasks, with lookups by service, node, slot, network and address."""

    indexes = (TASKS_BY_SERVICE, TASKS_BY_NODE, TASKS_BY_SLOT, TASKS_BY_NETWORK, TASKS_BY_ADDRESS)

    def named(self, name: str) -> list[Task]:
        """Returns an empty list, because tasks have no names of their own."""
        return []

    def by_service(self, service_id: str) -> list[Task]:
        """Returns all stored tasks of a service, including those that have ended."""
        return self.look_up(TASKS_BY_SERVICE, service_id)

    def by_node(self, node_id: str) -> list[Task]:
        """Returns all stored tasks that are assigned to a node, including those that have ended."""
        return self.look_up(TASKS_BY_NODE, node_id)

    def by_slot(self, service_id: str, slot: int | str) -> list[Task]:
        """Returns all stored tasks of one slot of a service: the current task, earlier tasks, and during an update
        the next task.

        ``slot`` is the slot's number, or the node ID for a global service.
        """
        return self.look_up(TASKS_BY_SLOT, (service_id, slot))

    def by_network(self, network_id: str) -> list[Task]:
        """Returns the tasks that are attached to a network and were not seen to have ended."""
        return self.look_up(TASKS_BY_NETWORK, network_id)

    def sharing_address(self, network_id: str, addr: str) -> list[Task]:
        """Returns all tasks that hold ``addr`` (with its prefix length) on a network and were not seen to have
        ended. Only a fixed address can have several.
        """
        return self.look_up(TASKS_BY_ADDRESS, (network_id, addr))

    def by_address(self, network_id: str, addr: str) -> Task | None:
        """Returns a task that holds ``addr`` (with its prefix length) on a network and was not seen to have
        ended, or None.
        """
        found = self.sharing_address(network_id, addr)
        return found[-1] if found else None


class ServiceTable(Table[Service]):
    """The table of services, with a lookup by address."""

    indexes = (BY_NAME, SERVICES_BY_ADDRESS)

    def by_address(self, network_id: str, addr: str) -> Service | None:
        """Returns the service that has ``addr`` (with its prefix length) as its virtual IP or fixed address on a
        network, or None.
        """
        found = self.look_up(SERVICES_BY_ADDRESS, (network_id, addr))
        return found[-1] if found else None


class NodeTable(Table[Node]):
    """The table of nodes, with a lookup of the managers and the names by which messages refer to nodes."""

    indexes = (BY_NAME, MANAGERS)
    #: The volumes of the same view, which sets this attribute. Only their records know the names of removed nodes.
    volumes: "VolumeTable"

    def managers(self) -> list[Node]:
        """Returns the nodes whose ``manager_status`` is set, which are the managers, without scanning the
        workers.
        """
        return self.look_up(MANAGERS, True)

    def display_name(self, node_id: str) -> str:
        """Returns the node's name for use in messages, or the ID if the node was removed."""
        node = self.get(node_id)
        return node_id if node is None else node.display_name

    def id_if_shared(self, node_id: str, hostname: str) -> str:
        """Returns the ID of a node, which may have been removed, if its hostname also means another node, as for
        cloned hosts. Returns an empty string if the hostname is enough to tell the node from all others.
        """
        ids = {node.id for node in self.named(hostname)} | {*self.volumes.removed_node_ids(hostname)}
        return node_id if ids - {node_id} else ""

    def ref_of(self, node_id: str) -> str:
        """Returns the name by which a suggested command should refer to the node, or its ID if the node was
        removed, or shares its name with another node or with a removed node that still has data.
        """
        node = self.get(node_id)
        if node is None or self.volumes.removed_node_ids(name_of(node)):
            return node_id
        return node_ref(node, self.named(name_of(node)))


class VolumeTable(Table[Volume]):
    """The table of volumes, with lookups by node, and by the slots that keep data in them."""

    indexes = (BY_NAME, VOLUMES_BY_NODE, VOLUMES_BY_REMOVED_HOST, VOLUMES_BY_CLAIM)

    def by_node(self, node_id: str) -> list[Volume]:
        """Returns the records of a node's volumes and paths."""
        return self.look_up(VOLUMES_BY_NODE, node_id)

    def removed_node_ids(self, hostname: str) -> list[str]:
        """Returns the sorted IDs of the removed nodes of this name, ignoring case, that still have records."""
        return sorted({volume.node_id for volume in self.look_up(VOLUMES_BY_REMOVED_HOST, hostname.casefold())})

    def claimed_by(self, claim: VolumeClaim, name: str) -> list[Volume]:
        """Returns the volumes called ``name`` in which the slot of ``claim`` keeps its data.

        Volumes that the same slot of a removed service with the same name has used count too.
        """
        own, left = _claim_key(claim, name), ("", claim.service_name, claim.slot, name)
        found = (*self.look_up(VOLUMES_BY_CLAIM, own), *self.look_up(VOLUMES_BY_CLAIM, left))
        return list({volume.id: volume for volume in found}.values())


class FileTable(Table[FileT]):
    """The table of secrets or of configs. Each later version of a secret or config is an object of its own."""

    indexes = (BY_NAME, FILE_VERSIONS)

    def versions(self, file_id: str) -> list[FileT]:
        """Returns the versions of a secret or config whose content is still stored, oldest first."""
        found = [file for file in self.look_up(FILE_VERSIONS, file_id) if file.number]
        return sorted(found, key=lambda file: file.number)

    def _beginning_with(self, text: str) -> list[FileT]:
        """Returns the secrets or configs whose ID begins with ``text``. Later versions are left out, because their
        IDs begin with the first version's ID.
        """
        return [file for file in super()._beginning_with(text) if file.number < 2]


class LiveTable(Table[T]):
    """A mutable, indexed table with the committed objects of one kind."""

    def __init__(self, kind: str) -> None:
        super().__init__(kind)
        self._objects: dict[str, T] = {}
        #: For each index the ids by key. Most keys have one id, for which a dictionary would take much memory.
        self._ids: dict[Index[Any, Any], dict[Any, str | dict[str, None]]] = {index: {} for index in self.indexes}
        #: The formats of those objects, by id, that the previous release cannot read.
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
        """Stores ``obj`` and updates the indexes. Returns the object that it replaced, or None."""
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
        """Removes an object from the table and its indexes. Returns the object, or None if there was none."""
        old = self._objects.pop(object_id, None)
        if old is not None:
            for index, ids in self._ids.items():
                _remove(ids, index.keys_of(old), object_id)
            self.newer.pop(object_id, None)
        return old

    def _note_format(self, obj: T) -> None:
        """Records the object's format in ``newer``, if the previous release cannot read the object."""
        number = format_of(obj)
        if number > previous_release.FORMAT:
            self.newer[obj.id] = number
        elif self.newer:
            self.newer.pop(obj.id, None)

    def problems(self) -> Iterator[str]:
        """Yields a sentence for each inconsistency between the objects and what the table derives from them: their
        IDs, the indexes, and the versions of the data format that they need.
        """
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
    """The table of committed tasks, with shortcuts that make frequent status updates cheap."""

    def __init__(self, kind: str = "task") -> None:
        super().__init__(kind)

    def _indexes_to_change(self, old: Task, new: Task) -> Iterable[Index[Any, Any]]:
        """Returns the indexes whose keys may differ between the two versions of a task. Usually there are none,
        because most changes concern only the status.
        """
        found: list[Index[Any, Any]] = []
        if old.service_id != new.service_id or old.slot_key != new.slot_key:
            found += (TASKS_BY_SERVICE, TASKS_BY_SLOT)
        if old.node_id != new.node_id:
            found.append(TASKS_BY_NODE)
        if old.networks != new.networks or old.status.state.ended != new.status.state.ended:
            found += (TASKS_BY_NETWORK, TASKS_BY_ADDRESS)
        return found


class LiveServiceTable(LiveTable[Service], ServiceTable):
    """The table of committed services."""


class LiveNodeTable(LiveTable[Node], NodeTable):
    """The table of committed nodes."""


class LiveVolumeTable(LiveTable[Volume], VolumeTable):
    """The table of committed volumes."""


class LiveFileTable(LiveTable[FileT], FileTable[FileT]):
    """The table of committed secrets or configs."""
