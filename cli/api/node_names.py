"""The name by which the client shows a node."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node


def node_display_name(node: Node) -> str:
    """Returns the name in the node's spec if it has one, or else its hostname."""
    return node["Spec"].get("Name") or node["Description"]["Hostname"]
