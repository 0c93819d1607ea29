"""When the routing mesh uses the WireGuard tunnel."""

import pytest

from pyswarm.common.types import NetworkTransport
from pyswarm.overlay.etcd.model import NetworkEntry, NodeEntry, OverlayState
from pyswarm.overlay.mesh.plan import MeshHost, desired_mesh
from pyswarm.overlay.transport.encrypted import Encrypted
from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.network import Underlay


@pytest.mark.parametrize("transport", list(NetworkTransport))
def test_hosts_with_keys_have_the_encrypted_device_only_while_the_tunnel_runs(transport: NetworkTransport) -> None:
    nodes = {
        f"n{index}": NodeEntry(f"n{index}", f"h{index}", f"192.0.2.{index}", index, wireguard_key=f"key{index}")
        for index in (1, 2)
    }
    network = NetworkEntry("net", "app", 4097, "10.0.1.0/24", "10.0.1.1", 1370, transport=transport)
    here = MeshHost("n1", Underlay("192.0.2.1", 2, 1500), Vxlan(), encrypted=Encrypted())

    mesh = desired_mesh(OverlayState(nodes=nodes, networks={"net": network}), here)

    assert mesh.link is not None
    assert (mesh.encrypted.link is not None) == (transport is NetworkTransport.ENCRYPTED)
