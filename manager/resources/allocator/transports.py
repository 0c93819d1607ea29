"""Chooses a network's transport (VXLAN, routed or encrypted by WireGuard) from its options and the swarm's
settings, and checks which nodes can run it. Pure.
"""

from collections.abc import Mapping
from typing import Final

from pyswarm.common.docker.encrypted_option import asks_encryption
from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.nodes.isolation_support import why_no_isolation
from pyswarm.common.text import excerpt
from pyswarm.common.types import Network, NetworkSpec, NetworkTransport, Node
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.allocator.replicated_ports import replicated

TRANSPORT_OPTION: Final = "transport"


def choose_transport(spec: NetworkSpec, *, swarm_encrypted: bool = False) -> NetworkTransport:
    """Returns the transport of a new network, which is how its packets travel between hosts: in VXLAN, routed
    without a tunnel, or encrypted by WireGuard. ``swarm_encrypted`` means that the swarm encrypts every new
    network. Raises InvalidArgument for unknown values of the network's options, and for settings that exclude each
    other.
    """
    encrypted, routed = asks_encryption(spec.options), _asks_routing(spec.options)
    if routed and encrypted:
        raise InvalidArgument("the network options encrypted and transport=routed cannot be combined: remove one")
    if routed and spec.ingress:
        raise InvalidArgument("--ingress and the network option transport=routed cannot be combined: remove one")
    if swarm_encrypted and (routed or encrypted is False):
        option = "transport=routed" if routed else "encrypted=false"
        raise InvalidArgument(
            f"the network option {option} cannot be used in a swarm with --encrypted, which encrypts every new "
            "network: remove the option"
        )
    if encrypted or swarm_encrypted:
        return NetworkTransport.ENCRYPTED
    return NetworkTransport.ROUTED if routed else NetworkTransport.VXLAN


def _asks_routing(options: Mapping[str, str]) -> bool:
    value = options.get(TRANSPORT_OPTION, "vxlan")
    if value.lower() not in ("vxlan", "routed"):
        raise InvalidArgument(
            f'invalid network option transport "{excerpt(value)}": it must be vxlan or routed; '
            "the option encrypted chooses WireGuard, and 'pyswarmd --transport udp' a host's forwarder"
        )
    return value.lower() == "routed"


def is_encrypted(view: View) -> bool:
    """Returns whether the swarm encrypts new networks and the routing mesh."""
    return view.cluster is not None and view.cluster.spec.encrypted


def uses_wireguard(view: View) -> bool:
    """Returns whether the swarm uses WireGuard: because the swarm or any of its networks is encrypted, or because
    a volume is on DRBD for synchronous replication to another node.
    """
    has_network = any(n.transport is NetworkTransport.ENCRYPTED for n in view.networks.values())
    return is_encrypted(view) or has_network or any(replicated(view.volumes.values()))


def wireguard_port(view: View) -> int:
    """Returns WireGuard's UDP port, which is the one after the swarm's data-path port."""
    return (view.cluster.data_path_port if view.cluster is not None else 4789) + 1


def require_free_wireguard_port(
    view: View, transport: NetworkTransport, option: str = "an encrypted network"
) -> None:
    """Raises FailedPrecondition if ``transport`` encrypts, and a service publishes the port that WireGuard needs.
    ``option`` is what the message names as the reason for the transport, such as ``--encrypted``.
    """
    port = wireguard_port(view)
    published = (held for service in view.services.values() for held in service.endpoint.ports)
    if transport is NetworkTransport.ENCRYPTED and any(
        (held.protocol, held.published_port) == ("udp", port) for held in published
    ):
        raise FailedPrecondition(
            f"{option} needs port {port}/udp for WireGuard, which a service publishes: give it another port"
        )


def why_no_wireguard(node: Node) -> str:
    """Returns why a node has no WireGuard for encrypted networks, or an empty string if it has."""
    if node.description.wireguard_key:
        return ""
    return node.description.wireguard_error or "it has not reported its WireGuard key yet"


def require_capable(node: Node, network: Network) -> None:
    """Raises FailedPrecondition if the node's host lacks something that an isolated or encrypted network needs."""
    if network.isolation.mode is not IsolationMode.OFF and (why := why_no_isolation(node.description)):
        raise FailedPrecondition(f"{node.display_name} cannot run the isolated network {network.spec.name}: {why}")
    if network.transport is NetworkTransport.ENCRYPTED and (why := why_no_wireguard(node)):
        name = node.display_name
        raise FailedPrecondition(f"{name} cannot run the {network.transport} network {network.spec.name}: {why}")
