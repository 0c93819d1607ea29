"""What the overlay's map has to be, worked out from the whole store at once."""

from pyswarm.common.types import Task
from pyswarm.manager.access.users.confined_stacks import confined_stacks
from pyswarm.manager.cluster.overlaymap.closed_paths import closed_paths_entry
from pyswarm.manager.cluster.overlaymap.entries import (
    endpoints_of,
    is_ready,
    network_entry,
    node_entry,
    reached_by,
    replicated_ports,
    service_entry,
)
from pyswarm.manager.consensus.state import View
from pyswarm.overlay.etcd.model import EndpointEntry, EntryKey, OverlayState


def overlay_state(view: View) -> OverlayState:
    """Returns the overlay map that the store's content calls for: all nodes, networks and services, and the
    endpoint of every task that may run.
    """
    confined = confined_stacks(view)
    ports = replicated_ports(view.volumes.values())
    nodes = {n.id: node_entry(n, replicates=ports.get(n.id, ())) for n in view.nodes.values() if n.underlay_addr}
    networks = {n.id: network_entry(n) for n in view.networks.values()}
    has_ipv6 = view.cluster is not None and view.cluster.spec.pyswarm.ipv6_ports
    services = {
        service.id: service_entry(service, confined, has_ipv6=has_ipv6, tasks=view.tasks.by_service(service.id))
        for service in view.services.values()
    }
    if closed := closed_paths_entry(view):
        services[closed.service_id] = closed
    endpoints: dict[tuple[str, str], EndpointEntry] = {}
    for node in view.nodes.values():
        if node.id in nodes:
            for task in view.tasks.by_node(node.id):
                is_spared = node.status.is_suspect and _has_ready_twin(view, task)
                service = services.get(task.service_id)
                endpoints |= endpoints_of(task, node, networks, service, confined, is_spared)
    return OverlayState(nodes=nodes, networks=networks, endpoints=endpoints, services=services)


def _has_ready_twin(view: View, task: Task) -> bool:
    heard = {node.id for node in view.nodes.values() if not (node.status.is_away or node.status.is_suspect)}
    replicas = view.tasks.by_service(task.service_id) if task.service_id else ()
    return any(
        each.node_id in heard and is_ready(each) and reached_by(each) == reached_by(task) for each in replicas
    )


def differences(before: OverlayState, after: OverlayState) -> dict[EntryKey, object]:
    """Returns the earlier value of each entry that differs between two states, by kind and key. The value is None
    for a new entry.
    """
    found: dict[EntryKey, object] = {}
    for kind in ("nodes", "networks", "services", "endpoints"):
        old, new = getattr(before, kind), getattr(after, kind)
        found |= {(kind, key): old.get(key) for key in old.keys() | new.keys() if old.get(key) != new.get(key)}
    return found
