"""Lets a node report the newest format that its release reads, as an extra entry in its list of engine plugins.
Pure.
"""

from msgspec.structs import replace

from pyswarm.common.text import is_number
from pyswarm.common.types import NodeDescription, PluginDescription

PLUGIN_TYPE = "Pyswarm"
_PREFIX = "format-"


def with_format(description: NodeDescription, newest: int) -> NodeDescription:
    """Returns the node's description with an extra entry ``format-N`` in its list of engine plugins. The entry
    tells the managers that the node understands pyswarm's data schema up to version ``newest``.
    """
    engine, own = description.engine, PluginDescription(type=PLUGIN_TYPE, name=f"{_PREFIX}{newest}")
    return replace(description, engine=replace(engine, plugins=(*engine.plugins, own)))


def reported_format(description: NodeDescription) -> int:
    """Returns the newest format that a node has reported to read, or 0 if the description names none."""
    reported = (p.name.removeprefix(_PREFIX) for p in description.engine.plugins if p.type == PLUGIN_TYPE)
    return max((int(text) for text in reported if is_number(text)), default=0)
