"""Finds the nodes that a user asks about, and words the warnings about nodes that did not answer."""

from collections.abc import Mapping
from typing import Any

from pyswarm.common.types import Node
from pyswarm.manager.consensus.state import View
from pyswarm.manager.nodes.queries import Answers


def asked_nodes(view: View, ref: str) -> dict[str, Node]:
    """Returns, by ID, the nodes that ``ref`` names, or all nodes if ``ref`` is empty. ``ref`` is a node's ID, name
    or unique ID prefix, or the exact host name, which several nodes may share. Raises NotFound if no node matches,
    and InvalidArgument if any other ``ref``, such as a prefix, matches several nodes.
    """
    nodes = view.nodes
    if not ref:
        return {node.id: node for node in nodes.values()}
    named = [] if ref in nodes else [n for n in nodes.named(ref) if n.description.hostname == ref]
    return {node.id: node for node in named or [nodes.find(ref)]}


def left_out(nodes: Mapping[str, Node], answers: Answers[Any]) -> list[str]:
    """Returns a warning for each node that refused a query or did not answer it."""
    failed = ((nodes[node_id].display_name, exc) for node_id, exc in answers.failed.items())
    return [f"node {hostname} is left out: {exc}" for hostname, exc in sorted(failed, key=lambda f: f[0])]


def has_reported(node: Node) -> bool:
    """Returns whether the node's agent has ever described its host. A node that has only joined has no data yet.

    Every agent adds its format to its engine's plugins, so their list is empty only before the first report.
    """
    return bool(node.description.engine.plugins)
