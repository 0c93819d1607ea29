"""Asks the hosts for their containers and networks that do not belong to the swarm, and sends requests to their
engines.
"""

from typing import Any

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.http import HttpReply
from pyswarm.common.docker.foreign import ForeignHost, ForeignQuery

_EVERYTHING = ForeignQuery()


def foreign_hosts(client: Client, query: ForeignQuery = _EVERYTHING) -> list[ForeignHost]:
    """Returns all nodes, sorted by name, each with its containers outside the swarm that match the query. An admin
    also gets each node's networks outside the swarm. A node that cannot be asked has the reason in ``error``.
    """
    found = msgspec.convert(client.post("/pyswarm/stacks/foreign", msgspec.to_builtins(query)), list[ForeignHost])
    return sorted(found, key=lambda host: host.hostname)


class NodeEngine:
    """A client for the Docker API of one node's engine, which it reaches through a manager. Only admins may use
    it.

    Use ``newest_api`` to give a container its settings back: in the client's usual version of the API, an engine
    silently drops the settings that were added later.
    """

    def __init__(self, client: Client, node_id: str, *, newest_api: bool = False) -> None:
        self._client, self._newest_api = client, newest_api
        self.prefix = f"/pyswarm/nodes/{node_id}/engine"

    def get(self, path: str, **query: str) -> Any:
        """Sends a ``GET`` request to the node's engine, and returns the decoded answer."""
        return self._client.request("GET", self.prefix + path, query, newest_api=self._newest_api)

    def inspect_container(self, container_id: str) -> Any:
        """Returns the inspection of a container, with all its settings as they were given.

        It combines two versions of the API. Older versions add the container's ID to its aliases, but only they
        show a configured MAC address, as ``Config.MacAddress``.
        """
        path = f"{self.prefix}/containers/{container_id}/json"
        inspected = self._client.request("GET", path, newest_api=True)
        if mac_address := self._client.get(path)["Config"].get("MacAddress"):
            inspected["Config"]["MacAddress"] = mac_address
        return inspected

    def stream(self, endpoint: str, **query: str) -> HttpReply:
        """Sends a ``GET`` request to the node's engine, and returns the reply unread, for an answer that is not
        JSON.
        """
        return self._client.stream(self.prefix + endpoint, query)

    def post(self, path: str, body: Any = None, **query: str) -> Any:
        """Sends a ``POST`` request to the node's engine, and returns the decoded answer."""
        return self._client.request("POST", self.prefix + path, query, body, newest_api=self._newest_api)

    def delete(self, path: str, **query: str) -> Any:
        """Sends a ``DELETE`` request to the node's engine."""
        return self._client.delete(self.prefix + path, **query)
