"""The rules for the fixed addresses of services that the client and the managers share. Pure."""

from ipaddress import IPv4Address, IPv4Network
from typing import Final

#: An auxiliary address of a network whose name begins with this is kept free for the services of the network's
#: stack. So no task gets the address by chance before its service exists.
RESERVATION_PREFIX: Final = "pyswarm.service."
ONE_REPLICA_REASON: Final = "a fixed address is for a service with one replica"


def why_unusable(text: str, subnet: str, gateway: str = "") -> str:
    """Returns why no container can have the address ``text`` on a network with this subnet and gateway, in words
    that can follow the address. Returns "" if a container can have it.
    """
    try:
        address = IPv4Address(text)
    except ValueError:
        return "is not an IPv4 address"
    network = IPv4Network(subnet)
    if address not in network:
        return f"is outside the subnet {subnet}"
    if address in (network.network_address, network.broadcast_address):
        return f"is the first or last address of the subnet {subnet}"
    return "is the gateway's address" if text == gateway else ""
