"""Ports and subnets that a deployment takes over from containers and bridges outside the swarm. Pure."""

from collections.abc import Callable
from typing import Any, NamedTuple

Spec = dict[str, Any]


class Takeover(NamedTuple):
    """``vacate`` frees the ``ports``, each a protocol and a number, and the subnets of the bridges with the names
    ``networks``. It also replaces the bridges ``external`` by overlay networks.
    It is called once nothing is left to prepare."""

    vacate: Callable[[], None]
    ports: frozenset[tuple[str, int]] = frozenset()
    networks: frozenset[str] = frozenset()
    external: frozenset[str] = frozenset()

    def network_before(self, spec: Spec) -> Spec:
        """The network as the leader can check it before that."""
        return {key: value for key, value in spec.items() if key != "IPAM" or spec["Name"] not in self.networks}

    def service_before(self, spec: Spec) -> Spec:
        """Likewise for a service."""
        attached = spec["TaskTemplate"].get("Networks", [])
        if (existing := [each for each in attached if each["Target"] not in self.external]) != attached:
            spec = {**spec, "TaskTemplate": {**spec["TaskTemplate"], "Networks": existing}}
        given = spec.get("EndpointSpec", {}).get("Ports", [])
        free = [
            port for port in given if (port.get("Protocol", "tcp"), port.get("PublishedPort")) not in self.ports
        ]
        return spec if free == given else {**spec, "EndpointSpec": {**spec["EndpointSpec"], "Ports": free}}
