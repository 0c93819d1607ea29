"""The options of the bridge network that the engine makes for a cluster network on this host."""

import ipaddress
from typing import Any

from pyswarm.overlay.types.network import LocalNetwork, bridge_name


def engine_range(subnet: str) -> str | None:
    """Returns the last four addresses of a subnet as a CIDR range, from which the engine may allocate addresses by
    itself. Returns None if the subnet has fewer than eight addresses.

    Containers of the cluster always come with an address. If somebody makes the engine allocate an address, this
    range keeps it away from the beginning of the subnet, where the cluster's addresses start.
    """
    net = ipaddress.ip_network(subnet, strict=False)
    if net.prefixlen > net.max_prefixlen - 3:
        return None
    last = int(net.broadcast_address) - 3
    return f"{ipaddress.ip_address(last)}/{net.max_prefixlen - 2}"


def bridge_network_options(network: LocalNetwork) -> dict[str, Any]:
    """Returns the body for the engine's ``POST /networks/create``, without name and labels."""
    config = {"Subnet": network.subnet, "Gateway": network.gateway}
    if (ip_range := engine_range(network.subnet)) is not None:
        config["IPRange"] = ip_range
    return {
        "Driver": "bridge",
        "Internal": True,
        "EnableIPv6": False,  # the host's owner may have made it the default for new networks
        "IPAM": {"Driver": "default", "Config": [config]},
        "Options": {
            "com.docker.network.bridge.name": bridge_name(network.vni),
            "com.docker.network.driver.mtu": str(network.mtu),
        },
    }
