"""Recognizes a state of the cluster that only says which tasks are ready, as most do while tasks start. Pure."""

from msgspec.structs import replace

from pyswarm.overlay.etcd.model import OverlayState


def same_paths(state: OverlayState, before: OverlayState) -> bool:
    """Whether forwarding entries and published ports are the same in both states.

    A task has its entries before it is ready. Published ports and the proxy lead to ready tasks only.
    """
    if (state.nodes, state.networks, state.services) != (before.nodes, before.networks, before.services):
        return False
    if state.endpoints.keys() != before.endpoints.keys():
        return False
    published = {service.service_id for service in state.services.values() if service.uses_mesh}
    for key, endpoint in state.endpoints.items():
        known = before.endpoints[key]
        # States share the entries that did not change.
        if endpoint is not known and (
            endpoint.service_id in published or replace(endpoint, ready=known.ready) != known
        ):
            return False
    return True


def lists_task(state: OverlayState | None, task_id: str) -> bool:
    """Whether the state has the task, with its HTTP port if its service has domains."""
    if state is None:
        return False
    return any(
        endpoint.http_port or (service := state.services.get(endpoint.service_id)) is None or not service.domains
        for endpoint in state.endpoints.values()
        if endpoint.endpoint_id == task_id
    )


def lists_restricted_ports(state: OverlayState | None, task_id: str) -> bool:
    """Whether the state has the restricted ports of the task."""
    nodes = state.nodes.values() if state is not None else ()
    return any(port.task_id == task_id for node in nodes for port in node.restricted or ())


def publishes(state: OverlayState | None) -> bool:
    """Whether any service publishes a port or has a domain."""
    return state is not None and any(service.uses_mesh for service in state.services.values())
