"""Chooses the subnet, VXLAN ID (VNI) and MTU of a network, and checks those that a user asks for. Pure.

1. A new subnet overlaps no other network and no route that a host reports, and contains no node's address.
2. Without a user's choice, a network usually gets the first free subnet of the address pools. The first subnet of
   all is kept for the ingress network, unless it is the only one of its pool. In the default pool,
   the search begins at 10.213.0.0.
3. The /16 around a host's private address or route is probably its provider's network. A subnet is chosen from
   there only if the pools have no other.
4. With the default pool and subnet size, a chosen subnet is larger than a /24 if the swarm has so many nodes that
   it needs more addresses, and if such a subnet is free. That does not apply to the ingress network.
5. The ingress network has the VNI 4096, and any other network the first free VNI after that.
6. The default MTU is lowered to what all hosts can carry. A user's MTU that some host cannot carry is refused.
"""

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv4Network, ip_address, ip_network
from typing import Final, NamedTuple

import msgspec

from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.network.host_addresses import is_local_interface, is_public
from pyswarm.common.network.wireguard import WIREGUARD_OVERHEAD_BYTES
from pyswarm.common.text import excerpt, is_number
from pyswarm.common.types import Cluster, IPAMConfig, Network, NetworkSpec, NetworkTransport, Node
from pyswarm.common.types.network import network_of
from pyswarm.common.types.node import overlapping_route
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.allocator.transports import choose_transport, is_encrypted

#: Reserved for the ingress network, as in Docker.
INGRESS_VNI: Final = 4096
FIRST_VNI: Final = 4097
LAST_VNI: Final = (1 << 24) - 1
#: For how many addresses per node a subnet from the default pool is sized. Docker's /24 is full with two or three
#: tasks on each of 100 hosts.
ADDRESSES_PER_NODE: Final = 16
MTU_OPTION: Final = "com.docker.network.driver.mtu"
#: The option's name in Docker, and a short one.
MTU_OPTIONS: Final = (MTU_OPTION, "mtu")
#: The packet size that IPv4 requires every host to take, and the largest one it allows.
MIN_MTU: Final = 576
MAX_MTU: Final = 65_535
#: The overhead of VXLAN. Nodes report the MTU that is left after it. WireGuard takes more, and a routed network
#: may ask for these bytes too.
_VXLAN_BYTES: Final = 50
#: A /30 has one address for a task, beside the gateway's.
LONGEST_PREFIX: Final = 30
SHORTEST_PREFIX: Final = 8
#: The usual size of a provider's private network.
_PROVIDER_PREFIX: Final = 16
#: The parts of the default pool that are tried first, from 10.213.0.0 to 10.223.255.255. A host cannot answer
#: clients whose addresses are in one of its overlay networks, and the VLANs and VPNs behind its default route tend
#: to be in 10.0, 10.1 and so on.
_RARE_RANGES: Final = ("10.213.0.0/16", "10.214.0.0/15", "10.216.0.0/13")

#: Ranges that a network cannot use, and why.
_NOT_FOR_HOSTS: Final = (
    (IPv4Network("0.0.0.0/8"), "unspecified addresses"),
    (IPv4Network("127.0.0.0/8"), "each host's addresses for itself"),
    (IPv4Network("169.254.0.0/16"), "link-local addresses, on which containers find names"),
    (IPv4Network("224.0.0.0/4"), "multicast addresses"),
    (IPv4Network("240.0.0.0/4"), "reserved addresses"),
)

_OVERLAP = "invalid pool request: Pool overlaps with other one on this address space"


class NetworkAllocation(NamedTuple):
    """The subnet, gateway and VXLAN ID that are allocated to a new network."""

    subnet: str
    gateway: str
    vni: int


def allocate_network(view: View, network: Network, visible: View | None = None) -> Network:
    """Returns the network with its subnet, gateway, VXLAN ID (VNI), transport (VXLAN, routed or encrypted) and MTU
    filled in. A subnet, gateway or VNI that it has already is kept.

    Raises InvalidArgument for a subnet, MTU or option that cannot be used, and FailedPrecondition if no subnet or
    VNI is left. If ``visible`` is given, the part of the store that the calling user may see, errors name only
    networks in it.
    """
    transport = choose_transport(network.spec, swarm_encrypted=is_encrypted(view))
    allocation = choose_allocation(view, network.spec, visible)
    return msgspec.structs.replace(
        network,
        subnet=network.subnet or allocation.subnet,
        gateway=network.gateway or allocation.gateway,
        vni=network.vni or allocation.vni,
        mtu=_choose_mtu(view, network, transport),
        transport=transport,
    )


