"""The data plane as data: the names of devices, the desired state, the kernel's state, and the operations between
them.

Pure; the code that plans changes and the code that applies them to the kernel share it.
"""

import re

import msgspec

from pyswarm.common.types import NetworkTransport

ALIAS_PREFIX = "pyswarm:"
"""A network's VXLAN device has the alias ``pyswarm:<network id>``, by which it is recognized after a restart."""

RESOLVER_ADDR = "169.254.53.53"
"""The resolver's address. It is the same on every host, so that it can be written into a container's settings, and
link-local, so that no packet for it leaves the host."""

#: The port to which queries are sent.
RESOLVER_PORT = 53
#: The name that the resolver answers with its own address, so that checks can tell whether queries reach it.
RESOLVER_NAME = "resolver.pyswarm.internal"

EGRESS_DEVICE = "pswgw"
"""The egress bridge: containers leave the host through it."""

_VXLAN_NAME = re.compile(r"pswv[1-9][0-9]{0,7}")
_BRIDGE_NAME = re.compile(r"pswb[1-9][0-9]{0,7}")


class LocalNetwork(msgspec.Struct, frozen=True):
    """A cluster network that this host is attached to."""

    network_id: str
    name: str
    vni: int
    subnet: str
    gateway: str
    mtu: int
    transport: NetworkTransport = NetworkTransport.VXLAN
    internal: bool = False


def bridge_name(vni: int) -> str:
    """Returns the name of the bridge that the engine makes for the network with this VNI."""
    return f"pswb{vni}"


def vxlan_name(vni: int) -> str:
    """Returns the name of the VXLAN device of the network with this VNI."""
    return f"pswv{vni}"


def is_overlay_bridge(name: str) -> bool:
    """Returns whether the name is that of a cluster network's bridge: ``pswb<vni>``."""
    return _BRIDGE_NAME.fullmatch(name) is not None


def is_vxlan_device(name: str) -> bool:
    """Returns whether the name is that of a cluster network's VXLAN device: ``pswv<vni>``."""
    return _VXLAN_NAME.fullmatch(name) is not None


# --- desired ---


class Underlay(msgspec.Struct, frozen=True):
    """This host's data-path address and the device that has it. ``index`` is 0 for the loopback device."""

    addr: str
    index: int
    mtu: int
    name: str = ""


class VxlanParams(msgspec.Struct, frozen=True):
    """The settings of a VXLAN device that are fixed at its creation. A device with other settings has to be
    recreated.
    """

    vni: int
    local: str
    port: int
    link_index: int
    learning: bool = False
    #: Whether packets between hosts carry a UDP checksum over IPv4. The packets inside have their own checksums. A
    #: network card that can segment large packets inside a tunnel, but cannot checksum the outer packets as well,
    #: would leave the segmenting to the processor.
    udp_csum: bool = False
    #: Whether the device's socket is in the network namespace of the WireGuard tunnel.
    encrypted: bool = False


class TunnelDevice(msgspec.Struct, frozen=True):
    """The desired state of a device through which frames leave for other hosts."""

    name: str
    params: VxlanParams
    mtu: int
    alias: str
    mac: str = ""  # any, when empty


class PortFlags(msgspec.Struct, frozen=True):
    """The settings of the VXLAN device as a bridge port. With the defaults, the bridge learns no MAC from the
    port, floods nothing to it, and answers ARP itself.
    """

    learning: bool = False
    flood: bool = False
    mcast_flood: bool = False
    bcast_flood: bool = False
    neigh_suppress: bool = True


class Entries(msgspec.Struct, frozen=True):
    """The FDB and neighbour entries by which this host reaches a network's containers on other hosts."""

    fdb: dict[str, str]  # MAC -> its host's data-path address, or address in the WireGuard tunnel
    neighbours: dict[str, str]  # address -> MAC


class DesiredNetwork(msgspec.Struct, frozen=True):
    """The desired kernel state of one attached network. ``entries`` is None while this host has no state from
    etcd, or that state does not list the network. The present FDB and neighbour entries are then kept.
    """

    network: LocalNetwork
    vxlan: VxlanParams
    mtu: int
    entries: Entries | None
    flags: PortFlags = PortFlags()
    here: dict[str, str] = {}  # this host's containers: MAC -> address

    @property
    def bridge(self) -> str:
        """The name of the bridge that the Docker Engine makes for this network."""
        return bridge_name(self.network.vni)

    @property
    def device(self) -> str:
        """The name of the network's VXLAN device."""
        return vxlan_name(self.network.vni)

    @property
    def alias(self) -> str:
        """The interface alias, ``pyswarm:<network id>``, that marks the network's VXLAN device as pyswarm's."""
        return ALIAS_PREFIX + self.network.network_id


# --- kernel ---


NF_TABLES = ("iptables", "ip6tables")
"""The firewalls that a bridge can pass its frames through."""


class BridgeLink(msgspec.Struct, frozen=True):
    """The kernel's present state of a bridge. ``nf_call`` has the firewalls, such as ``iptables``, through which
    the bridge's own flags send its frames.
    """

    name: str
    index: int
    up: bool
    nf_call: frozenset[str] = frozenset()
    alias: str = ""


