"""Chooses the network on which the routing mesh reaches a service, and creates the ingress network. Published
ports and domains use the ingress network for services that have no network of their own.
"""

from typing import Final

from pyswarm.common.domains.labels import read_spec
from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.types import ENGINE_NETWORKS, Network, NetworkSpec, PortConfig, ServiceSpec
from pyswarm.manager.consensus.state.transaction import Transaction
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.allocator.subnets import allocate_network

INGRESS: Final = NetworkSpec(name="ingress", ingress=True)


def ingress_network(view: View) -> Network | None:
    """Returns the cluster's ingress network, or None if it has none. There is at most one."""
    return next((network for network in view.networks.values() if network.spec.ingress), None)


def ingress_ports(spec: ServiceSpec) -> list[PortConfig]:
    """Returns the ports that a service publishes in ``ingress`` mode, which is on every node."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    return [port for port in ports if port.publish_mode == "ingress"]


def uses_mesh(spec: ServiceSpec) -> bool:
    """Returns whether the service uses the routing mesh, because it has a port in ``ingress`` mode or a domain."""
    return bool(ingress_ports(spec) or read_spec(spec).domains)


def mesh_network(view: View, spec: ServiceSpec) -> str:
    """Returns the ID of the network on which the routing mesh reaches the service's tasks: its first network, or
    else the ingress network. Returns an empty string for a service that does not use the mesh, and raises an error
    if the mesh could not reach it.
    """
    if not uses_mesh(spec):
        return ""
    if attached := spec.task_template.networks:
        _require_reachable(view, spec)
        return attached[0].target
    network = ingress_network(view)
    if network is None:
        raise FailedPrecondition("service needs ingress network, but no ingress network is present")
    return network.id


def _require_reachable(view: View, spec: ServiceSpec) -> None:
    """Raises InvalidArgument if the HTTPS proxy could not reach a service that has a domain but no port in
    ``ingress`` mode: because its first network is ``host``, ``none`` or ``bridge``, or because all its networks
    are internal.

    The routing mesh reaches a task on the egress bridge. A published port connects a task to that bridge. A domain
    must not silently do that to a service on internal networks.
    """
    if ingress_ports(spec):
        return
    targets = [attachment.target for attachment in spec.task_template.networks]
    if targets[0] in ENGINE_NETWORKS:
        raise InvalidArgument(f"network {targets[0]} cannot be combined with a domain: use an overlay network")
    networks = [view.networks.get(target) for target in targets]
    if all(network is not None and network.spec.internal for network in networks):
        raise InvalidArgument(
            "the proxy cannot reach a service that has only internal networks: add a network that is not internal"
        )


def ensure_ingress(tx: Transaction, spec: ServiceSpec, network_id: str) -> None:
    """Creates the ingress network, with ``network_id``, if a service of this spec needs it and there is none. A
    user may have removed it."""
    if uses_mesh(spec) and not spec.task_template.networks and ingress_network(tx.view) is None:
        tx.create(allocate_network(tx.view, Network(id=network_id, spec=INGRESS)))