def _choose_mtu(view: View, network: Network, transport: NetworkTransport) -> int:
    """Returns the MTU that the user has asked for, or else the default lowered to what all hosts can carry. Raises
    InvalidArgument if some host cannot carry the user's MTU or, if the user has asked for none, not even
    ``MIN_MTU``.
    """
    known = [node for node in view.nodes.values() if node.description.mtu]
    narrow = min(known, key=lambda node: node.description.mtu, default=None)
    options = network.spec.options
    wanted = next((options[name] for name in MTU_OPTIONS if name in options), "")
    tunnel_bytes = WIREGUARD_OVERHEAD_BYTES if transport is NetworkTransport.ENCRYPTED else 0
    if narrow is None:
        return int(wanted) if is_number(wanted) else network.mtu - tunnel_bytes
    room_bytes = narrow.description.mtu - tunnel_bytes
    between = f"{'encrypted ' if tunnel_bytes else ''}packets between host {narrow.display_name} and others"
    if not is_number(wanted):
        if room_bytes < MIN_MTU:
            raise InvalidArgument(f"{between} have room for {room_bytes} bytes, and a network needs {MIN_MTU}")
        return min(network.mtu - tunnel_bytes, room_bytes)
    if transport is NetworkTransport.ROUTED:
        room_bytes += _VXLAN_BYTES
    if int(wanted) > room_bytes:
        raise InvalidArgument(f"invalid {MTU_OPTION} {wanted}: {between} have room for {room_bytes} bytes")
    return int(wanted)


def choose_allocation(view: View, spec: NetworkSpec, visible: View | None = None) -> NetworkAllocation:
    """Returns the subnet, gateway and VNI that a new network with this spec would get now. Raises InvalidArgument
    for IPAM settings that cannot be used, and FailedPrecondition if no subnet or VNI is left.
    """
    if len(spec.ipam) > 1:
        raise InvalidArgument("a network has one subnet; more than one is not supported")
    config = spec.ipam[0] if spec.ipam else IPAMConfig()
    if config.subnet:
        subnet = check_subnet(view, config, visible)
    elif config.gateway or config.ip_range or config.auxiliary_addresses:
        raise InvalidArgument("every ip-range, gateway or aux-address must have a corresponding subnet")
    else:
        subnet = _free_subnet(view, ingress=spec.ingress)
    gateway = config.gateway or str(subnet.network_address + 1)
    return NetworkAllocation(str(subnet), gateway, INGRESS_VNI if spec.ingress else _free_vni(view))


def check_subnet(view: View, config: IPAMConfig, visible: View | None = None) -> IPv4Network:
    """Checks and returns the subnet that a user has asked for. Raises InvalidArgument if the subnet, its gateway
    or its range is invalid, or if the subnet overlaps another network, a host's route or a node's address.
    """
    subnet = parse_subnet(config.subnet)
    if config.gateway:
        _check_inside("gateway", config.gateway, subnet)
    _check_auxiliary(config, subnet)
    _check_room(config, subnet)
    if in_the_way := _route_into(view, subnet):
        raise InvalidArgument(f"subnet {in_the_way}")
    for network in view.networks.values():
        if network.subnet and subnet.overlaps(network_of(network.subnet)):
            if visible is not None and network.id not in visible.networks:
                raise InvalidArgument(f"{_OVERLAP}: {subnet} overlaps a network of another stack")
            raise InvalidArgument(f"{_OVERLAP}: {subnet} overlaps {network.subnet} of network {network.spec.name}")
    for node in view.nodes.values():
        for addr in _addresses_of(node.underlay_addr, node.status.addr, node.data_path_addr):
            if addr in subnet:
                raise InvalidArgument(
                    f"{_OVERLAP}: {subnet} contains {addr}, the address of node {node.display_name}"
                )
    return subnet


def _route_into(view: View, subnet: IPv4Network) -> str:
    """Returns a message about a host's route that ``subnet`` overlaps, or an empty string if there is none."""
    for node in view.nodes.values():
        if route := overlapping_route(subnet, node.description.routes):
            return f"{subnet} overlaps with {route.described_for(f'host {node.display_name}')}"
    return ""


