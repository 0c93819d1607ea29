"""Finds the containers' traffic that crosses public addresses without encryption. Pure."""

from pyswarm.common.network.host_addresses import is_public
from pyswarm.common.types import NetworkTransport
from pyswarm.common.types.status import ClearTraffic
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.allocator.transports import is_encrypted, wireguard_port


def clear_traffic(view: View) -> ClearTraffic | None:
    """Returns the nodes whose public addresses carry unencrypted traffic of containers, or None if there are no
    such nodes. A swarm of one node sends nothing. A swarm that was encrypted later counts until its older networks
    are replaced.
    """
    public = sorted(
        node.display_name
        for node in view.nodes.values()
        if node.effective_data_path_addr and is_public(node.effective_data_path_addr)
    )
    if not public or len(view.nodes) < 2:
        return None
    transports = {network.transport for network in view.networks.values()}
    if is_encrypted(view) and transports <= {NetworkTransport.ENCRYPTED}:
        return None
    return ClearTraffic(nodes=tuple(public), wireguard_port=wireguard_port(view))
