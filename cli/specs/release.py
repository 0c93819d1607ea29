"""Keeps labels from a daemon whose release would store them, and not act on them."""

import re

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.text import escaped


def require_release(client: Client, first: tuple[int, int], would: str) -> None:
    """Raises CliError, which says what it ``would`` do, if the daemon's release is older than ``first``."""
    if is_before(client, first):
        release = escaped(_release_of(client))
        raise CliError(f"pyswarm {release} at {client.host} would {would}: upgrade the swarm first")


def is_before(client: Client, first: tuple[int, int]) -> bool:
    """Whether the daemon's release is older than ``first``."""
    return tuple(map(int, re.findall(r"\d+", _release_of(client))[:2])) < first


def _release_of(client: Client) -> str:
    components = client.get("/version")["Components"]
    return str(next(each["Version"] for each in components if each["Name"] == "pyswarm"))
