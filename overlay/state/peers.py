"""Finds the starting tasks that a task reaches through names and virtual IPs. Pure.

While a service has no ready task, the tasks of its own stack reach those of its tasks that the leader has marked
as open to peers. The services outside of any stack count as one stack. Published ports and domains never lead to
such a task.
"""

from collections.abc import Mapping

from pyswarm.overlay.etcd.model import EndpointEntry, OverlayState

#: The addresses of starting tasks, by service ID and network ID.
PeerAddrs = Mapping[tuple[str, str], tuple[str, ...]]


def starting_peers(state: OverlayState) -> dict[str, PeerAddrs]:
    """Returns the starting tasks that each stack's own tasks reach. Stacks without such tasks are left out."""
    starting = [endpoint for endpoint in state.endpoints.values() if endpoint.open_to_peers]
    if not starting:
        return {}
    served = {endpoint.service_id for endpoint in state.endpoints.values() if endpoint.ready}
    found: dict[str, dict[tuple[str, str], tuple[str, ...]]] = {}
    for endpoint in sorted(starting, key=lambda endpoint: endpoint.addr):
        if endpoint.service_id not in served and (stack := stack_of(state, endpoint)) is not None:
            of_stack, place = found.setdefault(stack, {}), (endpoint.service_id, endpoint.network_id)
            of_stack[place] = (*of_stack.get(place, ()), endpoint.addr)
    return dict(found)


def stack_of(state: OverlayState, endpoint: EndpointEntry | None) -> str | None:
    """Returns the stack of a task, which is empty outside of any stack. Returns None for a standalone container,
    and if the task or its service is not known.
    """
    service = state.services.get(endpoint.service_id) if endpoint is not None else None
    return None if service is None else service.stack or ""
