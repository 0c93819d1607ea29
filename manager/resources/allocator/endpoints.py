"""Gives a service its ports, domains and addresses, in the transaction that stores its spec. Pure."""

from msgspec.structs import replace

from pyswarm.common.compatibility import features
from pyswarm.common.compatibility.node_formats import require_format
from pyswarm.common.docker.labels import PORTS_ALLOW_LABEL
from pyswarm.common.docker.object_names import MAX_SERVICE_NAME_CHARS
from pyswarm.common.docker.port_pairs import has_address_pair
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.services.port_families import FAMILY_LABELS, is_read_by_0_6
from pyswarm.common.services.published_ports import allowed_by
from pyswarm.common.types import Endpoint, Service
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.allocator.domains import allocate_domains
from pyswarm.manager.resources.allocator.fixed_addresses import allocate_fixed_addresses
from pyswarm.manager.resources.allocator.ingress import mesh_network
from pyswarm.manager.resources.allocator.ports import allocate_ports
from pyswarm.manager.resources.allocator.vips import virtual_ips


def allocate_endpoint(view: View, service: Service, visible: View | None = None) -> Service:
    """Returns the service with the ports, addresses and domains that its spec calls for. The service keeps those
    that it has already, where that is allowed. ``view`` is the store, which may hold an older state of the
    service.

    Raises PyswarmError if a port, a domain or an address cannot be allocated. If ``visible`` is given, the part of
    the store that the calling user may see, the error names only services in it.
    """
    visible = visible or view
    ports = allocate_ports(view, service, visible)
    mesh_network_id = mesh_network(view, service.spec)
    fixed = allocate_fixed_addresses(view, service, visible)
    vips = virtual_ips(view, service, mesh_network_id)
    allow, stored = allowed_by(service.spec), view.services.get(service.id)
    if allow and (stored is None or not stored.endpoint.ports_allow):
        require_format(view.nodes.values(), features.RESTRICTED_PORTS, f"the label {PORTS_ALLOW_LABEL}")
    if has_address_pair(service.spec) and (stored is None or not has_address_pair(stored.spec)):
        require_format(view.nodes.values(), features.PORT_PAIRS, "a port on an IPv4 and an IPv6 address")
    if stored is None and len(service.spec.name) > MAX_SERVICE_NAME_CHARS:
        what = f"a service name of more than {MAX_SERVICE_NAME_CHARS} characters"
        require_format(view.nodes.values(), features.LONG_SERVICE_NAMES, what)
    for label in FAMILY_LABELS:
        text = service.spec.labels.get(label, "")
        if not is_read_by_0_6(text) and (stored is None or stored.spec.labels.get(label) != text):
            what = f"a value of the label {label} in another form than 25/tcp,53/udp"
            require_format(view.nodes.values(), features.PORT_SPELLINGS, what)
    endpoint = Endpoint(
        ports=ports, virtual_ips=vips, mesh_network_id=mesh_network_id, ports_allow=allow, fixed_addresses=fixed
    )
    return allocate_domains(view, replace(service, endpoint=endpoint), visible)


def refuse_host_that_opens_ports(view: View, reads: int) -> None:
    """Raises FailedPrecondition if a service restricts who may reach its published ports, and the pyswarm release
    of a joining host is too old to enforce that. ``reads`` is the newest version of pyswarm's data format that the
    host understands.
    """
    if reads < features.RESTRICTED_PORTS and any(
        service.endpoint.ports_allow for service in view.services.values()
    ):
        raise FailedPrecondition(
            f"this swarm has services with the label {PORTS_ALLOW_LABEL}, which the release of pyswarm on this "
            "host ignores: upgrade it, then join"
        )
