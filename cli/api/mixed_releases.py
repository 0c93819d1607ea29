"""Asks whether a swarm still has a host of the previous release, as during an upgrade."""

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.node_formats import reported_format
from pyswarm.common.types import NodeDescription


def has_older_host(client: Client) -> bool:
    """Returns whether a node has reported that it runs the previous release."""
    hosts = (msgspec.convert(node["Description"], NodeDescription) for node in client.get("/nodes"))
    return previous_release.FORMAT in map(reported_format, hosts)