class VxlanLink(msgspec.Struct, frozen=True):
    """The kernel's present state of a VXLAN device. ``flags`` is None if the device is no bridge port."""

    name: str
    index: int
    params: VxlanParams
    mtu: int
    up: bool
    alias: str
    master_index: int
    flags: PortFlags | None
    mac: str = ""


class KernelNetwork(msgspec.Struct, frozen=True):
    """The kernel's present state of one network: its bridge, its VXLAN device, and its FDB and neighbour entries.

    An FDB destination begins with ``?`` if pyswarm would not have made its entry, for example because it is not
    permanent.
    """

    bridge: BridgeLink | None = None
    vxlan: VxlanLink | None = None
    fdb_self: dict[str, str] = {}  # MAC -> destination
    fdb_master: dict[str, bool] = {}  # MAC the bridge sends out of our port -> static, as we make it, or learned
    neighbours: dict[str, str] = {}  # permanent ones on the bridge
    loose: dict[str, str] = {}  # MAC of a container's interface whose other end is on no bridge -> that end's name


# --- operations ---


class KernelOp(msgspec.Struct, frozen=True):
    """The base class of the planned changes to the kernel's network state. Devices are given by name, as an index
    exists only once the device is created.
    """


class DeleteLink(KernelOp, frozen=True, tag=True):
    """The operation that removes a network device, and with it its FDB and neighbour entries."""

    device: str


class CreateBridge(KernelOp, frozen=True, tag=True):
    """The operation that creates a bridge like the engine's, and brings it up. ``addr`` is this host's address on
    it, with the prefix length.
    """

    device: str
    addr: str
    mtu: int
    alias: str


class CreateVxlan(KernelOp, frozen=True, tag=True):
    """The operation that creates a VXLAN device. The new device is down, and on no bridge."""

    device: str
    params: VxlanParams
    mtu: int
    alias: str
    mac: str = ""  # any, when empty


class SetLink(KernelOp, frozen=True, tag=True):
    """The operation that changes a device's MTU, alias, bridge (``master``) or up state. Fields that are None stay
    unchanged.
    """

    device: str
    mtu: int | None = None
    alias: str | None = None
    master: str | None = None
    up: bool | None = None


class SetPortFlags(KernelOp, frozen=True, tag=True):
    """The operation that sets a bridge port's flags for learning, flooding and ARP suppression."""

    device: str
    flags: PortFlags


class ClearBridgeNf(KernelOp, frozen=True, tag=True):
    """The operation that clears an overlay bridge's own netfilter flags, which would send its frames through
    iptables.
    """

    device: str


class PutFdbSelf(KernelOp, frozen=True, tag=True):
    """The operation that sets the FDB entry by which a VXLAN device sends frames for ``mac`` to the host
    ``dst``.
    """

    device: str
    mac: str
    dst: str


class DelFdbSelf(KernelOp, frozen=True, tag=True):
    """The operation that removes a VXLAN device's own FDB entry for ``mac``, which names the remote host."""

    device: str
    mac: str


class PutFdbMaster(KernelOp, frozen=True, tag=True):
    """The operation that sets the static FDB entry by which a bridge sends frames for ``mac`` to its VXLAN port
    ``device``.
    """

    device: str
    mac: str


class DelFdbMaster(KernelOp, frozen=True, tag=True):
    """The operation that removes the FDB entry by which a bridge sends frames for ``mac`` to its VXLAN port
    ``device``.
    """

    device: str
    mac: str


class PutNeighbour(KernelOp, frozen=True, tag=True):
    """The operation that sets a permanent neighbour (ARP) entry, which maps ``addr`` to ``mac`` on a device."""

    device: str
    addr: str
    mac: str


class DelNeighbour(KernelOp, frozen=True, tag=True):
    """The operation that removes the neighbour (ARP) entry for ``addr`` from a device."""

    device: str
    addr: str


LinkOp = DeleteLink | CreateBridge | CreateVxlan | SetLink | SetPortFlags | ClearBridgeNf
EntryOp = PutFdbSelf | DelFdbSelf | PutFdbMaster | DelFdbMaster | PutNeighbour | DelNeighbour
NetworkOp = LinkOp | EntryOp


class ArpRequest(msgspec.Struct, frozen=True):
    """An ARP request for ``addr`` that is sent to ``mac``, usually in order to probe a remote container.

    Such a probe is sent into ``bridge``, with ``asker``, the MAC of a local container, as its sender. The answer
    arrives at the device ``port``.
    """

    bridge: str
    port: str
    asker: str
    mac: str
    addr: str


class EntryEvent(msgspec.Struct, frozen=True):
    """A kernel notification that an FDB or neighbour entry of an overlay device was added (``present``) or
    removed.

    ``kind`` is ``self`` for a VXLAN device's own FDB, ``master`` for its bridge's FDB, or ``neighbour``. ``key``
    is a MAC for FDB entries, and an IP address for neighbours. ``value`` is the remote host's address for
    ``self``, empty for ``master``, and the MAC for a neighbour.
    """

    kind: str  # "self", "master" or "neighbour"
    present: bool
    key: str
    value: str
