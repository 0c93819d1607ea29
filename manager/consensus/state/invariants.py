"""The invariants of the store. Pure.

``clash_of`` and ``removal_clash_of`` check each change against some of the invariants when it is applied.
``problems_of`` checks the whole state, against further invariants too, for tests.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from ipaddress import IPv4Network, ip_address, ip_interface

from pyswarm.common.docker.secret_versions import file_of, version_id
from pyswarm.common.docker.secrets_configs import key_of
from pyswarm.common.types import Config, Network, Node, Secret, Service, Task, TaskState, Volume
from pyswarm.common.types.network import network_of
from pyswarm.manager.consensus.state.addresses import dynamic_addresses, rival_for
from pyswarm.manager.consensus.state.domains import certificate_problems, domain_clash
from pyswarm.manager.consensus.state.entry import Stored, TransactionOutcome, kind_of
from pyswarm.manager.consensus.state.mesh import mesh_index_clash, mesh_problems, port_clash
from pyswarm.manager.consensus.state.naming import has_unique_name, name_of, taken_message
from pyswarm.manager.consensus.state.references import (
    certificate_users,
    file_object,
    file_versions,
    missing_files,
    protected_by,
    users_of,
    users_of_version,
)
from pyswarm.manager.consensus.state.tables import AddressKey, held_addresses, owned_addresses
from pyswarm.manager.consensus.state.view import LiveView, View

#: The format from which on a secret with the passwords of a service's domains cannot be removed.
_KEEPS_PASSWORDS_FORMAT = 6


def clash_of(view: LiveView, obj: Stored) -> TransactionOutcome | None:
    """Returns the transaction outcome that refuses ``obj`` if storing it would break one of the invariants that
    the store enforces for each change, or None if it can be stored.

    A name that is taken is the caller's fault, and gives the status ``error``. All other refusals have the status
    ``conflict``, after which the transaction is built again. For example, two concurrent transactions may have
    chosen the same address, subnet, VNI, port or domain.
    """
    if has_unique_name(obj) and any(
        holder.id != obj.id for holder in view.tables[kind_of(obj)].named(name_of(obj))
    ):
        return TransactionOutcome("error", code="already_exists", message=taken_message(obj))
    if isinstance(obj, Task):
        return _task_clash(view, obj)
    if isinstance(obj, Service):
        return _service_clash(view, obj)
    if isinstance(obj, Network):
        current = view.networks.get(obj.id)
        if current is None or (current.subnet, current.vni) != (obj.subnet, obj.vni):
            return _network_clash(view, obj)
    elif isinstance(obj, Node):
        return mesh_index_clash(view, obj)
    elif isinstance(obj, Volume) and obj.node_id not in view.nodes and obj.removed_node is None:
        return TransactionOutcome("conflict", message=f"node {obj.node_id} of volume {obj.spec.name} is gone")
    elif isinstance(obj, (Secret, Config)):
        return _version_clash(view, obj)
    return None


def _version_clash(view: LiveView, file: Secret | Config) -> TransactionOutcome | None:
    """Returns a transaction outcome with the status ``conflict`` if this version of a secret or config cannot be
    stored, or None if it can.

    A second or later version needs the object of the first version to exist. That object stays, with ``number``
    set to 0, when its content is deleted, which is refused while a service uses the first version.
    """
    if file.number > 1 and file_object(view, key_of(file)[0], file_of(file.id)) is None:
        return TransactionOutcome("conflict", message=f"{kind_of(file)} {file_of(file.id)} is gone")
    if not file.number:
        return _in_use(file, users_of_version(view, file))
    return None


def _in_use(file: Secret | Config, users: Iterable[Service]) -> TransactionOutcome | None:
    """Returns a transaction outcome with the status ``conflict``, which says that the secret or config ``file`` is
    in use by the first service in ``users``. Returns None if ``users`` is empty.
    """
    service = next(iter(users), None)
    if service is None:
        return None
    return TransactionOutcome("conflict", message=f"{kind_of(file)} {file.id} is in use by service {service.id}")


def _task_clash(view: LiveView, task: Task) -> TransactionOutcome | None:
    before = view.tasks.get(task.id)
    if before is not None and held_addresses(before) == held_addresses(task):
        return None  # A service may have taken one of the addresses as its fixed address since.
    return _address_clash(view, task.id, dynamic_addresses(task))


def _service_clash(view: LiveView, service: Service) -> TransactionOutcome | None:
    if missing := missing_files(view, service.spec):
        return TransactionOutcome("conflict", message=f"{missing[0].kind} {missing[0].id} is gone")
    before = view.services.get(service.id)
    if before is not None and before.endpoint == service.endpoint:
        return None
    for key in service.endpoint.fixed_addresses.items():
        if (rival := rival_for(view, service.id, key)) is not None:
            return TransactionOutcome(
                "conflict", message=f"address {key[1]} is held by {kind_of(rival)} {rival.id}"
            )
    virtual = [(vip.network_id, vip.addr) for vip in service.endpoint.virtual_ips]
    taken = _address_clash(view, service.id, virtual) or port_clash(view, service)
    return taken or domain_clash(view, service)


def removal_clash_of(view: LiveView, obj: Stored, log_format: int) -> TransactionOutcome | None:
    """Returns a transaction outcome with the status ``conflict`` if ``obj`` cannot be removed from the store, or
    None if it can.

    A secret or config cannot be removed while it has later versions, while a service's spec uses it, or while a
    service's domains take their certificate from it. A later version cannot be removed while a service's spec uses
    that version. A node cannot be removed until its volumes are removed, or marked as volumes of a removed node.

    A secret with the passwords of a service's domains cannot be removed either, unless the log was written before
    that rule existed, because an old journal must be replayed with the outcomes that it had. ``log_format`` is the
    highest format in the log so far.
    """
    if isinstance(obj, (Secret, Config)):
        if obj.number > 1:
            return _in_use(obj, users_of_version(view, obj))
        if any(version.number > 1 for version in file_versions(view, key_of(obj)[0], obj.id)):
            return TransactionOutcome("conflict", message=f"{kind_of(obj)} {obj.id} has a newer version")
        users = [*users_of(view, obj), *certificate_users(view, obj)]
        if log_format >= _KEEPS_PASSWORDS_FORMAT:
            users += protected_by(view, obj)
        return _in_use(obj, users)
    if isinstance(obj, Node):
        for volume in view.volumes.values():
            if volume.node_id == obj.id and volume.removed_node is None:
                return TransactionOutcome("conflict", message=f"node {obj.id} has volume {volume.spec.name}")
    return None


def _address_clash(view: LiveView, object_id: str, wanted: Iterable[AddressKey]) -> TransactionOutcome | None:
    """Returns a transaction outcome with the status ``conflict`` if a task or service other than ``object_id``
    holds one of the ``wanted`` addresses, or else None.
    """
    for network_id, addr in wanted:
        for holder in (view.tasks.by_address(network_id, addr), view.services.by_address(network_id, addr)):
            if holder is not None and holder.id != object_id:
                kind = "task" if isinstance(holder, Task) else "service"
                return TransactionOutcome("conflict", message=f"address {addr} is held by {kind} {holder.id}")
    return None


def _network_clash(view: View, network: Network) -> TransactionOutcome | None:
    """Returns a transaction outcome with the status ``conflict`` if another network has the same VXLAN ID (VNI) or
    an overlapping subnet, or else None.
    """
    subnet = _subnet(network)
    for other in view.networks.values():
        if other.id == network.id:
            continue
        if network.vni and other.vni == network.vni:
            return TransactionOutcome(
                "conflict", message=f"VNI {network.vni} is taken by network {other.spec.name}"
            )
        other_subnet = _subnet(other)
        if subnet is not None and other_subnet is not None and subnet.overlaps(other_subnet):
            return TransactionOutcome(
                "conflict", message=f"subnet {subnet} overlaps that of network {other.spec.name}"
            )
    return None


def _subnet(network: Network) -> IPv4Network | None:
    return network_of(network.subnet) if network.subnet else None


def problems_of(view: LiveView) -> Iterator[str]:
    """Yields a sentence for each violation of the store's invariants."""
    for table in view.tables.values():
        yield from table.problems()
        for obj in table.values():
            if not 0 < obj.version.index <= view.index:
                yield f"{table.kind} {obj.id} has version {obj.version.index} at index {view.index}"
            if has_unique_name(obj) and len(table.named(name_of(obj))) > 1:
                yield f"{table.kind} name {name_of(obj)} is not unique"
    if len(view.clusters) > 1:
        yield f"there are {len(view.clusters)} cluster objects"
    for network in view.networks.values():
        clash = _network_clash(view, network)
        if clash is not None:
            yield f"network {network.spec.name}: {clash.message}"
    for service in view.services.values():
        for use in missing_files(view, service.spec):
            yield f"service {service.spec.name} names {use.kind} {use.id}, which is not there"
        if (clash := domain_clash(view, service)) is not None:
            yield f"service {service.spec.name}: {clash.message}"
    yield from _version_problems(view)
    yield from certificate_problems(view)
    yield from mesh_problems(view)
    yield from _address_problems(view)
    yield from _mode_problems(view)
    yield from _volume_problems(view)


