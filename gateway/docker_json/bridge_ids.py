"""Translates the networks of a service spec that a client has named by their ID in this host's engine, as clients
do for the network ``host``.
"""

from collections.abc import Awaitable, Callable
from typing import TypeVar

from msgspec.structs import replace

from pyswarm.common.errors import NotFound, PermissionDenied
from pyswarm.common.types import ENGINE_NETWORKS, ServiceSpec
from pyswarm.gateway.backend import Backend
from pyswarm.gateway.engine_networks import cluster_network_id, local_networks

T = TypeVar("T")


async def on_engine_networks(
    backend: Backend, spec: ServiceSpec, send: Callable[[ServiceSpec], Awaitable[T]]
) -> T:
    """Calls ``send`` to store a service spec, and returns its result.

    If that raises NotFound, network IDs of this host's engine in the spec are replaced with the names or IDs that
    the cluster knows. If that changes the spec, ``send`` is called again.
    """
    try:
        return await send(spec)
    except NotFound:
        known = await _with_cluster_network_refs(backend, spec)
        if known == spec:
            raise
        return await send(known)


async def _with_cluster_network_refs(backend: Backend, spec: ServiceSpec) -> ServiceSpec:
    """Returns the spec with each network of this host's engine replaced by the cluster's name or ID for it. The
    bridge of an overlay network that the user may not see is not replaced. Raises PermissionDenied for a network
    that only this host has.
    """
    template = spec.task_template
    if not template.networks:
        return spec
    # The bridge of another stack's network must not tell a limited user that network's id.
    visible = {"", *(network.id for network in await (await backend.control()).list_networks())}
    local = [network for network in await local_networks(backend) if cluster_network_id(network) in visible]
    found = []
    for attachment in template.networks:
        target = attachment.target
        for network in local:
            if target not in (network["Id"], network["Name"]):
                continue
            name = network["Name"]
            if name not in ENGINE_NETWORKS and not cluster_network_id(network):
                raise PermissionDenied(
                    f"The network {name} cannot be used with services. Only networks scoped to the swarm can be "
                    "used, such as those created with the overlay driver."
                )
            target = cluster_network_id(network) or name
        found.append(replace(attachment, target=target))
    return replace(spec, task_template=replace(template, networks=tuple(found)))
