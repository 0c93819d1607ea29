"""What objects are called, and which names must be unique. Pure."""

from collections.abc import Iterable

from pyswarm.common.types import Config, Network, Node, Secret, Service, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.deployment import Deployment
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.zone import Zone
from pyswarm.manager.consensus.state.entry import Stored


def name_of(obj: Stored) -> str:
    """Returns the name people use; empty when the kind has none. A node is called by its hostname."""
    if isinstance(obj, (Service, Network, Secret, Config, Volume, Operation, Backup, Deployment)):
        return obj.spec.name
    if isinstance(obj, Node):
        return obj.description.hostname or obj.spec.name
    return obj.name if isinstance(obj, Zone) else ""


def node_ref(node: Node, nodes: Iterable[Node]) -> str:
    """Returns what a suggested command calls a node: its name, or its id if another of the ``nodes`` has that name
    too, as when a host has joined again."""
    name = name_of(node)
    is_shared = any(other.id != node.id and name_of(other).casefold() == name.casefold() for other in nodes)
    return name if name and not is_shared else node.id


def has_unique_name(obj: Stored) -> bool:
    """Whether no other object of this kind may have the same name.

    That is so for everything users name, except volumes: their names are unique on one node only, and differ by
    case there. Hosts are named by their owners, and two may share a hostname.
    """
    return isinstance(obj, (Service, Network, Secret, Config))


def taken_message(obj: Stored) -> str:
    """Returns Docker's words for a name that is in use."""
    if isinstance(obj, Network):
        return f"network with name {obj.spec.name} already exists"
    if isinstance(obj, (Secret, Config)):
        kind = "secret" if isinstance(obj, Secret) else "config"
        return f"rpc error: code = AlreadyExists desc = {kind} {name_of(obj)} already exists"
    return f"name conflicts with an existing object: service {name_of(obj)} already exists"
