"""Hosts that ask for a reboot, and nodes that are being rebooted. Pure."""

from msgspec.structs import replace

from pyswarm.common.compatibility.node_formats import PLUGIN_TYPE
from pyswarm.common.docker.labels import REBOOT_LABEL
from pyswarm.common.types import Node, NodeAvailability, NodeDescription, PluginDescription

_PLUGIN = PluginDescription(type=PLUGIN_TYPE, name="reboot-required")


def with_reboot_required(description: NodeDescription, is_required: bool) -> NodeDescription:
    """Returns the node's description with the extra entry ``reboot-required`` in its list of engine plugins if
    ``is_required``, and otherwise unchanged. The entry tells the managers that the host's operating system asks
    for a reboot.
    """
    if not is_required:
        return description
    return replace(description, engine=replace(description.engine, plugins=(*description.engine.plugins, _PLUGIN)))


def requires_reboot(node: Node) -> bool:
    """Returns whether the node has reported that its host asks for a reboot."""
    return _PLUGIN in node.description.engine.plugins


def is_rebooting(node: Node) -> bool:
    """Returns whether ``node reboot`` has begun with the node, and has not finished."""
    return REBOOT_LABEL in node.spec.labels


def is_retiring(node: Node) -> bool:
    """Returns whether the node is drained while no ``node reboot`` is under way for it, and so may never return. A
    node that is only rebooted keeps its copies of data.
    """
    return node.spec.availability is NodeAvailability.DRAIN and not is_rebooting(node)