def _version_problems(view: LiveView) -> Iterator[str]:
    files: list[Secret | Config] = [*view.secrets.values(), *view.configs.values()]
    for file in files:
        kind = key_of(file)[0]
        if file.id != version_id(file_of(file.id), max(file.number, 1)):
            yield f"{kind} {file.id} is called version {file.number}"
        if file_object(view, kind, file_of(file.id)) is None:
            yield f"{kind} {file.id} is a version of one that is not there"
        if not file_versions(view, kind, file_of(file.id)):
            yield f"{kind} {file.id} has no content"


def _mode_problems(view: LiveView) -> Iterator[str]:
    """Yields a sentence for each violation of two invariants of job services and global services.

    - No task belongs to a later run of its job service than the service's current run.
    - No node has more than two tasks of one global service that are meant to run and have not ended. Two are
      allowed, because one may be replacing the other.
    """
    on_node: Counter[tuple[str, str]] = Counter()
    for task in view.tasks.values():
        if not task.slot and task.node_id and task.is_wanted and not task.status.state.ended:
            on_node[task.service_id, task.node_id] += 1
        service = view.services.get(task.service_id)
        if task.job_iteration is None or service is None:
            continue
        run = service.job_run or 0
        if task.job_iteration > run:
            yield f"task {task.id} belongs to run {task.job_iteration} of job {service.spec.name}, which has {run}"
    for (service_id, node_id), count in on_node.items():
        if service_id and count > 2:
            yield f"service {service_id} has {count} tasks on node {node_id}"


