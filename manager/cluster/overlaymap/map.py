"""Derives the overlay map from the replicated store, and updates it incrementally. The map is the data in etcd
from which hosts set up overlay networks: nodes, networks, services, and endpoints, which are the tasks' addresses.

With 100,000 tasks it takes 0.4 s to compute the whole map, which is too long to do for each task that starts.

- A task has endpoints from its assignment on, so that other hosts know the route before its first packet.
- When a node is away, which means that it is down because its daemon no longer reports, its tasks get no new
  connections but keep their endpoints. Perhaps only the daemon is away, and the containers still send requests.
  Replacement tasks have other addresses, as the old addresses stay reserved.
- The containers of a suspect node, whose heartbeats are overdue, may be frozen like its daemon. Its tasks get
  connections only if no replica can take them on a node that is neither suspect nor away.

An object whose entries cannot be computed keeps its last entries, and nothing is opened meanwhile:

- A task that has ended loses its entries all the same, because another task may get its address.
- If a service's last entry lacks the service's present protection, no further task of the service gets traffic.
- A closed path that a service has taken stays closed until the service's entry has it.
- An error in the closed paths or in the set of protected names fails the whole map, because a protected path
  would go to another service.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from typing import Any, TypeVar

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Cluster, Domain, Network, Node, Service, Task, TaskState, Volume
from pyswarm.common.types.deployment import DeclaredNames
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.access.users.confined_stacks import confined_stacks
from pyswarm.manager.cluster.overlaymap.closed_paths import CLOSED_PATHS_ID, closed_paths_entry
from pyswarm.manager.cluster.overlaymap.declared_names import DECLARED_NAMES_PREFIX, declared_names_entries
from pyswarm.manager.cluster.overlaymap.entries import (
    endpoints_of,
    is_ready,
    network_entry,
    node_entry,
    reached_by,
    replicated_ports,
    restricted_ports,
    service_entry,
)
from pyswarm.manager.cluster.overlaymap.shared_addresses import is_outranked, sharers_of
from pyswarm.manager.cluster.overlaymap.starting_peers import is_open_to_peers
from pyswarm.manager.consensus.state import Event, Store, View
from pyswarm.manager.consensus.state.containment import owner_of
from pyswarm.manager.consensus.state.tables import Table
from pyswarm.manager.resources.allocator.transports import is_encrypted
from pyswarm.overlay.etcd.model import (
    EndpointEntry,
    EntryKey,
    NetworkEntry,
    OverlayState,
    ReplicatedPort,
    RestrictedPort,
    ServiceEntry,
)

K = TypeVar("K")
V = TypeVar("V")

_KINDS: dict[str, type] = {"node": Node, "network": Network, "service": Service}


def _raise(_object: FailedObject, error: Exception) -> None:
    raise error


class OverlayMap:
    """Computes the overlay map and keeps it in the attribute ``state``.

    The map has the nodes, networks and services, and the addresses of every task that may run. ``state`` is empty
    until ``scan_all`` fills it from the replicated store, and ``follow`` then applies the store's changes to it.
    ``on_error`` is called for each object whose entries cannot be computed.
    """

    def __init__(self, store: Store, on_error: Callable[[FailedObject, Exception], None] = _raise) -> None:
        self._store = store
        self._on_error = on_error
        #: The services whose entries could not be computed, by ID.
        self._stale: dict[str, Service] = {}
        self.state = OverlayState()
        self._network_ids: dict[str, set[str]] = {}  # task -> the networks on which it has an endpoint
        self._confined: frozenset[str] = frozenset()
        self._encrypted = False
        self._has_ipv6_ports = False
        self._replicated: dict[str, tuple[ReplicatedPort, ...]] = {}
        #: By task id: its node and its restricted ports, if it has any.
        self._restricted: dict[str, tuple[str, tuple[RestrictedPort, ...]]] = {}
        self._suspect_ids: set[str] = set()
        #: A cache for one pass: by service ID, the ``reached_by`` keys of the ready tasks on nodes that are
        #: neither suspect nor away.
        self._served: dict[str, set[Hashable]] = {}

    def start_from(self, state: OverlayState) -> None:
        """Replaces all entries with those that an earlier leader has written. Call ``scan_all`` next."""
        self.state = state
        self._network_ids, self._restricted = {}, {}
        for network_id, task_id in state.endpoints:
            self._network_ids.setdefault(task_id, set()).add(network_id)
        for node in state.nodes.values():
            for port in node.restricted or ():
                _, earlier = self._restricted.get(port.task_id, ("", ()))
                self._restricted[port.task_id] = node.node_id, (*earlier, port)

    def scan_all(self) -> Iterator[dict[EntryKey, object]]:
        """Recomputes every entry of the overlay map from the replicated store.

        After each node, network, service or task, it yields a dict that maps the key of each changed entry to the
        entry's previous value, or to None for a new entry. The store may change between two yields, provided that
        ``follow`` is given those changes afterwards.
        """
        view, state = self._store.view, self.state
        self._confined, self._encrypted = confined_stacks(view), is_encrypted(view)
        self._has_ipv6_ports = _has_ipv6_ports(view)
        self._replicated = replicated_ports(view.volumes.values())
        self._served.clear()
        kinds: tuple[tuple[type, Table[Any], Iterable[str]], ...] = (
            (Node, view.nodes, state.nodes),
            (Network, view.networks, state.networks),
            (
                Service,
                view.services,
                sorted({*state.services, *self._stale} - {CLOSED_PATHS_ID, *self._names_ids()}),
            ),
        )
        for kind, table, known in kinds:
            for object_id in _ids(table, known):
                changed: dict[EntryKey, object] = {}
                self._update_entry(kind, object_id, changed)
                yield changed
        changed = {}
        self._update_closed_paths(changed)
        self._update_declared_names(changed)
        yield changed
        # All tasks are recomputed here, so the tasks that were returned above need no extra pass.
        for task_id in _ids(view.tasks, (*self._network_ids, *self._restricted)):
            changed = {}
            self._update_task(task_id, changed)
            yield changed

    def follow(self, events: Iterable[Event], retried: Iterable[FailedObject] = ()) -> dict[EntryKey, object]:
        """Updates the overlay map for ``events``, which must be all changes of the store since the last call.
        The entries of the objects in ``retried`` are computed again too.

        Returns a dict that maps the key of each changed entry to the entry's previous value, or to None for a new
        entry.
        """
        view = self._store.view
        changed: dict[EntryKey, object] = {}
        tasks: dict[str, None] = {}
        others: dict[tuple[type, str], None] = {}
        has_volumes = has_cluster = has_names = False
        service_ids: set[str] = set()
        self._served.clear()
        for event in events:
            has_cluster |= isinstance(event.obj, Cluster)
            has_names |= isinstance(event.obj, DeclaredNames)
            if isinstance(event.obj, Task):
                tasks |= {task.id: None for task in (event.obj, *sharers_of(view, event.obj))}
                service_ids.add(event.obj.service_id)
            elif isinstance(event.obj, Node | Network | Service):
                others[type(event.obj), event.obj.id] = None
            elif isinstance(event.obj, Volume):
                has_volumes = True
            elif isinstance(event.obj, Cluster) and (confined := confined_stacks(view)) != self._confined:
                affected, self._confined = confined ^ self._confined, confined
                others |= {(Service, s.id): None for s in view.services.values() if _is_in(s, affected)}
                tasks |= {task.id: None for task in view.tasks.values() if _is_in(task, affected)}
        for failed in retried:
            if failed.kind == "task":
                tasks[failed.id] = None
                continue
            others[_KINDS[failed.kind], failed.id] = None
            if failed.kind == "service":
                tasks |= {task.id: None for task in view.tasks.by_service(failed.id)}
        for service in filter(None, map(view.services.get, sorted(service_ids))):
            # The tasks tell which port serves the domains, and that port is withheld from IPv6.
            if service.endpoint.domains and service.endpoint.ports:
                others[Service, service.id] = None
        self._add_dependent_entries(others, has_volumes=has_volumes)
        for kind, object_id in others:
            for task in self._update_entry(kind, object_id, changed):
                tasks[task.id] = None
                service_ids.add(task.service_id)
        if has_cluster or any(kind is Service for kind, _ in others):
            self._update_closed_paths(changed)
        if has_names:
            self._update_declared_names(changed)
        for node_id in sorted(self._suspect_ids):
            tasks |= {task.id: None for task in view.tasks.by_node(node_id) if task.service_id in service_ids}
        for task_id in tasks:
            self._update_task(task_id, changed)
        return changed

    def _add_dependent_entries(self, outdated: dict[tuple[type, str], None], *, has_volumes: bool) -> None:
        """Adds to ``outdated``, as (type, ID) keys, the nodes and services whose entries for etcd must be
        recomputed because another object has changed.

        Services' entries depend on whether the swarm publishes ports over IPv6. Nodes' entries depend on the
        volumes' DRBD ports, and on whether the swarm is encrypted. ``has_volumes`` says that a volume has changed.
        """
        view = self._store.view
        if has_volumes:
            outdated |= {(Node, node_id): None for node_id in self._follow_replicated_ports()}
        if is_encrypted(view) != self._encrypted:
            self._encrypted = not self._encrypted
            outdated |= {(Node, node.id): None for node in view.nodes.values()}
        if _has_ipv6_ports(view) != self._has_ipv6_ports:
            self._has_ipv6_ports = not self._has_ipv6_ports
            outdated |= {(Service, service.id): None for service in view.services.values()}

    def _follow_replicated_ports(self) -> list[str]:
        """Recomputes the nodes' DRBD ports from the volumes, and returns the IDs of the nodes whose ports have
        changed.
        """
        before, self._replicated = self._replicated, replicated_ports(self._store.view.volumes.values())
        return [
            node_id
            for node_id in before | self._replicated
            if before.get(node_id) != self._replicated.get(node_id)
        ]

    def _update_entry(self, kind: type, object_id: str, changed: dict[EntryKey, object]) -> list[Task]:
        """Recomputes the entry of a node, network or service in the overlay map, and notes the entry's previous
        value in ``changed`` if it differs. Returns the tasks whose own entries may have to change with it.
        """
        view, state = self._store.view, self.state
        if kind is Service:
            tasks = view.tasks.by_service(object_id)
            if self._update_service(object_id, changed):
                return tasks
            # Whether peers reach a starting task depends on the service's labels and on the state of its update.
            return [task for task in tasks if task.status.state is TaskState.STARTING]
        if kind is Network:
            network = view.networks.get(object_id)
            try:
                new_network = None if network is None else network_entry(network)
            except Exception as exc:  # noqa: BLE001 - the network keeps its entry
                self._on_error(FailedObject("network", object_id), exc)
                return []
            old_network = _put(state.networks, "networks", object_id, new_network, changed)
            return view.tasks.by_network(object_id) if _isolates(new_network) != _isolates(old_network) else []
        node = view.nodes.get(object_id)
        self._put_node(object_id, changed)
        self._suspect_ids.discard(object_id)
        if node is not None and node.status.is_suspect:
            self._suspect_ids.add(object_id)
        # Endpoints also depend on the node's state, which its entry does not have.
        return view.tasks.by_node(object_id)

    def _update_service(self, service_id: str, changed: dict[EntryKey, object]) -> bool:
        """Recomputes a service's entry. Returns whether the entries of its tasks may have to change with it."""
        service, entry = self._store.view.services.get(service_id), None
        was_stale = self._stale.pop(service_id, None) is not None
        if service is not None:
            try:
                tasks = self._store.view.tasks.by_service(service_id)
                entry = service_entry(service, self._confined, has_ipv6=self._has_ipv6_ports, tasks=tasks)
            except Exception as exc:  # noqa: BLE001 - the service keeps its entry
                self._on_error(FailedObject("service", service_id), exc)
                self._stale[service_id] = service
                # The allow lists of its ports in mode ``host`` are in the entries of its tasks' nodes.
                return True
        before = _put(self.state.services, "services", service_id, entry, changed)
        # The labels and domains of a service decide whether its ports in mode ``host`` are closed over IPv6.
        versions = versions_of(service).running if service is not None else ()
        has_host_ports = any(p.publish_mode == "host" for version in versions for p in version.endpoint.ports)
        return was_stale or has_host_ports or _inherited(entry) != _inherited(before)

    def _update_closed_paths(self, changed: dict[EntryKey, object]) -> None:
        """Recomputes the entry for closed paths. A path that a service has taken stays in it until that service's
        own entry has the path.
        """
        view, services = self._store.view, self.state.services
        kept: list[Domain] = []
        if (before := services.get(CLOSED_PATHS_ID)) is not None:
            closed = set(before.domains or ())
            for service in view.services.values():
                entry = services.get(service.id)
                served = (entry.domains or ()) if entry is not None else ()
                kept += [
                    domain for domain in service.endpoint.domains if domain in closed and domain not in served
                ]
        _put(services, "services", CLOSED_PATHS_ID, closed_paths_entry(view, kept), changed)

    def _update_declared_names(self, changed: dict[EntryKey, object]) -> None:
        """Recomputes the entries with the names that stacks declare."""
        entries = declared_names_entries(self._store.view)
        for entry_id in sorted({*entries, *self._names_ids()}):
            _put(self.state.services, "services", entry_id, entries.get(entry_id), changed)

    def _names_ids(self) -> list[str]:
        """Returns the IDs of the map's entries with declared names."""
        return [entry_id for entry_id in self.state.services if entry_id.startswith(DECLARED_NAMES_PREFIX)]

    def _put_node(self, node_id: str, changed: dict[EntryKey, object]) -> None:
        node, entry = self._store.view.nodes.get(node_id), None
        if node is not None and node.underlay_addr:
            own = sorted(task_id for task_id, (on, _) in self._restricted.items() if on == node_id)
            try:
                entry = node_entry(
                    node,
                    encrypted=self._encrypted,
                    replicates=self._replicated.get(node_id, ()),
                    restricted=tuple(port for task_id in own for port in self._restricted[task_id][1]),
                )
            except Exception as exc:  # noqa: BLE001 - the node keeps its entry
                self._on_error(FailedObject("node", node_id), exc)
                return
        _put(self.state.nodes, "nodes", node_id, entry, changed)

    def _update_restricted_ports(self, task_id: str, task: Task | None, changed: dict[EntryKey, object]) -> None:
        """Recomputes which of a task's host ports only certain client networks may reach. If the result differs
        from the previous one, it updates the entry for etcd of the task's node, which lists those ports, and notes
        the entry's previous value in ``changed``.
        """
        node_id, known = self._restricted.get(task_id, ("", ()))
        ports: tuple[RestrictedPort, ...] = ()
        if task is not None and task.node_id and task.ports:
            node_id = task.node_id
            ports = restricted_ports(task, self._store.view.services.get(task.service_id), known)
        if ports:
            self._restricted[task_id] = node_id, ports
        elif known:
            del self._restricted[task_id]
        if ports != known:
            self._put_node(node_id, changed)

    def _update_task(self, task_id: str, changed: dict[EntryKey, object]) -> None:
        """Recomputes a task's data for etcd: its addresses on overlay networks, and its host ports that only
        certain client networks may reach. The previous value of each entry that changes is noted in ``changed``.
        """
        state, task = self.state, self._store.view.tasks.get(task_id)
        found: dict[tuple[str, str], EndpointEntry] = {}
        if task is None or task.status.state.ended:
            self._update_restricted_ports(task_id, None, changed)
        else:
            try:
                self._update_restricted_ports(task_id, task, changed)
                found = self._endpoints_of(task)
            except Exception as exc:  # noqa: BLE001 - the task keeps its entries
                self._on_error(owner_of(task), exc)
                return
        network_ids = {network_id for network_id, _ in found}
        for network_id in self._network_ids.get(task_id, set()) | network_ids:
            key = (network_id, task_id)
            _put(state.endpoints, "endpoints", key, found.get(key), changed)
        if network_ids:
            self._network_ids[task_id] = network_ids
        else:
            self._network_ids.pop(task_id, None)

    def _endpoints_of(self, task: Task) -> dict[tuple[str, str], EndpointEntry]:
        view, state = self._store.view, self.state
        node = view.nodes.get(task.node_id)
        if node is None or node.id not in state.nodes or is_outranked(view, task):
            return {}
        is_spared = node.status.is_suspect and reached_by(task) in self._served_elsewhere(task.service_id)
        service = state.services.get(task.service_id)
        if task.service_id in self._stale and _lacks_protection(service, self._stale[task.service_id]):
            known = (state.endpoints.get((attached.network_id, task.id)) for attached in task.networks)
            is_spared |= not any(endpoint is not None and endpoint.ready for endpoint in known)
        stored = view.services.get(task.service_id)
        is_open = stored is not None and not is_spared and is_open_to_peers(task, stored, node)
        return endpoints_of(task, node, state.networks, service, self._confined, is_spared, is_open)

    def _served_elsewhere(self, service_id: str) -> set[Hashable]:
        """Returns the ways in which clients can reach the service's tasks that may get traffic, counting only
        tasks on nodes that are neither suspect nor away.

        Each element is a result of ``reached_by``, which combines a task's networks and ports. The set is cached
        until the next call of ``scan_all`` or ``follow``.
        """
        view = self._store.view
        if service_id not in self._served:
            keys: set[Hashable] = set()
            tasks = view.tasks.by_service(service_id) if service_id else []
            for task in filter(is_ready, tasks):
                node = view.nodes.get(task.node_id)
                if node is not None and not (node.status.is_away or node.status.is_suspect):
                    keys.add(reached_by(task))
            self._served[service_id] = keys
        return self._served[service_id]


