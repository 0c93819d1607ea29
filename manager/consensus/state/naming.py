"""The names of stored objects, and which names must be unique. Pure."""

from collections.abc import Iterable

from pyswarm.common.types import Config, Network, Node, Secret, Service, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.deployment import Deployment
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.zone import Zone
from pyswarm.manager.consensus.state.entry import Stored


def name_of(obj: Stored) -> str:
    """Returns the name under which the store indexes the object, and by which users refer to it. A node's name is
    its hostname, or else the name in its spec.

    The result is empty for kinds that the store does not index by name, such as tasks and the certificates of
    domains.
    """
    if isinstance(obj, (Service, Network, Secret, Config, Volume, Operation, Backup, Deployment)):
        return obj.spec.name
    if isinstance(obj, Node):
        return obj.description.hostname or obj.spec.name
    return obj.name if isinstance(obj, Zone) else ""


def node_ref(node: Node, nodes: Iterable[Node]) -> str:
    """Returns the name or ID by which a suggested command should refer to a node.

    That is the ID if the node has no name, or if another of ``nodes`` has the same name, ignoring case, as when a
    host has joined again.
    """
    name = name_of(node)
    is_shared = any(other.id != node.id and name_of(other).casefold() == name.casefold() for other in nodes)
    return name if name and not is_shared else node.id


def has_unique_name(obj: Stored) -> bool:
    """Returns whether the store requires the object's name to be unique within its kind.

    That is so for services, networks, secrets and configs. Volume names are unique on one node only, where they
    are case-sensitive. Two nodes may share a hostname.
    """
    return isinstance(obj, (Service, Network, Secret, Config))


def taken_message(obj: Stored) -> str:
    """Returns the error message, modelled on Docker's, for a service, network, secret or config whose name is
    already in use.
    """
    if isinstance(obj, Network):
        return f"network with name {obj.spec.name} already exists"
    if isinstance(obj, (Secret, Config)):
        kind = "secret" if isinstance(obj, Secret) else "config"
        return f"rpc error: code = AlreadyExists desc = {kind} {name_of(obj)} already exists"
    return f"name conflicts with an existing object: service {name_of(obj)} already exists"
