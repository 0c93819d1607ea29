"""Chooses how a command that the client suggests refers to a node. Pure."""

from collections.abc import Mapping


def node_ref(node_id: str, members: Mapping[str, str], removed: Mapping[str, str]) -> str:
    """Returns the node's hostname if that can mean no other node, and otherwise its ID. A removed node always gets
    its ID, because its host may join again under the same name.

    ``members`` has the hostnames of the swarm's nodes by their IDs, and ``removed`` those of the removed nodes
    that still have data.
    """
    name = members.get(node_id, "")
    names = [other.casefold() for other in (*members.values(), *removed.values())]
    return name if name and names.count(name.casefold()) == 1 else node_id