def parse_subnet(text: str, what: str = "subnet", longest: int = LONGEST_PREFIX) -> IPv4Network:
    """Parses an IPv4 subnet in CIDR notation, with a prefix length of at most ``longest``. Raises InvalidArgument,
    whose message calls the value ``what`` and says what is wrong with it.
    """
    given = f"invalid {what} {excerpt(text)}"
    try:
        subnet = ip_network(text, strict=False)
    except ValueError as exc:
        raise InvalidArgument(f"{given}: expected an address and prefix like 10.0.9.0/24") from exc
    if not isinstance(subnet, IPv4Network):
        raise InvalidArgument(f"{given}: IPv6 is not supported")
    if "/" not in text:
        raise InvalidArgument(f"{given}: the prefix length is missing, as in {text}/24")
    if not SHORTEST_PREFIX <= subnet.prefixlen <= longest:
        raise InvalidArgument(f"{given}: the prefix length must be from {SHORTEST_PREFIX} to {longest}")
    if str(subnet) != text:
        raise InvalidArgument(f"{given}: did you mean {subnet}?")
    for unusable, why in _NOT_FOR_HOSTS:
        if subnet.overlaps(unusable):
            raise InvalidArgument(f"{given}: {unusable} are {why}")
    return subnet


def _check_room(config: IPAMConfig, subnet: IPv4Network) -> None:
    """Raises InvalidArgument if the subnet, or the range within it, has no address left for tasks."""
    what, span = "subnet", subnet
    if config.ip_range:
        what, span = "address range", parse_subnet(config.ip_range, "address range", 32)
        if not span.subnet_of(subnet):
            raise InvalidArgument(f"invalid address range {span}: it is not within {subnet}")
    gateway = IPv4Address(config.gateway) if config.gateway else subnet.network_address + 1
    held = {gateway, *map(IPv4Address, config.auxiliary_addresses.values())}
    held |= {subnet.network_address, subnet.broadcast_address}
    if span.num_addresses <= sum(addr in span for addr in held):
        raise InvalidArgument(
            f"invalid {what} {span}: it has no address for a task beside the gateway's and those of others"
        )


def _check_auxiliary(config: IPAMConfig, subnet: IPv4Network) -> None:
    holders = {IPv4Address(config.gateway) if config.gateway else subnet.network_address + 1: "the gateway"}
    for name, text in sorted(config.auxiliary_addresses.items()):
        addr = _check_inside("auxiliary address", text, subnet)
        if addr in holders:
            raise InvalidArgument(f"invalid auxiliary address {name}={text}: {holders[addr]} has it")
        holders[addr] = name


def _check_inside(what: str, text: str, subnet: IPv4Network) -> IPv4Address:
    try:
        addr = IPv4Address(text)
    except ValueError as exc:
        raise InvalidArgument(f"invalid {what} {excerpt(text)}: expected an IPv4 address") from exc
    if addr not in subnet or addr in (subnet.network_address, subnet.broadcast_address):
        raise InvalidArgument(f"invalid {what} {excerpt(text)}: it is not an address for a host in {subnet}")
    return addr


def _free_vni(view: View) -> int:
    used = {network.vni for network in view.networks.values()}
    for vni in range(FIRST_VNI, LAST_VNI + 1):
        if vni not in used:
            return vni
    raise FailedPrecondition("no VNI is left: the cluster has as many networks as it can")


def keeps_first_subnet(cluster: Cluster | None) -> bool:
    """Returns whether the first subnet of the address pools is reserved for the ingress network, as in Docker. It
    is not reserved if it is the only subnet of its pool.
    """
    pools, prefix = _pools(cluster)
    return IPv4Network(pools[0]).prefixlen < prefix


def _pools(cluster: Cluster | None) -> tuple[tuple[str, ...], int]:
    """Returns the cluster's address pools, and the prefix length of the subnets taken from them. Without a
    cluster, these are Docker's defaults.
    """
    return (("10.0.0.0/8",), 24) if cluster is None else (cluster.default_addr_pool, cluster.subnet_size)


def _prefix_for(nodes: int) -> int:
    """Returns the prefix length of the smallest subnet that has ``ADDRESSES_PER_NODE`` addresses for tasks on each
    of this many nodes. The subnet's first address, its gateway and its last address are not for tasks.
    """
    return 32 - (ADDRESSES_PER_NODE * nodes + 3 - 1).bit_length()


