"""Which format a node's release reads, and which format a task needs its agent to read. Pure.

Agents report it as one of their node's plugins, as earlier managers would not know a field for it. Tasks that use
something new go to nodes that read it: an earlier agent would run them without what it does not know.
"""

from collections.abc import Container, Iterable, Iterator

from msgspec.structs import replace

from pyswarm.common.compatibility import features
from pyswarm.common.compatibility.formats import format_of
from pyswarm.common.docker.secrets_configs import FileKey, file_keys, key_of
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.text import abridged, is_number
from pyswarm.common.types import Config, Node, NodeDescription, NodeState, PluginDescription, Secret, TaskSpec

PLUGIN_TYPE = "Pyswarm"
_PREFIX = "format-"


def with_format(description: NodeDescription, newest: int) -> NodeDescription:
    """``description`` with the information that the node reads formats up to ``newest``."""
    engine, own = description.engine, PluginDescription(type=PLUGIN_TYPE, name=f"{_PREFIX}{newest}")
    return replace(description, engine=replace(engine, plugins=(*engine.plugins, own)))


def read_by(description: NodeDescription) -> int:
    """The newest format that the node reads. Nodes of the first release do not report it."""
    said = (p.name.removeprefix(_PREFIX) for p in description.engine.plugins if p.type == PLUGIN_TYPE)
    return max((int(text) for text in said if is_number(text)), default=1)


def require_format(nodes: Iterable[Node], number: int, feature: str) -> None:
    """Raises FailedPrecondition, with their names, if any of ``nodes`` does not read the format that ``feature``
    needs. A node that never had a session has not reported its release."""
    known = (node for node in nodes if node.status.state is not NodeState.UNKNOWN)
    if old := sorted(n.display_name for n in known if read_by(n.description) < number):
        raise FailedPrecondition(
            f"{feature} needs a newer release of pyswarm on every node: upgrade or remove {abridged(old)}"
        )


def format_for(spec: TaskSpec, templated: Container[FileKey]) -> int:
    """The format that an agent must read to run tasks of ``spec``. Fields that only managers use do not count."""
    fills_in = templated and any(key in templated for key in file_keys(spec.container_spec))
    acted_on = (spec.container_spec, spec.resources.limits, spec.pyswarm, *spec.networks)
    return max(features.TEMPLATED_FILES if fills_in else 1, *map(format_of, acted_on))


def templated(files: Iterable[Secret | Config]) -> Iterator[FileKey]:
    """The keys of the files with templates, which an agent has to fill in."""
    return (key_of(file) for file in files if file.spec.templating is not None)
