"""Checks the public WireGuard keys that nodes report, before other hosts trust them. Pure."""

from collections.abc import Iterable

from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.network.wireguard import PUBLIC_KEY
from pyswarm.common.text import one_line
from pyswarm.common.types import Node, NodeDescription


def checked_key(key: str) -> str:
    """Returns the text if it is empty or a valid WireGuard public key, and otherwise raises InvalidArgument."""
    if key and not PUBLIC_KEY.fullmatch(key):
        raise InvalidArgument(f'invalid WireGuard key "{one_line(key, 64)}": it must be 32 bytes in base64')
    return key


def without_copied_key(nodes: Iterable[Node], node: Node, given: NodeDescription) -> NodeDescription:
    """Returns the description ``given`` that ``node`` sent, with an error in place of its WireGuard public key if
    the key is new for this node and another node has it.

    WireGuard tells peers apart by their keys, so both hosts would lose packets. The key stays refused after the
    other node is removed, because that host still has the private key.
    """
    key, known = given.wireguard_key, node.description
    if not key or key == known.wireguard_key:
        return given
    if key == known.refused_key:
        return replace(given, wireguard_key="", wireguard_error=known.wireguard_error, refused_key=key)
    holder = next((other for other in nodes if other.description.wireguard_key == key), None)
    if holder is None:
        return given
    error = (
        f"its WireGuard key {key} is a copy of that of node {holder.display_name}; "
        "have this node leave the swarm and join again"
    )
    return replace(given, wireguard_key="", wireguard_error=error, refused_key=key)