def _address_problems(view: LiveView) -> Iterator[str]:
    holders: dict[tuple[str, str], str] = {}
    of_services = set()
    for task in view.tasks.values():
        state = task.status.state
        if not task.node_id and TaskState.ASSIGNED.rank <= state.rank <= TaskState.RUNNING.rank:
            yield f"task {task.id} is {state.value} on no node"
        for key in dynamic_addresses(task):
            if key in holders:
                yield f"address {key[1]} is held by {holders[key]} and task {task.id}"
            holders[key] = f"task {task.id}"
        for key in held_addresses(task):
            yield from _holder_problems(view, *key, f"task {task.id}")
    for service in view.services.values():
        for key in owned_addresses(service):
            is_fixed = key[0] in service.endpoint.fixed_addresses
            if key in holders and (not is_fixed or key in of_services):
                yield f"address {key[1]} is held by {holders[key]} and service {service.id}"
            holders[key] = f"service {service.id}"
            of_services.add(key)
            yield from _holder_problems(view, *key, f"service {service.id}")


def _volume_problems(view: View) -> Iterator[str]:
    held: dict[tuple[str, int, str], str] = {}
    found: set[tuple[str, str]] = set()
    for volume in view.volumes.values():
        name = volume.spec.name
        if volume.node_id not in view.nodes and volume.removed_node is None:
            yield f"volume {name} is on node {volume.node_id}, which is not there"
        if volume.removed_node is not None and volume.node_id in view.nodes:
            yield f"volume {name} is kept for the removed node {volume.node_id} without a reason"
        if (volume.node_id, name) in found:
            yield f"node {volume.node_id} has volume {name} twice"
        found.add((volume.node_id, name))
        for claim in volume.claims:
            slot_key = (claim.service_id, claim.slot, name)
            if claim.service_id and claim.slot and slot_key in held:
                yield f"slot {claim.slot} of service {claim.service_id} has volume {name} on two nodes"
            held[slot_key] = volume.node_id


def _holder_problems(view: LiveView, network_id: str, addr: str, holder: str) -> Iterator[str]:
    """Yields a sentence if the address ``addr`` is outside the network's subnet or is the network's gateway.
    ``holder`` names the task or service that has the address, for that sentence.
    """
    network = view.networks.get(network_id)
    if network is None:
        return
    host = ip_interface(addr).ip
    if network.subnet and host not in network_of(network.subnet):
        yield f"address {addr} of {holder} is outside network {network.spec.name}"
    if network.gateway and host == ip_address(network.gateway):
        yield f"address {addr} of {holder} is the gateway of network {network.spec.name}"
