"""Asks the hosts what they have beside the swarm, and reaches their engines."""

from typing import Any

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.http import HttpReply
from pyswarm.common.docker.foreign import ForeignHost, ForeignQuery

_EVERYTHING = ForeignQuery()


def foreign_hosts(client: Client, query: ForeignQuery = _EVERYTHING) -> list[ForeignHost]:
    """Returns all nodes, sorted by name. Raises Unsupported if the manager runs a release before 0.5."""
    found = msgspec.convert(client.post("/pyswarm/stacks/foreign", msgspec.to_builtins(query)), list[ForeignHost])
    return sorted(found, key=lambda host: host.hostname)


class NodeEngine:
    """Docker's API of one node's engine, for admins.

    Use ``newest_api`` to give a container its settings back: in the client's usual version of the API, an engine
    silently drops the settings that were added later.
    """

    def __init__(self, client: Client, node_id: str, *, newest_api: bool = False) -> None:
        self._client, self._newest_api = client, newest_api
        self.prefix = f"/pyswarm/nodes/{node_id}/engine"

    def get(self, path: str, **query: str) -> Any:
        """Sends a ``GET`` request."""
        return self._client.request("GET", self.prefix + path, query, newest_api=self._newest_api)

    def inspect_container(self, container_id: str) -> Any:
        """Returns a container with all its settings as they were given.

        Older versions of the API add the container's ID to its aliases. But only they show a configured MAC
        address, as ``Config.MacAddress``.
        """
        path = f"{self.prefix}/containers/{container_id}/json"
        inspected = self._client.request("GET", path, newest_api=True)
        if mac_address := self._client.get(path)["Config"].get("MacAddress"):
            inspected["Config"]["MacAddress"] = mac_address
        return inspected

    def stream(self, endpoint: str, **query: str) -> HttpReply:
        """Sends a ``GET`` request whose answer is no JSON."""
        return self._client.stream(self.prefix + endpoint, query)

    def post(self, path: str, body: Any = None, **query: str) -> Any:
        """Sends a ``POST`` request."""
        return self._client.request("POST", self.prefix + path, query, body, newest_api=self._newest_api)

    def delete(self, path: str, **query: str) -> Any:
        """Sends a ``DELETE`` request."""
        return self._client.delete(self.prefix + path, **query)
