"""Says which format a node's release reads, and which format a task needs its node's agent to read. Pure.

The rules:

- An agent reports its newest format as an extra entry in its node's list of engine plugins, because managers of
  earlier releases would drop a new field. A node that reports none reads format 1.
- A task goes only to a node that reads the format of what the task uses. An agent of an earlier release would run
  the task without the options that it does not know.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.text import abridged, is_number
from pyswarm.common.types import Node, NodeDescription, NodeState, PluginDescription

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


def read_by(description: NodeDescription) -> int:
    """Returns the newest format that a node reads. That is at least 9, because older hosts are refused."""
    return max(reported_format(description), 9)


def require_format(nodes: Iterable[Node], number: int, feature: str) -> None:
    """Raises FailedPrecondition, with the nodes' names, if any of ``nodes`` runs a release that is too old for
    ``feature``. ``number`` is the format that the feature needs.

    A node in the state ``unknown`` is ignored, as it may never have connected to the leader and reported its
    release.
    """
    known = (node for node in nodes if node.status.state is not NodeState.UNKNOWN)
    if old := sorted(n.display_name for n in known if read_by(n.description) < number):
        raise FailedPrecondition(
            f"{feature} needs a newer release of pyswarm on every node: upgrade or remove {abridged(old)}",
            ErrorCause.RELEASE_TOO_OLD,
        )
