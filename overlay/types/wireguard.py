"""The WireGuard tunnel as data: its addresses, and a device's configuration. Keys are in base64. Pure."""

import ipaddress

import msgspec

#: The number by which a host knows the tunnel's network namespace. The kernel gives others the lowest free one.
TUNNEL_NSID = 0x707377
TUNNEL_SUBNET = ipaddress.ip_network("169.254.208.0/20")
#: The range from which each relay gets a subnet of the size of ``TUNNEL_SUBNET``. The tunnel's namespace has no
#: other network to collide with.
_RELAYED_SUBNETS = ipaddress.ip_network("10.0.0.0/8")

Endpoint = tuple[str, int]


def tunnel_addr(mesh_index: int) -> str:
    """Returns a host's address inside the WireGuard tunnel, derived from its number in the routing mesh
    (``mesh_index``).
    """
    return str(TUNNEL_SUBNET[mesh_index])


def relayed_addr(relay_index: int, mesh_index: int) -> str:
    """Returns the address inside the WireGuard tunnel at which a host is reached through a manager that relays its
    packets. ``mesh_index`` and ``relay_index`` are the numbers of that host and that manager in the routing mesh.
    """
    return str(_RELAYED_SUBNETS[relay_index * TUNNEL_SUBNET.num_addresses + mesh_index])


class WireguardPeer(msgspec.Struct, frozen=True):
    """The WireGuard configuration for one other host. Without an ``endpoint``, the device keeps the endpoint that
    it has or learns.
    """

    endpoint: Endpoint | None
    allowed_ips: tuple[str, ...]
    keepalive_s: int


class PeerStatus(msgspec.Struct, frozen=True):
    """The present state of a WireGuard peer: its configuration, last handshake and byte counters.
    ``handshake_at_s`` is a Unix time, and 0 before the first handshake.
    """

    peer: WireguardPeer
    handshake_at_s: int = 0
    received_bytes: int = 0
    sent_bytes: int = 0


class DeviceStatus(msgspec.Struct, frozen=True):
    """The present state of a WireGuard device: its public key, its port, and its peers by their public keys."""

    public_key: str = ""
    port: int = 0
    peers: dict[str, PeerStatus] = {}


class DeviceChange(msgspec.Struct, frozen=True):
    """A change to a WireGuard device: a new private key, a new port, peers to remove, and peers to add or update,
    applied in this order. An empty field changes nothing.
    """

    private_key: bytes = b""
    port: int = 0
    remove: tuple[str, ...] = ()
    put: dict[str, WireguardPeer] = {}

    def __repr__(self) -> str:
        """Returns the representation without the private key, which must not reach a log."""
        return f"DeviceChange(port={self.port}, remove={self.remove}, put={self.put})"
