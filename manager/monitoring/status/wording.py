"""What the texts of all problems share. Pure."""

import shlex

from pyswarm.common.types import Node
from pyswarm.manager.consensus.state import View

#: How many nodes or services a sentence names.
MAX_NAMED = 5


def command(*argv: str) -> str:
    """A ``pyswarm`` command that can be pasted into a shell."""
    return shlex.join(("pyswarm", *argv))


def sentence(text: str) -> str:
    """A message as a sentence. Only for messages that do not begin with a name."""
    return f"{text[:1].upper()}{text[1:].rstrip('.')}." if text else ""


def node_name(node: Node) -> str:
    """What people call the node."""
    return node.description.hostname or node.id


def node_ref(view: View, node: Node) -> str:
    """What commands call the node: its id if it shares its name, as with a host that has joined again."""
    name = node_name(node)
    return name if [each.id for each in view.nodes.named(name)] == [node.id] else node.id
