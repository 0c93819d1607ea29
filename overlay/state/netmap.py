"""Lists which container or service has which address on a network, so that ``network capture`` can show names.
Pure.
"""

from collections.abc import Container

from pyswarm.common.errors import InvalidArgument, NotFound
from pyswarm.common.types import MapEntry, NetworkMap, NetworkTransport
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import NetworkEntry, OverlayState, endpoint_name
from pyswarm.overlay.types.addresses import normal_mac
from pyswarm.overlay.types.network import vxlan_name

_MIN_PREFIX = 3


def find_network(state: OverlayState, ref: str) -> NetworkEntry:
    """Finds a network by ID, name or unique prefix of an ID (at least three characters), in that order. Raises
    NotFound if none matches, and InvalidArgument if several do.
    """
    if (network := state.networks.get(ref)) is not None:
        return network
    found = [network for network in state.networks.values() if network.name == ref]
    if not found and len(ref) >= _MIN_PREFIX:
        found = [network for network in state.networks.values() if network.network_id.startswith(ref)]
    if not found:
        raise NotFound(f"network {ref} not found")
    if len(found) > 1:
        raise InvalidArgument(f"network {ref} is ambiguous ({len(found)} matches found)")
    return found[0]


def network_map(state: OverlayState | None, ref: str, device: str, port: int, here: Container[str]) -> NetworkMap:
    """Returns the addresses on a network with the names of their holders: the gateway, virtual IPs and containers.

    ``ref`` is the network's ID, its name or a prefix of its ID. ``device`` carries the frames between hosts,
    ``port`` is their UDP port, and ``here`` has the IDs of the networks that this host is attached to.
    """
    if state is None:
        raise OverlayError("this host has not received the cluster's networks yet")
    network = find_network(state, ref)
    transport = network.transport or NetworkTransport.VXLAN

    def host_of(node_id: str) -> str:
        return state.nodes[node_id].hostname if node_id in state.nodes else node_id

    entries = [MapEntry(addr=network.gateway, name="gateway")]
    for service in state.services.values():
        for attachment in service.networks:
            if attachment.network_id == network.network_id and attachment.vip:
                entries.append(MapEntry(attachment.vip, "", service.name))
    entries += [
        MapEntry(endpoint.addr, normal_mac(endpoint.mac) or "", endpoint_name(endpoint), host_of(endpoint.node_id))
        for endpoint in state.endpoints.values()
        if endpoint.network_id == network.network_id
    ]
    return NetworkMap(
        name=network.name,
        vni=network.vni,
        device=vxlan_name(network.vni) if transport is NetworkTransport.ENCRYPTED else device,
        port=port,
        hosts={node.underlay_addr: node.hostname for node in state.nodes.values()},
        here=network.network_id in here,
        entries=tuple(entries),
        transport=transport,
        subnet=network.subnet,
    )
