"""The mesh on one host as data: the desired state, the kernel's state, and the operations between them. Pure."""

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
    """A routing rule. ``action``: ``lookup`` in table ``target``, ``goto`` priority ``target``, ``blackhole``,
    ``unreachable`` or ``nop``. ``src`` and ``dst`` are subnets."""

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
    """A route through ``device`` to ``dst`` (an address; ``0.0.0.0`` is everything): through the host with
    the mesh address ``via``, or directly if that is empty. Without a device it is a blackhole."""

    table: int
    dst: str
    via: str = ""
    src: str = ""
    device: str = MESH_DEVICE

    @property
    def key(self) -> tuple[int, str]:
        """Identifies the route: a table holds one to each destination."""
        return self.table, self.dst


class MeshBackend(msgspec.Struct, frozen=True):
    """A task that may still run, with its address on the network and the port that it listens on. ``egress_addr``
    is the address of a local task on the egress bridge. A task that is not ``ready`` gets no new connections, but
    keeps those it has."""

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
    def ready(self) -> tuple[MeshBackend, ...]:
        """The tasks that get new connections."""
        ready = tuple(backend for backend in self.backends if backend.ready)
        local = tuple(backend for backend in ready if backend.egress_addr) if self.prefer_local else ()
        return local or ready


class MeshLink(msgspec.Struct, frozen=True):
    """The mesh's device: ``addr`` is this host's address on it."""

    device: TunnelDevice
    addr: str


class BlockPolicy(msgspec.Struct, frozen=True, order=True):
    """The host forwards no packet from (``outbound``) or to ``subnet`` unless the mesh's table has marked it."""

    subnet: str
    outbound: bool


class MeshDevice(msgspec.Struct, frozen=True):
    """A device of the mesh, if the host needs it, with its entries for the other hosts."""

    link: MeshLink | None = None
    fdb: dict[str, str] = {}  # MAC -> underlay address of its host
    neighbours: dict[str, str] = {}  # address in the mesh -> MAC


class Mesh(MeshDevice, frozen=True):
    """This host's part of the mesh: the clear device, and the rest. While nothing is published it consists of the
    ``guard``, which protects all networks, and of the routes to the other hosts."""

    encrypted: MeshDevice = MeshDevice()
    rules: frozenset[MeshRule] = frozenset()
    routes: frozenset[MeshRoute] = frozenset()
    policies: frozenset[BlockPolicy] = frozenset()
    table: NftTable | None = None
    publications: tuple[Publication, ...] = ()
    guard: NftTable | None = None
    proxy_routes: tuple[ProxyRoute, ...] = ()


class MeshDeviceState(msgspec.Struct, frozen=True):
    """What the kernel has of a device of the mesh."""

    link: VxlanLink | None = None
    addrs: frozenset[str] = frozenset()
    fdb: dict[str, str] = {}
    neighbours: dict[str, str] = {}


class KernelMesh(MeshDeviceState, frozen=True):
    """What the kernel has of the mesh: the clear device, and the rest. ``settings`` are the relevant ones of the
    mesh's devices, of the egress bridges, and of all devices: (device, name) -> value."""

    encrypted: MeshDeviceState = MeshDeviceState()
    rules: tuple[MeshRule, ...] = ()
    routes: tuple[MeshRoute, ...] = ()
    policies: frozenset[BlockPolicy] = frozenset()
    settings: dict[tuple[str, str], str] = {}


class PutPolicy(KernelOp, frozen=True, tag=True):
    """Adds a forwarding policy."""

    policy: BlockPolicy


class DelPolicy(KernelOp, frozen=True, tag=True):
    """Removes a forwarding policy."""

    policy: BlockPolicy


class PutAddr(KernelOp, frozen=True, tag=True):
    """Adds an address to a device."""

    device: str
    addr: str


class DelAddr(KernelOp, frozen=True, tag=True):
    """Removes an address from a device."""

    device: str
    addr: str


class PutRule(KernelOp, frozen=True, tag=True):
    """Adds a routing rule."""

    rule: MeshRule


class DelRule(KernelOp, frozen=True, tag=True):
    """Removes a routing rule."""

    rule: MeshRule


class PutRoute(KernelOp, frozen=True, tag=True):
    """Adds a route, or replaces the one to the same destination."""

    route: MeshRoute


class DelRoute(KernelOp, frozen=True, tag=True):
    """Removes a route."""

    route: MeshRoute


class SetSetting(KernelOp, frozen=True, tag=True):
    """Changes a setting of a device (``net.ipv4.conf``)."""

    device: str
    name: str
    value: str


RoutingOp = PutRule | DelRule | PutRoute | DelRoute
MeshOp = (
    CreateVxlan | DeleteLink | SetLink | PutAddr | DelAddr | PutFdbSelf | DelFdbSelf | PutNeighbour | DelNeighbour
    | RoutingOp | SetSetting | PutPolicy | DelPolicy
)  # fmt: skip
