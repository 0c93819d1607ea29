"""Chooses a service's virtual IP on each of its networks. Pure.

Tasks and virtual IPs get their addresses at different moments. Tasks begin at the start of a network's range and
virtual IPs in its last quarter, so that they seldom choose the same address. A service begins its search at an
offset that depends on its ID. So two services that are created at once seldom choose the same address, and a new
service seldom gets the address of one that was just removed, which clients may still know by the old name.
"""

import zlib
from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address, IPv4Network
from itertools import chain

from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Network, Service, VirtualIP
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.allocator.pool import overflow_numbers, reserved_numbers

#: How many addresses at the end of a subnet are tried last. The engines keep them for what they allocate
#: themselves.
_ENGINE_SLICE = 4
#: Over how many addresses of a large network the services' starting points are spread. With many more services
#: than this on one network, each new service would search for long.
_SPREAD = 16_384


def virtual_ips(view: View, service: Service, mesh_network_id: str = "") -> tuple[VirtualIP, ...]:
    """Returns the service's virtual IPs: one on each of its overlay networks, and one on the network
    ``mesh_network_id``, on which the routing mesh reaches it. A service with the endpoint mode ``dnsrr`` has none.
    Virtual IPs that the service has already are kept if they are still valid. Raises FailedPrecondition if a
    network other than ``ingress`` has no address left.

    The routing mesh does not need the virtual IP on ``ingress``, so the service does without it if that network
    has no address left. A fixed address takes the place of the virtual IP on its network. While canaries wait,
    the networks of both versions count, and the stable version decides about a network that both have.
    """
    versions = versions_of(service)
    is_wanted: dict[str, bool] = {}
    for version in versions.running:
        mesh_id = mesh_network_id if version is versions.newest else version.endpoint.mesh_network_id
        has_vips = version.spec.endpoint_spec is None or version.spec.endpoint_spec.mode != "dnsrr"
        for network_id in (*(attachment.target for attachment in version.template.networks), mesh_id):
            is_wanted[network_id] = has_vips and network_id not in version.template.fixed_addresses
    present = {vip.network_id: vip for vip in service.endpoint.virtual_ips}
    found = []
    for network_id in filter(is_wanted.get, is_wanted):
        network = view.networks.get(network_id)
        if network is None or not network.subnet or network_id in versions.newest.template.fixed_addresses:
            continue
        vip = present.get(network.id)
        if vip is None or not _may_keep(view, service, network, vip):
            try:
                vip = VirtualIP(network_id=network.id, addr=_free_address(view, network, service.id))
            except FailedPrecondition:
                if network.spec.ingress:
                    continue
                raise
        found.append(vip)
    return tuple(found)


def former_virtual_ips(view: View, service: Service, addrs: Mapping[str, str]) -> tuple[VirtualIP, ...]:
    """Returns the virtual IPs that a service can keep from Docker Swarm. ``addrs`` has the addresses without their
    masks, by the names of their networks. An address is left out if it is taken, or if its network has another
    subnet now. Raises InvalidArgument for a text that is no IPv4 address, and NotFound for an unknown network.
    """
    kept = []
    for name, text in addrs.items():
        network = view.networks.find(name)
        try:
            number = int(IPv4Address(text))
        except ValueError as exc:
            raise InvalidArgument(f"invalid virtual IP {text}: expected an IPv4 address") from exc
        if network.subnet and number not in reserved_numbers(network):
            vip = VirtualIP(network_id=network.id, addr=f"{text}/{IPv4Network(network.subnet).prefixlen}")
            if _may_keep(view, service, network, vip):
                kept.append(vip)
    return tuple(kept)


def _may_keep(view: View, service: Service, network: Network, vip: VirtualIP) -> bool:
    holder = view.services.by_address(network.id, vip.addr)
    if holder is not None and holder.id != service.id:
        return False
    if view.tasks.by_address(network.id, vip.addr) is not None:
        return False
    return IPv4Address(vip.addr.partition("/")[0]) in IPv4Network(network.subnet)


def _free_address(view: View, network: Network, service_id: str) -> str:
    subnet = IPv4Network(network.subnet)
    reserved = reserved_numbers(network)
    for number in chain(_candidates(network, subnet, service_id), overflow_numbers(network)):
        addr = f"{IPv4Address(number)}/{subnet.prefixlen}"
        if (
            view.tasks.by_address(network.id, addr) is None
            and view.services.by_address(network.id, addr) is None
            and number not in reserved
        ):
            return addr
    raise FailedPrecondition(
        f"no address left in network {network.spec.name} ({network.subnet}) for the service's virtual IP"
    )


def _candidates(network: Network, subnet: IPv4Network, service_id: str) -> Iterator[int]:
    """Yields each address of the network's range once, as an integer, in the order in which they are tried for a
    virtual IP.

    The search begins at a point in the last quarter of the range, which depends on the service's ID. It tries the
    addresses around that point first, and then goes on downwards. The highest addresses of the subnet come last,
    because the Docker Engines use them for what they allocate themselves.
    """
    config = network.spec.ipam[0] if network.spec.ipam else None
    span = IPv4Network(config.ip_range) if config is not None and config.ip_range else subnet
    first = max(int(span.network_address), int(subnet.network_address) + 1)
    last = min(int(span.broadcast_address), int(subnet.broadcast_address) - 1)
    slice_begins = int(subnet.broadcast_address) - _ENGINE_SLICE + 1
    top = min(last, slice_begins - 1)
    if top >= first:
        spread = max(1, min(_SPREAD, (top - first + 1) // 4))
        begin = top - zlib.crc32(service_id.encode()) % spread
        yield from range(begin, top - spread, -1)
        yield from range(top, begin, -1)
        yield from range(top - spread, first - 1, -1)
    yield from range(last, max(first, slice_begins) - 1, -1)
