"""Describes the progress of an image that is being copied to a node."""

from typing import Any

from pyswarm.cli.shared.units import human_size


def arrival_state(node: Any) -> str:
    """Returns the text that shows how far the copy of an image to one node has got, such as ``12MB of 80MB``."""
    if node["State"] == "coming":
        received, total = human_size(node["Received"]), human_size(node["Total"])
        return f"{received} of {total}" if node["Total"] else "preparing"
    return "has the image" if node["State"] == "there" else "failed"
