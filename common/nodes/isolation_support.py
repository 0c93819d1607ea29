"""Says which nodes can isolate a network. Pure."""

from typing import Final

from pyswarm.common.compatibility.node_formats import PLUGIN_TYPE
from pyswarm.common.nodes.engine_support import with_lacking
from pyswarm.common.types import NodeDescription, PluginDescription

_FEATURE: Final = "network-isolation"


def without_filter(description: NodeDescription) -> NodeDescription:
    """Returns a node's description with the entry which says that its host cannot filter the frames of bridges."""
    return with_lacking(description, [_FEATURE])


def why_no_isolation(description: NodeDescription) -> str:
    """Returns why a node cannot isolate a network, or an empty string if it can."""
    if PluginDescription(type=PLUGIN_TYPE, name=f"no-{_FEATURE}") in description.engine.plugins:
        return "it cannot load nftables rules for bridges (CONFIG_NF_TABLES_BRIDGE); run 'pyswarm doctor' there"
    return ""
