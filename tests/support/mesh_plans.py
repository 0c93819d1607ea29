"""Clusters with published ports, and what the mesh of a host should be in them."""

import msgspec
from msgspec.structs import replace

from pyswarm.overlay.etcd.model import (
    EndpointEntry,
    NetworkEntry,
    NodeEntry,
    OverlayState,
    PublishedPort,
    ServiceEntry,
)
from pyswarm.overlay.mesh.plan import MeshHost, desired_mesh
from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.mesh import Mesh
from pyswarm.overlay.types.network import Underlay

UNDERLAY = Underlay("192.0.2.1", 2, 1500)
WEB = PublishedPort("tcp", 8080, 80)


def endpoint(host: int, node: int, *, ready: bool = True, service: str = "web") -> EndpointEntry:
    addr, node_id = f"10.0.0.{host}", f"n{node}"
    return EndpointEntry(
        f"t{host}", "ing", addr, "", node_id, service_id=service, service_name=service, ready=ready
    )


def state(*endpoints: EndpointEntry, nodes: int = 3, **ports: tuple[PublishedPort, ...]) -> OverlayState:
    """Returns an overlay state with these endpoints, and a service with published ports for each keyword in
    ``ports``, by default ``web``. Endpoints without ports of their own get those of their service.
    """
    services = ports or {"web": (WEB,)}
    endpoints = tuple(
        replace(e, ports=services.get(e.service_id, ())) if e.ports is msgspec.UNSET else e for e in endpoints
    )
    return OverlayState(
        nodes={f"n{i}": NodeEntry(f"n{i}", f"h{i}", f"192.0.2.{i}", i) for i in range(1, nodes + 1)},
        networks={"ing": NetworkEntry("ing", "ingress", 4096, "10.0.0.0/24", "10.0.0.1", 1450)},
        endpoints={(e.network_id, e.endpoint_id): e for e in endpoints},
        services={
            name: ServiceEntry(name, name, ports=published, mesh_network_id="ing")
            for name, published in services.items()
        },
    )


def desired(what: OverlayState, node: str = "n1", **egress_addrs: str) -> Mesh:
    """Returns the routing mesh that ``node`` should have in this state. By default a task at 10.0.0.5 has the
    address 172.18.0.5 on the egress bridge.
    """
    ways = {e.endpoint_id: e.addr.replace("10.0.0.", "172.18.0.") for e in what.endpoints.values()}
    here = MeshHost(node, UNDERLAY, Vxlan(), {**ways, **egress_addrs}, ("172.18.0.1/16",))
    return desired_mesh(what, here)
