"""The routing mesh on one host as data: the desired state, the kernel's state, and the operations between them.
Pure.
"""

import msgspec

from pyswarm.overlay.types.network import (
    CreateVxlan,
    DeleteLink,
    DelFdbSelf,
    DelNeighbour,
    KernelOp,
    PutFdbSelf,
    PutNeighbour,
    SetLink,
    TunnelDevice,
    VxlanLink,
)
from pyswarm.overlay.types.nftables import NftTable
from pyswarm.overlay.types.proxy import ProxyRoute

MESH_DEVICE = "pswin"


class MeshRule(msgspec.Struct, frozen=True):
    """A policy routing rule, as ``ip rule`` shows it.

    ``action`` is ``lookup`` (in the table ``target``), ``goto`` (to the priority ``target``), ``blackhole``,
    ``unreachable`` or ``nop``. ``src`` and ``dst`` are subnets.
    """

    priority: int
    action: str
    target: int = 0
    mark: int = 0
    mask: int = 0
    invert: bool = False
    device: str = ""
    src: str = ""
    dst: str = ""


class MeshRoute(msgspec.Struct, frozen=True):
    """A kernel route to the address ``dst`` through ``device``; ``0.0.0.0`` stands for the default route.

    ``via`` is the next host's address in the routing mesh, or empty for a direct route. A route without a device
    is a blackhole.
    """

    table: int
    dst: str
    via: str = ""
    src: str = ""
    device: str = MESH_DEVICE

    @property
    def key(self) -> tuple[int, str]:
        """The table and destination, which identify the route: a table holds one route to each destination."""
        return self.table, self.dst


class MeshBackend(msgspec.Struct, frozen=True):
    """A task behind a published port, with its address on the network and the port that it listens on.

    ``egress_addr`` is set for a task of this host, and is its address on the egress bridge, which connects
    containers to the outside. A task that is not ``ready`` may still run: it gets no new connections and loses its
    UDP flows, but keeps its open TCP connections.
    """

    addr: str
    port: int
    egress_addr: str = ""
    ready: bool = True


class Publication(msgspec.Struct, frozen=True):
    """A published port and the tasks behind it. With ``prefer_local``, new connections go only to local tasks
    while some of them are ready."""

    protocol: str
    published: int
    backends: tuple[MeshBackend, ...]
    prefer_local: bool = False

    @property
    def has_local_task(self) -> bool:
        """Whether any task behind this published port, ready or not, runs on this host."""
        return any(backend.egress_addr for backend in self.backends)

    @property
    def ready(self) -> tuple[MeshBackend, ...]:
        """The tasks that get new connections to this published port: all ready tasks, or with ``prefer_local``
        only this host's ready tasks if it has any.
        """
        ready = tuple(backend for backend in self.backends if backend.ready)
        local = tuple(backend for backend in ready if backend.egress_addr) if self.prefer_local else ()
        return local or ready


class MeshLink(msgspec.Struct, frozen=True):
    """A desired tunnel device, of the routing mesh or for DRBD replication, with this host's address ``addr`` on
    it.
    """

    device: TunnelDevice
    addr: str


class BlockPolicy(msgspec.Struct, frozen=True, order=True):
    """An XFRM policy that blocks the forwarding of packets from (``outbound``) or to ``subnet``, unless the
    routing mesh's nftables table has marked them.
    """

    subnet: str
    outbound: bool


class PortPolicy(msgspec.Struct, frozen=True):
    """An XFRM policy that blocks the packets to ``ports`` in the subnet ``dst``, unless they have a mark of
    pyswarm. It applies either to forwarded packets or to those for the host's own sockets. The kernel compares the
    address and the port that a packet had before they were translated.
    """

    protocol: str
    #: A policy has a port and a mask. So the range's length is a power of two, which divides its first port.
    ports: range
    dst: str
    is_forwarded: bool