def withdraws(changed: Mapping[EntryKey, object], present: OverlayState) -> bool:
    """Returns whether any of the changes takes a task out of load balancing: an endpoint that was ready is now
    gone or not ready. ``changed`` holds the previous values of the changed entries, and ``present`` all current
    entries.
    """
    for before in changed.values():
        if isinstance(before, EndpointEntry) and before.ready:
            endpoint = present.endpoints.get((before.network_id, before.endpoint_id))
            if endpoint is None or not endpoint.ready:
                return True
    return False


def _lacks_protection(entry: ServiceEntry | None, service: Service) -> bool:
    """Returns whether a service has an allow list or a password that its earlier entry lacks."""
    if entry is None:
        return False
    allow, options = service.endpoint.ports_allow, service.endpoint.domain_options
    if allow and allow != entry.ports_allow:
        return True
    return options.is_protected and options != entry.domain_options


def _has_ipv6_ports(view: View) -> bool:
    return view.cluster is not None and view.cluster.spec.pyswarm.ipv6_ports


def _is_in(obj: Service | Task, stacks: frozenset[str]) -> bool:
    return (obj.spec.labels if isinstance(obj, Service) else obj.service_labels).get(STACK_LABEL) in stacks


def _inherited(service: ServiceEntry | None) -> Hashable:
    """Returns the parts of a service's entry for etcd on which its tasks' entries depend, so that a change of
    those parts can be detected. Returns None for no service.
    """
    return None if service is None else (bool(service.ports), service.isolated_stack or "", service.ports_allow)


def _isolates(network: NetworkEntry | None) -> bool | None:
    """Returns whether a network is isolated, or None for no network. Its tasks' entries depend on nothing else."""
    return None if network is None else bool(network.isolation)


def _ids(table: Table[Any], known: Iterable[str]) -> Iterable[str]:
    """Returns the IDs of the table's objects followed by the ``known`` IDs, without duplicates."""
    return dict.fromkeys((*(obj.id for obj in table.values()), *known))


def _put(entries: dict[K, V], kind: str, key: K, entry: V | None, changed: dict[EntryKey, object]) -> V | None:
    """Sets ``entries[key]`` to ``entry``, or deletes it if ``entry`` is None, and returns the previous value.

    If the value changes, the previous value is noted in ``changed`` under (``kind``, ``key``), unless ``changed``
    has that key already.
    """
    before = entries.get(key)
    if before != entry:
        changed.setdefault((kind, key), before)
        if entry is None:
            del entries[key]
        else:
            entries[key] = entry
    return before
