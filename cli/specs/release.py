"""Checks that the daemon's pyswarm release is new enough for a feature. For example, an older daemon would store
the label of a schedule, and not act on it.
"""

import re

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.text import escaped


def require_release(client: Client, first: tuple[int, int], would: str) -> None:
    """Raises CliError if the daemon's release is older than ``first``.

    ``would`` says in the message what that release would do wrong, such as "ignore the schedule".
    """
    if is_before(client, first):
        release = escaped(_release_of(client))
        raise CliError(f"pyswarm {release} at {client.host} would {would}: upgrade the swarm first")


def is_before(client: Client, first: tuple[int, int]) -> bool:
    """Asks the daemon for its pyswarm release, and returns whether that is older than ``first``, a major and minor
    version such as ``(0, 5)``.
    """
    return tuple(map(int, re.findall(r"\d+", _release_of(client))[:2])) < first


def _release_of(client: Client) -> str:
    components = client.get("/version")["Components"]
    return str(next(component["Version"] for component in components if component["Name"] == "pyswarm"))
