"""Chooses how a command that the client suggests, or a constraint that it adds, refers to a node. Pure."""

import re
from collections.abc import Iterable, Mapping

_PLAIN_HOSTNAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]*")


def node_ref(node_id: str, members: Mapping[str, str], removed: Mapping[str, str]) -> str:
    """Returns the node's hostname if that can mean no other node, and otherwise its ID. A removed node always gets
    its ID, because its host may join again under the same name.

    ``members`` has the hostnames of the swarm's nodes by their IDs, and ``removed`` those of the removed nodes
    that still have data.
    """
    name = members.get(node_id, "")
    names = [other.casefold() for other in (*members.values(), *removed.values())]
    return name if name and names.count(name.casefold()) == 1 else node_id


def host_constraint(node_id: str, hostname: str, all_hostnames: Iterable[str]) -> str:
    """Returns the placement constraint that only this node meets. ``all_hostnames`` are those of all nodes.

    The hostname is preferred, because it still holds after the host has joined again, which gives it a new ID.
    """
    is_unique = [other.lower() for other in all_hostnames].count(hostname.lower()) == 1
    return (
        f"node.hostname=={hostname}"
        if is_unique and _PLAIN_HOSTNAME.fullmatch(hostname)
        else f"node.id=={node_id}"
    )
