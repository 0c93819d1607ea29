"""Ports and subnets that a deployment takes over from containers and bridges outside the swarm. Pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.shared.json_objects import without_keys

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import NetworkSpec
    from pyswarm.cli.api.types.specs import NetworkAttachmentConfig, ServiceSpec


class MoveInResources(NamedTuple):
    """The ports and networks that a deployment takes over from Docker Compose, with the function that frees them.

    ``vacate`` frees the ``ports``, each a protocol and a number, and the subnets of the bridges with the names
    ``networks``. It also replaces the bridges ``external`` by overlay networks. It is called after the checks and
    the builds, just before the deployment's plan is carried out.
    """

    vacate: Callable[[], None]
    ports: frozenset[tuple[str, int]] = frozenset()
    networks: frozenset[str] = frozenset()
    external: frozenset[str] = frozenset()
    #: Whether ``vacate`` stops containers, whose names on overlay networks the services may then take.
    stops_containers: bool = False

    def network_before(self, spec: NetworkSpec) -> NetworkSpec:
        """Returns a network's spec without its subnets if a bridge of Docker Compose still holds them, so that the
        leader can check the spec before they are freed.
        """
        return without_keys(spec, ["IPAM"]) if spec["Name"] in self.networks else spec

    def service_before(self, spec: ServiceSpec) -> ServiceSpec:
        """Returns a service's spec without the ports and addresses that Docker Compose's containers still hold,
        and without the external networks that are still bridges. So the leader can check the spec
        before these are freed.
        """
        attached = spec["TaskTemplate"].get("Networks", [])
        existing = [
            self._attachment_before(network) for network in attached if network["Target"] not in self.external
        ]
        if existing != attached:
            spec = {**spec, "TaskTemplate": {**spec["TaskTemplate"], "Networks": existing}}
        given = spec.get("EndpointSpec", {}).get("Ports", [])
        free = [
            port for port in given if (port.get("Protocol", "tcp"), port.get("PublishedPort")) not in self.ports
        ]
        return spec if free == given else {**spec, "EndpointSpec": {**spec["EndpointSpec"], "Ports": free}}

    def _attachment_before(self, attached: NetworkAttachmentConfig) -> NetworkAttachmentConfig:
        is_held = attached["Target"] in self.networks
        return without_keys(attached, ["IPv4Address"]) if is_held else attached
