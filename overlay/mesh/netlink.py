"""Reads everything that the kernel has of the mesh, and carries out a plan. Blocking, for one worker thread."""

import itertools
import socket
from collections.abc import Iterable, Sequence

from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.linkchanges import LinkChanges
from pyswarm.overlay.linux.links import find_underlay, index_of
from pyswarm.overlay.linux.networks import Kernel
from pyswarm.overlay.linux.settings import read_setting, write_setting
from pyswarm.overlay.linux.taps import change_link, tunnel_links
from pyswarm.overlay.mesh.names import DEVICE, EGRESS_BRIDGES, FORWARDING
from pyswarm.overlay.mesh.routing import change_routing, our_routes, our_rules
from pyswarm.overlay.types.mesh import (
    DelAddr,
    DelRoute,
    DelRule,
    KernelMesh,
    MeshOp,
    PutAddr,
    PutRoute,
    PutRule,
    SetSetting,
)
from pyswarm.overlay.types.network import (
    CreateVxlan,
    DeleteLink,
    DelFdbSelf,
    DelNeighbour,
    PutFdbSelf,
    PutNeighbour,
    SetLink,
    Underlay,
    is_vxlan_device,
)

_EEXIST, _EADDRNOTAVAIL = 17, 99
_ROUTING = (PutRule, DelRule, PutRoute, DelRoute)
_ENTRIES = (PutFdbSelf, DelFdbSelf, PutNeighbour, DelNeighbour)
_SETTINGS = (
    *((DEVICE, name) for name in ("rp_filter", "src_valid_mark", "route_localnet", "forwarding")),
    *((bridge, name) for bridge in EGRESS_BRIDGES for name in ("route_localnet", "forwarding")),
    FORWARDING,
)


class MeshNetlink:
    """Opens netlink sockets in the network namespace of the calling thread."""

    def __init__(self, changes: LinkChanges, route: rtnetlink.RouteSocket) -> None:
        self._changes = changes
        self._route = route
        self._entries = Kernel(changes, route)

    def underlay(self, addr: str) -> Underlay:
        """Returns the device that has this host's underlay address."""
        return find_underlay(self._route, addr)

    def egress_subnets(self) -> dict[str, list[str]]:
        """Returns the subnets of each egress bridge."""
        subnets: dict[int, list[str]] = {}
        for holder, addr, prefix_length in self._route.held_addresses(socket.AF_INET):
            subnets.setdefault(holder, []).append(f"{addr}/{prefix_length}")
        indexes = {bridge: index_of(bridge) for bridge in EGRESS_BRIDGES}
        return {bridge: subnets.get(index, []) for bridge, index in indexes.items() if index is not None}

    def attached(self) -> frozenset[int]:
        """Returns the VNIs of the cluster's networks that have a device here."""
        links = tunnel_links(self._route).values()
        return frozenset(link.params.vni for link in links if is_vxlan_device(link.name))

    def read_state(self) -> KernelMesh:
        """Returns everything of the mesh, and the settings of the devices that it uses."""
        link = tunnel_links(self._route).get(DEVICE)
        fdb: dict[str, str] = {}
        neighbours: dict[str, str] = {}
        addrs: frozenset[str] = frozenset()
        if link is not None:
            fdb = self._entries.destinations(link.index)
            neighbours = self._entries.neighbours(link.index)
            held = self._route.held_addresses(socket.AF_INET)
            addrs = frozenset(addr for index, addr, _ in held if index == link.index)
        return KernelMesh(
            link=link,
            addrs=addrs,
            fdb=fdb,
            neighbours=neighbours,
            rules=our_rules(self._route),
            routes=our_routes(self._route),
            settings=self.settings(),
        )

    def settings(self) -> dict[tuple[str, str], str]:
        """Returns the settings of the devices that the mesh uses."""
        return dict(_settings())

    def index(self) -> int:
        """Returns the index of the mesh's device; 0 if there is none."""
        return index_of(DEVICE) or 0

    def addresses(self) -> set[str]:
        """Returns the addresses of this host."""
        return self._route.addresses()

    def apply(self, ops: Sequence[MeshOp]) -> None:
        """Carries out a plan in its order; successive entries go in batches, and so do successive routes and
        rules."""
        for kind, group in itertools.groupby(ops, _batch):
            batch = list(group)
            if kind == "routing":
                change_routing(self._route, [op for op in batch if isinstance(op, _ROUTING)], self.index())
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
            case SetSetting(device=device, name=name, value=value):
                write_setting(device, name, value)


def _batch(op: MeshOp) -> str:
    if isinstance(op, _ROUTING):
        return "routing"
    return "entries" if isinstance(op, _ENTRIES) else ""


def _settings() -> Iterable[tuple[tuple[str, str], str]]:
    for device, name in _SETTINGS:
        if (value := read_setting(device, name)) is not None:
            yield (device, name), value
