"""Gives a service its ports and virtual IPs, in the transaction that stores its spec. Pure."""

from msgspec.structs import replace

from pyswarm.common.types import Endpoint, Service
from pyswarm.manager.allocator.ports import allocate_ports
from pyswarm.manager.allocator.vips import virtual_ips
from pyswarm.manager.state.view import View


def allocate_endpoint(view: View, service: Service, visible: View | None = None) -> Service:
    """The service with the endpoint that its spec calls for. It keeps what it already has, where that is allowed.
    ``view`` may hold an older state of the service. Raises PyswarmError when a port or an address cannot be
    allocated; it names only services in ``visible``, if that is given."""
    ports, mesh_network_id = allocate_ports(view, service, visible or view)
    vips = virtual_ips(view, service, mesh_network_id)
    return replace(service, endpoint=Endpoint(ports=ports, virtual_ips=vips, mesh_network_id=mesh_network_id))
