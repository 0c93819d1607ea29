"""What the texts of all problems share. Pure."""

from pyswarm.common.types import Node

#: How many nodes or services a sentence names.
MAX_NAMED = 5


def sentence(text: str) -> str:
    """A message as a sentence. Only for messages that do not begin with a name."""
    return f"{text[:1].upper()}{text[1:].rstrip('.')}." if text else ""


def node_name(node: Node) -> str:
    """What people call the node."""
    return node.description.hostname or node.id