class MeshDevice(msgspec.Struct, frozen=True):
    """The desired state of one tunnel device, of the routing mesh or for DRBD replication, with its FDB and
    neighbour entries for the other hosts. ``link`` is None if this host does not need the device.
    """

    link: MeshLink | None = None
    fdb: dict[str, str] = {}  # MAC -> its host's data-path address, or address in the WireGuard tunnel
    neighbours: dict[str, str] = {}  # address in the mesh -> MAC


class Mesh(MeshDevice, frozen=True):
    """The desired state of the routing mesh on this host: devices, routing, nftables tables and published ports.
    The inherited fields describe the unencrypted device.

    ``table`` is the mesh's own nftables table. It is None while nothing needs it, such as a published port, a
    domain or a local task on an encrypted network. Even then, the mesh has devices and routes if there are other
    hosts to reach, and it has ``guard``, the firewall table that protects all networks.
    """

    encrypted: MeshDevice = MeshDevice()
    rules: frozenset[MeshRule] = frozenset()
    routes: frozenset[MeshRoute] = frozenset()
    policies: frozenset[BlockPolicy] = frozenset()
    table: NftTable | None = None
    publications: tuple[Publication, ...] = ()
    guard: NftTable | None = None
    proxy_routes: tuple[ProxyRoute, ...] = ()


class MeshDeviceState(msgspec.Struct, frozen=True):
    """The kernel's present state of one tunnel device of the routing mesh: the device, its addresses, and its FDB
    and neighbour entries.
    """

    link: VxlanLink | None = None
    addrs: frozenset[str] = frozenset()
    fdb: dict[str, str] = {}
    neighbours: dict[str, str] = {}


class KernelMesh(MeshDeviceState, frozen=True):
    """The kernel's present state of the routing mesh: devices, routing, XFRM policies and sysctl settings. The
    inherited fields describe the unencrypted device.

    ``settings`` maps (device, name) to the value of the sysctl ``net.ipv4.conf.<device>.<name>``. It covers the
    mesh's devices, the bridges that connect containers to the outside, and ``all``.
    """

    encrypted: MeshDeviceState = MeshDeviceState()
    rules: tuple[MeshRule, ...] = ()
    routes: tuple[MeshRoute, ...] = ()
    policies: frozenset[BlockPolicy] = frozenset()
    settings: dict[tuple[str, str], str] = {}


class PutPolicy(KernelOp, frozen=True, tag=True):
    """The operation that adds an XFRM policy which blocks forwarding for a subnet."""

    policy: BlockPolicy


class DelPolicy(KernelOp, frozen=True, tag=True):
    """The operation that removes an XFRM policy which blocks forwarding for a subnet."""

    policy: BlockPolicy


class PutAddr(KernelOp, frozen=True, tag=True):
    """The operation that adds an IP address to a device."""

    device: str
    addr: str


class DelAddr(KernelOp, frozen=True, tag=True):
    """The operation that removes an IP address from a device."""

    device: str
    addr: str


class PutRule(KernelOp, frozen=True, tag=True):
    """The operation that adds a policy routing rule."""

    rule: MeshRule


class DelRule(KernelOp, frozen=True, tag=True):
    """The operation that removes a policy routing rule."""

    rule: MeshRule


class PutRoute(KernelOp, frozen=True, tag=True):
    """The operation that adds a route, or replaces the route to the same destination in its table."""

    route: MeshRoute


class DelRoute(KernelOp, frozen=True, tag=True):
    """The operation that removes a route."""

    route: MeshRoute


class SetSetting(KernelOp, frozen=True, tag=True):
    """The operation that sets the sysctl ``net.ipv4.conf.<device>.<name>``."""

    device: str
    name: str
    value: str


RoutingOp = PutRule | DelRule | PutRoute | DelRoute
MeshOp = (
    CreateVxlan | DeleteLink | SetLink | PutAddr | DelAddr | PutFdbSelf | DelFdbSelf | PutNeighbour | DelNeighbour
    | RoutingOp | SetSetting | PutPolicy | DelPolicy
)  # fmt: skip
