"""Follows and describes the progress of an image that is being copied to nodes."""

from collections.abc import Iterator
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import polls
from pyswarm.cli.shared.units import human_size

_PUSH_PATH = "/pyswarm/images/push"
_POLL_S = 0.2


def push_progress(client: Client, **query: str) -> Iterator[Any]:
    """Has the managers copy an image to nodes, and yields their reports until no copy is on its way."""
    pushed = client.post(_PUSH_PATH, None, **query)
    yield pushed
    if _is_copying(pushed):
        query |= {"key": pushed["Key"], "push": pushed["Push"]}
        for pushed in polls(lambda: client.post(_PUSH_PATH, None, **query), _POLL_S):
            yield pushed
            if not _is_copying(pushed):
                return


def _is_copying(pushed: Any) -> bool:
    return any(arrival["State"] == "coming" for arrival in pushed["Nodes"])


def arrival_state(node: Any) -> str:
    """Returns the text that shows how far the copy of an image to one node has got, such as ``12MB of 80MB``."""
    if node["State"] == "coming":
        received, total = human_size(node["Received"]), human_size(node["Total"])
        return f"{received} of {total}" if node["Total"] else "preparing"
    return "has the image" if node["State"] == "there" else "failed"
