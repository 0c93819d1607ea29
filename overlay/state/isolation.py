"""Says who reaches whom on an isolated network. The filter and the resolver both follow these rules. Pure.

- A container reaches the containers of its own project, which is its service's stack.
- A service outside of any stack is a project by itself, and so is a standalone container.
- A shared service reaches everybody, and everybody reaches it. It is shared only if the network lists both its
  name and its stack. The letter case of a service's name does not count, as the entry may be older than the
  service. That of a standalone container's name does, as in the engine.
"""

from typing import NamedTuple

from pyswarm.common.types.network import NetworkIsolation, Party
from pyswarm.overlay.etcd.model import EndpointEntry, OverlayState, ServiceEntry, endpoint_name


class Standing(NamedTuple):
    """The project of a service or container, and whether one isolated network shares it."""

    project: str
    is_shared: bool

    def reaches(self, other: "Standing") -> bool:
        """Returns whether the two may exchange packets on the network."""
        return self.is_shared or other.is_shared or self.project == other.project


def party_of(state: OverlayState, holder: ServiceEntry | EndpointEntry) -> Party:
    """Returns the name and stack of a service, of a task's service, or of a standalone container."""
    if isinstance(holder, ServiceEntry):
        return Party(name=holder.name, stack=holder.stack or "")
    if (service := state.services.get(holder.service_id)) is not None:
        return party_of(state, service)
    return Party(name=holder.service_name or endpoint_name(holder), stack=holder.stack or "")


def project_of(state: OverlayState, holder: ServiceEntry | EndpointEntry) -> str:
    """Returns a text that is equal for all services and containers of one project, and for no others."""
    if stack := party_of(state, holder).stack:
        return f"stack {stack}"
    if isinstance(holder, EndpointEntry) and not holder.service_id:
        return f"container {holder.endpoint_id}"
    return f"service {holder.service_id}"


def standing_of(
    state: OverlayState, holder: ServiceEntry | EndpointEntry, isolation: NetworkIsolation
) -> Standing:
    """Returns the standing of a service or container on a network with these settings."""
    own = party_of(state, holder)
    spelling = str.casefold if holder.service_id else str
    is_shared = any(
        party.stack == own.stack and spelling(party.name) == spelling(own.name) for party in isolation.shared
    )
    return Standing(project_of(state, holder), is_shared)
