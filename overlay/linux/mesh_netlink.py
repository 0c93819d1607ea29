"""Reads the routing mesh's network devices, routes, routing rules and sysctl settings from the kernel, and applies
planned changes to them. Blocking, for one worker thread.
"""

import itertools
import socket
from collections.abc import Iterable, Sequence

from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.linkchanges import LinkChanges
from pyswarm.overlay.linux.links import find_underlay, index_of
from pyswarm.overlay.linux.networks import Kernel
from pyswarm.overlay.linux.policies import change_policies, our_policies
from pyswarm.overlay.linux.routing import change_routing, our_routes, our_rules
from pyswarm.overlay.linux.settings import read_setting, write_setting
from pyswarm.overlay.linux.taps import change_link, tunnel_links
from pyswarm.overlay.types.mesh import (
    DelAddr,
    DelPolicy,
    DelRoute,
    DelRule,
    KernelMesh,
    MeshDeviceState,
    MeshOp,
    PutAddr,
    PutPolicy,
    PutRoute,
    PutRule,
    SetSetting,
)
from pyswarm.overlay.types.names import BLACKHOLE_PRIORITY, DEVICES, EGRESS_BRIDGES, FORWARDING
from pyswarm.overlay.types.network import (
    CreateVxlan,
    DeleteLink,
    DelFdbSelf,
    DelNeighbour,
    PutFdbSelf,
    PutNeighbour,
    SetLink,
    Underlay,
    VxlanLink,
    is_vxlan_device,
)

_EEXIST, _EADDRNOTAVAIL = 17, 99
_ROUTING = (PutRule, DelRule, PutRoute, DelRoute)
_ENTRIES = (PutFdbSelf, DelFdbSelf, PutNeighbour, DelNeighbour)
_SETTINGS = (
    *(
        (device, name)
        for device in DEVICES
        for name in ("rp_filter", "src_valid_mark", "route_localnet", "forwarding")
    ),
    *((bridge, name) for bridge in EGRESS_BRIDGES for name in ("route_localnet", "forwarding")),
    FORWARDING,
)


class MeshNetlink:
    """Reads and changes the routing mesh's state in the kernel through the given netlink sockets: network devices,
    addresses, routes, routing rules, XFRM policies and sysctl settings. It does not handle nftables.
    """

    def __init__(self, changes: LinkChanges, route: rtnetlink.RouteSocket) -> None:
        self._changes = changes
        self._route = route
        self._entries = Kernel(changes, route)

    def underlay(self, addr: str) -> Underlay:
        """Returns the index, MTU and name of the network interface that has ``addr``, this host's data-path
        address. Raises OverlayError if no interface has the address.
        """
        return find_underlay(self._route, addr)

    def egress_subnets(self) -> dict[str, list[str]]:
        """Returns the IPv4 addresses with prefix length, such as ``172.18.0.1/16``, of each egress bridge
        (``pswgw`` and ``docker_gwbridge``), by the bridge's name. A bridge that does not exist is left out.
        """
        subnets: dict[int, list[str]] = {}
        for holder, addr, prefix_length in self._route.held_addresses(socket.AF_INET):
            subnets.setdefault(holder, []).append(f"{addr}/{prefix_length}")
        indexes = {bridge: index_of(bridge) for bridge in EGRESS_BRIDGES}
        return {bridge: subnets.get(index, []) for bridge, index in indexes.items() if index is not None}

    def attached(self) -> frozenset[int]:
        """Returns the VNIs of the cluster's networks that have a VXLAN device on this host."""
        links = tunnel_links(self._route).values()
        return frozenset(link.params.vni for link in links if is_vxlan_device(link.name))

    def read_state(self) -> KernelMesh:
        """Returns the routing mesh as it is in the kernel: its VXLAN devices, routing rules, routes and XFRM
        policies, and the sysctl settings that it depends on.
        """
        links = tunnel_links(self._route)
        clear, encrypted = (self.read_device(links.get(name)) for name in DEVICES)
        rules = our_rules(self._route)
        # XFRM policies exist only together with the blackhole rule. Always asking for them would load a kernel
        # module on every host.
        has_policies = any(rule.priority == BLACKHOLE_PRIORITY for rule in rules)
        return KernelMesh(
            link=clear.link,
            addrs=clear.addrs,
            fdb=clear.fdb,
            neighbours=clear.neighbours,
            encrypted=encrypted,
            rules=rules,
            routes=our_routes(self._route, self.indexes()),
            policies=our_policies() if has_policies else frozenset(),
            settings=self.settings(),
        )

    def read_device(self, link: VxlanLink | None) -> MeshDeviceState:
        """Returns the state of a VXLAN device: its addresses, FDB entries and neighbour entries. The state is
        empty if ``link`` is None.
        """
        if link is None:
            return MeshDeviceState()
        held = self._route.held_addresses(socket.AF_INET)
        addrs = frozenset(addr for index, addr, _ in held if index == link.index)
        return MeshDeviceState(
            link, addrs, self._entries.destinations(link.index), self._entries.neighbours(link.index)
        )

    def settings(self) -> dict[tuple[str, str], str]:
        """Returns the current values of the sysctl settings that the mesh depends on, by device and name."""
        return dict(_settings())

    def indexes(self) -> dict[str, int]:
        """Returns the interface index of each existing network device of the routing mesh, by name."""
        return {name: index for name in DEVICES if (index := index_of(name))}

    def addresses(self) -> set[str]:
        """Returns the IPv4 addresses of this host."""
        return self._route.addresses()

    def apply(self, ops: Sequence[MeshOp]) -> None:
        """Applies ``ops`` to the kernel in their order. Successive FDB and neighbour entries are sent as a batch,
        and so are successive routes and rules.
        """
        for kind, group in itertools.groupby(ops, _batch):
            batch = list(group)
            if kind == "routing":
                change_routing(self._route, [op for op in batch if isinstance(op, _ROUTING)], self.indexes())
            elif kind == "entries":
                self._entries.apply([op for op in batch if isinstance(op, _ENTRIES)])
            else:
                for op in batch:
                    self._apply(op)

    def _apply(self, op: MeshOp) -> None:
        match op:
            case CreateVxlan() | DeleteLink() | SetLink():
                change_link(self._changes, op)
            case PutAddr(device=device, addr=addr):
                self._changes.change_addr("add", device, addr, _EEXIST)
            case DelAddr(device=device, addr=addr):
                self._changes.change_addr("del", device, addr, _EADDRNOTAVAIL)
            case PutPolicy() | DelPolicy():
                change_policies([op])
            case SetSetting(device=device, name=name, value=value):
                write_setting(device, name, value)


def _batch(op: MeshOp) -> str:
    """Returns the kind of netlink batch in which an operation is sent: ``"routing"`` for routes and routing rules,
    ``"entries"`` for FDB and neighbour entries, or an empty string for an operation that is applied alone.
    """
    if isinstance(op, _ROUTING):
        return "routing"
    return "entries" if isinstance(op, _ENTRIES) else ""


def _settings() -> Iterable[tuple[tuple[str, str], str]]:
    for device, name in _SETTINGS:
        if (value := read_setting(device, name)) is not None:
            yield (device, name), value