def _provider_networks(nodes: Iterable[Node]) -> set[IPv4Network]:
    """Returns the /16 around each private address and route of the hosts, as a guess at their provider's private
    networks. Routes through local interfaces, such as ``docker0``, do not count.

    The other subnets of such a network are behind the default route, so no host reports them.
    """
    found: set[IPv4Network] = set()
    for node in nodes:
        routes = (route for route in node.description.routes if not is_local_interface(route.device))
        addrs = _addresses_of(node.underlay_addr, node.status.addr, node.data_path_addr)
        addrs += [network_of(route.subnet).network_address for route in routes]
        found.update(IPv4Network((addr, _PROVIDER_PREFIX), strict=False) for addr in addrs)
    return {network for network in found if not is_public(str(network.network_address))}


def _spans(networks: Iterable[IPv4Network]) -> list[tuple[int, int]]:
    return sorted((int(network.network_address), int(network.broadcast_address)) for network in networks)


def _taken_ranges(view: View) -> list[IPv4Network]:
    """Returns what no new subnet may overlap: the networks' subnets, and the hosts' addresses and routes."""
    taken = [network_of(network.subnet) for network in view.networks.values() if network.subnet]
    for node in view.nodes.values():
        addrs = _addresses_of(node.underlay_addr, node.status.addr, node.data_path_addr)
        taken += [network_of(str(addr)) for addr in addrs]
        taken += [network_of(route.subnet) for route in node.description.routes]
    return taken


def _free_subnet(view: View, *, ingress: bool) -> IPv4Network:
    """Returns the first free subnet of the swarm's address pools. Raises FailedPrecondition if none is free.

    A subnet in the /16 around a host's private address or route, which is probably the hosting provider's network,
    is taken only if the pools have no other. In the default pool, ``_RARE_RANGES`` are tried first.
    The very first subnet is normally skipped, unless the new subnet is for the ``ingress`` network. With the
    default pool and subnet size, a swarm of many nodes gets subnets larger than a /24 for its other networks.
    """
    pools, prefix = _pools(view.cluster)
    taken = _taken_ranges(view)
    providers = _provider_networks(view.nodes.values())
    has_rare_ranges = pools == _pools(None)[0] and prefix >= IPv4Network(_RARE_RANGES[0]).prefixlen
    preferred = (*_RARE_RANGES, *pools) if has_rare_ranges else pools
    skip_first = keeps_first_subnet(view.cluster) and not ingress
    prefixes = [prefix]
    if (pools, prefix) == _pools(None) and not ingress:
        prefixes.insert(0, min(prefix, _prefix_for(len(view.nodes))))
    for avoided in ([*taken, *providers], taken):
        for length in prefixes:
            found = _free_in(preferred, length, _spans(avoided), skip_first=skip_first)
            if found is not None:
                return found
    in_the_way = next(filter(None, (_route_into(view, IPv4Network(text)) for text in pools)), "")
    raise FailedPrecondition(
        f"could not find an available, non-overlapping IPv4 address pool among the defaults "
        f"({', '.join(pools)} in subnets of /{prefix}) to assign to the network"
        + (f": {in_the_way}" if in_the_way else "")
    )


def _free_in(
    pools: Iterable[str], prefix: int, spans: Iterable[tuple[int, int]], *, skip_first: bool
) -> IPv4Network | None:
    """Returns the first subnet with this prefix length in the pools that overlaps none of the sorted address
    ``spans``, or None. A smaller pool is taken as a whole. ``skip_first`` passes over the first subnet of the
    first pool.
    """
    for text in pools:
        pool = IPv4Network(text)
        length = max(prefix, pool.prefixlen)
        size = 1 << (32 - length)
        start = int(pool.network_address) + (size if skip_first else 0)
        skip_first = False
        found = _first_gap(start, int(pool.broadcast_address), size, spans)
        if found is not None:
            return IPv4Network((found, length))
    return None


def _first_gap(start: int, last: int, size: int, spans: Iterable[tuple[int, int]]) -> int | None:
    """Returns the start of the first aligned run of ``size`` numbers in ``start``..``last`` that overlaps none of
    the sorted ``spans``, or None.
    """
    candidate = start
    for low, high in spans:
        if high < candidate:
            continue
        if low >= candidate + size:
            break
        candidate = (high // size + 1) * size
    return candidate if candidate + size - 1 <= last else None


def _addresses_of(*texts: str) -> list[IPv4Address]:
    """Returns the IPv4 addresses among these texts, each of which may have a port. Other texts and 0.0.0.0 are
    skipped.
    """
    found: list[IPv4Address] = []
    for text in texts:
        host = text.rpartition(":")[0] if text.count(":") == 1 else text
        try:
            addr = ip_address(host)
        except ValueError:
            continue
        if isinstance(addr, IPv4Address) and not addr.is_unspecified:
            found.append(addr)
    return found
