"""Asks the hosts what they have beside the swarm, and reaches their engines."""

from typing import Any

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.http import Reply
from pyswarm.common.docker.foreign import ForeignHost, ForeignQuery

_EVERYTHING = ForeignQuery()


def foreign_hosts(client: Client, query: ForeignQuery = _EVERYTHING) -> list[ForeignHost]:
    """Returns all nodes, sorted by name. Raises Unsupported if the manager runs a release before 0.5."""
    found = msgspec.convert(client.post("/pyswarm/stacks/foreign", msgspec.to_builtins(query)), list[ForeignHost])
    return sorted(found, key=lambda host: host.hostname)


class NodeEngine:
    """Docker's API of one node's engine, for admins."""

    def __init__(self, client: Client, node_id: str) -> None:
        self._client = client
        self.prefix = f"/pyswarm/nodes/{node_id}/engine"

    def get(self, path: str, **query: str) -> Any:
        """Sends a ``GET`` request."""
        return self._client.get(self.prefix + path, **query)

    def stream(self, endpoint: str, **query: str) -> Reply:
        """Sends a ``GET`` request whose answer is no JSON."""
        return self._client.stream(self.prefix + endpoint, query)

    def post(self, path: str, body: Any = None, **query: str) -> Any:
        """Sends a ``POST`` request."""
        return self._client.request("POST", self.prefix + path, query, body)

    def delete(self, path: str, **query: str) -> Any:
        """Sends a ``DELETE`` request."""
        return self._client.delete(self.prefix + path, **query)
