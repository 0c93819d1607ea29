"""The WireGuard tunnel as data: its addresses, and a device's configuration. Keys are in base64. Pure."""

import ipaddress

import msgspec

#: The number by which a host knows the tunnel's network namespace. The kernel gives others the lowest free one.
TUNNEL_NSID = 0x707377
TUNNEL_SUBNET = ipaddress.ip_network("169.254.208.0/20")
#: Room for one subnet of that size for each relay. The tunnel's namespace has no other network to collide with.
_RELAYED_SUBNETS = ipaddress.ip_network("10.0.0.0/8")

Endpoint = tuple[str, int]


def tunnel_addr(mesh_index: int) -> str:
    """Returns a host's address inside the tunnel."""
    return str(TUNNEL_SUBNET[mesh_index])


def relayed_addr(relay_index: int, mesh_index: int) -> str:
    """Returns a host's address inside the tunnel for packets through the relay with this mesh index."""
    return str(_RELAYED_SUBNETS[relay_index * TUNNEL_SUBNET.num_addresses + mesh_index])


class WireguardPeer(msgspec.Struct, frozen=True):
    """Another host. Without an ``endpoint``, the device keeps the one that it has or learns."""

    endpoint: Endpoint | None
    allowed_ips: tuple[str, ...]
    keepalive_s: int


class PeerStatus(msgspec.Struct, frozen=True):
    """A peer as the device has it. ``handshake_at_s`` counts from the epoch, and is 0 before the first."""

    peer: WireguardPeer
    handshake_at_s: int = 0
    received_bytes: int = 0
    sent_bytes: int = 0


class DeviceStatus(msgspec.Struct, frozen=True):
    """A device's configuration and counters; its peers by public key."""

    public_key: str = ""
    port: int = 0
    peers: dict[str, PeerStatus] = {}


class DeviceChange(msgspec.Struct, frozen=True):
    """Changes of a device, in this order. What is empty stays as it is."""

    private_key: bytes = b""
    port: int = 0
    remove: tuple[str, ...] = ()
    put: dict[str, WireguardPeer] = {}

    def __repr__(self) -> str:
        """Leaves out the private key."""
        return f"DeviceChange(port={self.port}, remove={self.remove}, put={self.put})"
