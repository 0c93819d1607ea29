"""Checks the addresses at which other hosts reach a node, before they send to it."""

from collections.abc import Iterable
from ipaddress import AddressValueError, IPv4Address

from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.text import one_line
from pyswarm.common.types import Node, NodeState
from pyswarm.manager.consensus.state import View
from pyswarm.manager.nodes.nat import public_addr


def check_underlay_addr(addr: str, kind: str = "underlay") -> None:
    """Raises InvalidArgument unless ``addr`` is an IPv4 address that a single host can have.

    ``kind`` names the address in the message.
    """
    try:
        parsed = IPv4Address(addr)
    except AddressValueError as exc:
        raise InvalidArgument(
            f'invalid {kind} address "{one_line(addr, 64)}": it must be an IPv4 address'
        ) from exc
    # Reserved includes the broadcast address. Loopback is allowed for a swarm of one host.
    if parsed.is_multicast or parsed.is_unspecified or parsed.is_reserved or int(parsed) >> 24 == 0:
        raise InvalidArgument(f"invalid {kind} address {addr}: it is not the address of one host")


def in_same_address_space(view: View, public: str) -> list[Node]:
    """Returns the nodes whose addresses a registering host's own address must differ from.

    ``public`` is the address of the host's router if the host is behind NAT, and otherwise empty. The result is
    all nodes, unless the swarm encrypts its traffic. An encrypted swarm tells hosts apart by their WireGuard keys,
    so the result is empty for a host behind NAT, and for any other host it has the nodes that are not behind NAT.
    """
    if view.cluster is None or not view.cluster.spec.encrypted:
        return list(view.nodes.values())
    return [] if public else [node for node in view.nodes.values() if not public_addr(node.description)]


def check_free(nodes: Iterable[Node], node: Node, addr: str, peer_host: str) -> None:
    """Raises FailedPrecondition if another of the ``nodes`` already has ``addr``, the address at which ``node``
    asks to be reached by other hosts. The other node's traffic would go astray.

    A host that joined again without having left has the address of its earlier node, which is down. So the address
    of a node that no longer reports may be taken, but only if the connection comes from that address
    (``peer_host``) or ``node`` has the address already. Nodes that never had a session are ignored.
    """
    for other in nodes:
        # A node that never had a session may be what a failed attempt to join left.
        if other.id == node.id or other.underlay_addr != addr or other.status.state is NodeState.UNKNOWN:
            continue
        if other.status.is_away and addr in (peer_host, node.underlay_addr):
            continue
        raise FailedPrecondition(
            f"the underlay address {addr} is that of node {other.id} ({other.description.hostname}); "
            "every node needs one of its own, except behind NAT in an encrypted swarm"
        )


def check_data_path_free(nodes: Iterable[Node], node_id: str, addr: str) -> None:
    """Raises FailedPrecondition if ``addr``, the address that a node wants for its overlay traffic
    (``--data-path-addr``), is an address of another node that has had a session and is not down for missing
    heartbeats or for having left.
    """
    for other in nodes:
        is_up = other.status.state is not NodeState.UNKNOWN and not other.status.is_away
        if other.id != node_id and is_up and addr in (other.underlay_addr, other.data_path_addr):
            raise FailedPrecondition(
                f"the data-path address {addr} is that of node {other.id} ({other.description.hostname}); "
                "every node needs one of its own"
            )
