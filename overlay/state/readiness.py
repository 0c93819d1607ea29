"""Predicates on the desired state that tell the loop which reconciles networks and published ports what to wait
for and what it can skip. Pure.

While tasks start, most new states differ only in which tasks are ready, and need no change in the kernel.
"""

from msgspec.structs import replace

from pyswarm.overlay.etcd.model import OverlayState, needs_tunnel


def same_paths(state: OverlayState, before: OverlayState) -> bool:
    """Returns whether two desired states are known to need the same FDB and neighbour entries and published ports.
    That is so if their nodes, networks, services and tasks differ at most in how far tasks have started, and the
    services of these tasks have neither ingress ports nor domains.

    A task has its entries before it is ready, but published ports and the HTTPS proxy lead to ready tasks only.
    """
    if (state.nodes, state.networks, state.services) != (before.nodes, before.networks, before.services):
        return False
    if state.endpoints.keys() != before.endpoints.keys():
        return False
    published = {service.service_id for service in state.services.values() if service.uses_mesh}
    for key, endpoint in state.endpoints.items():
        known = before.endpoints[key]
        # States share the entries that did not change.
        if endpoint is known:
            continue
        # A task gets its container's ID as a name when it starts, which concerns only DNS.
        as_before = replace(
            endpoint,
            ready=known.ready,
            started=known.started,
            hostnames=known.hostnames,
            open_to_peers=known.open_to_peers,
        )
        if endpoint.service_id in published or as_before != known:
            return False
    return True


def same_mesh(state: OverlayState, before: OverlayState) -> bool:
    """Returns whether two desired states are known to need the same routing mesh. That is so if they differ at
    most in their tasks, and no task needs the mesh for a published port, a domain or encryption.
    """
    if publishes(state) or needs_tunnel(state):
        return False
    if (state.nodes, state.networks, state.services) != (before.nodes, before.networks, before.services):
        return False
    # The HTTPS proxy's rules stay until the tasks of a removed service have ended.
    return not any(endpoint.http_port for endpoint in (*state.endpoints.values(), *before.endpoints.values()))


def lists_task(state: OverlayState | None, task_id: str) -> bool:
    """Returns whether the desired state from etcd lists the task on some network. If the task's service has
    domains, that entry must have the task's HTTP port too.
    """
    if state is None:
        return False
    for endpoint in state.endpoints.values():
        if endpoint.endpoint_id != task_id:
            continue
        service = state.services.get(endpoint.service_id)
        if endpoint.http_port or service is None or not service.domains:
            return True
    return False


def lists_restricted_ports(state: OverlayState | None, task_id: str) -> bool:
    """Returns whether the state lists a port of the task, in mode ``host``, that only some clients may reach."""
    if state is None:
        return False
    return any(port.task_id == task_id for node in state.nodes.values() for port in node.restricted or ())


def publishes(state: OverlayState | None) -> bool:
    """Returns whether any service publishes a port in mode ``ingress``, or has a domain that the HTTPS proxy
    serves.
    """
    return state is not None and any(service.uses_mesh for service in state.services.values())
