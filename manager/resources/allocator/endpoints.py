"""Gives a service its ports, domains and addresses, in the transaction that stores its spec. Pure."""

from msgspec.structs import replace

from pyswarm.common.services.published_ports import allowed_by
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Endpoint, Service
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.allocator.domains import allocate_domains
from pyswarm.manager.resources.allocator.fixed_addresses import allocate_fixed_addresses
from pyswarm.manager.resources.allocator.ingress import mesh_network
from pyswarm.manager.resources.allocator.ports import allocate_ports
from pyswarm.manager.resources.allocator.vips import virtual_ips


def allocate_endpoint(view: View, service: Service, visible: View | None = None) -> Service:
    """Returns the service with the ports, addresses and domains that its versions call for. The service keeps
    those that it has already, where that is allowed. ``view`` is the store, which may hold an older state of
    the service.

    Raises PyswarmError if a port, a domain or an address cannot be allocated. If ``visible`` is given, the part of
    the store that the calling user may see, the error names only services in it.
    """
    visible = visible or view
    spec = versions_of(service).newest.spec
    ports = allocate_ports(view, service, visible)
    mesh_network_id = mesh_network(view, spec)
    fixed = allocate_fixed_addresses(view, service, visible)
    vips = virtual_ips(view, service, mesh_network_id)
    allow = allowed_by(spec)
    endpoint = Endpoint(
        ports=ports, virtual_ips=vips, mesh_network_id=mesh_network_id, ports_allow=allow, fixed_addresses=fixed
    )
    return allocate_domains(view, replace(service, endpoint=endpoint), visible)
