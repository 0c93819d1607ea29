"""The kernel's VXLAN as a transport. Pure.

``pswv<vni>`` is the VXLAN port of a network's bridge. The overlay owns it, with every FDB entry on it. Each
container of another host has three entries:

- FDB ``self``: the host that has the container's MAC.
- FDB ``master``: the bridge port for that MAC, as the port is never flooded.
- A neighbour: the MAC of the container's address. The bridge answers ARP from it, so that no broadcast crosses the
  wire.

VXLAN accepts every packet that arrives at its UDP port, at any address of the host. So the guard (the overlay's
firewall table) accepts frames from the cluster's hosts only, and not from containers behind them. A container's
packets leave with the address of its host, which is a member, so only that host can stop them. It cannot do so by
their source address, as the engine lets containers send with any.
"""

from collections.abc import Iterable, Iterator

import msgspec

from pyswarm.overlay.etcd.model import NodeEntry
from pyswarm.overlay.transport.base import DevicePlan, GuardRules
from pyswarm.overlay.types.addresses import normal_host
from pyswarm.overlay.types.network import (
    ArpRequest,
    CreateVxlan,
    DeleteLink,
    DelFdbMaster,
    DelFdbSelf,
    DelNeighbour,
    DesiredNetwork,
    Entries,
    KernelNetwork,
    LocalNetwork,
    NetworkOp,
    PutFdbMaster,
    PutFdbSelf,
    PutNeighbour,
    SetLink,
    SetPortFlags,
    TunnelDevice,
    Underlay,
    VxlanLink,
    VxlanParams,
    bridge_name,
    vxlan_name,
)
from pyswarm.overlay.types.nftables import NftChain

#: The outer IP, UDP and VXLAN headers and the inner Ethernet header.
_OVERHEAD_V4_BYTES, _OVERHEAD_V6_BYTES = 50, 70


class Vxlan(msgspec.Struct, frozen=True):
    """The default `Transport`: it carries containers' frames between hosts with the kernel's VXLAN devices.

    ``max_mtu`` limits the MTU of containers, for a path between hosts that has a lower MTU than this host's
    interface. 0 means no limit.
    """

    port: int = 4789
    max_mtu: int = 0

    def overhead_bytes(self, addr: str) -> int:
        """Returns the size of the headers around a container's packet."""
        return _OVERHEAD_V6_BYTES if ":" in addr else _OVERHEAD_V4_BYTES

    def mtu(self, underlay: Underlay) -> int:
        """Returns the largest MTU for containers: that of the data-path interface minus the VXLAN overhead, but at
        most ``max_mtu`` unless that is 0.
        """
        room_bytes = underlay.mtu - self.overhead_bytes(underlay.addr)
        return min(room_bytes, self.max_mtu or room_bytes)

    def peers(self, nodes: Iterable[NodeEntry], node_id: str, addr: str) -> dict[str, str]:
        """Returns the data-path address of each other host by node ID. Hosts whose address is invalid, or of
        another IP version than ``addr``, are left out.
        """
        peers = {}
        for node in nodes:
            if node.node_id != node_id and (host := normal_host(node.underlay_addr, addr)) is not None:
                peers[node.node_id] = host
        return peers

    def describe(self, node_id: str) -> str:
        """Returns ``vxlan`` as the name of the way in which packets reach a node, whatever the node."""
        return "vxlan"

    def params(self, vni: int, underlay: Underlay) -> VxlanParams:
        """Returns the settings of a VXLAN device that sends from this host's data-path address and interface."""
        return VxlanParams(vni, underlay.addr, self.port, underlay.index)

    def plan_device(self, want: TunnelDevice, have: VxlanLink | None) -> DevicePlan:
        """Returns the operations that bring a VXLAN device to its desired state. A missing device is created. A
        device is recreated if settings that cannot change (such as its VNI or port) differ, or if it lacks a
        wanted MAC. Otherwise only its MTU, alias and up state are corrected.
        """
        if have is None or have.params != want.params or want.mac not in ("", have.mac):
            removal = [] if have is None else [DeleteLink(want.name)]
            creation = CreateVxlan(want.name, want.params, want.mtu, want.alias, want.mac)
            return DevicePlan([*removal, creation], [SetLink(want.name, up=True)])
        change = SetLink(
            want.name,
            mtu=want.mtu if have.mtu != want.mtu else None,
            alias=want.alias if have.alias != want.alias else None,
            up=None if have.up else True,
        )
        return DevicePlan([], [] if change == SetLink(want.name) else [change])

    def plan_network(self, want: DesiredNetwork, have: KernelNetwork, bridge_index: int) -> list[NetworkOp]:
        """Returns the operations that set up a network's VXLAN device as a port of its bridge, followed by those
        on the FDB and neighbour entries.
        """
        port = have.vxlan
        create, finish = self.plan_device(TunnelDevice(want.device, want.vxlan, want.mtu, want.alias), port)
        ops: list[NetworkOp] = [*create]
        # The flags are set before the port is up, or the bridge would flood the first frames and learn from them.
        if create or port is None or port.master_index != bridge_index:
            ops += (SetLink(want.device, master=want.bridge), SetPortFlags(want.device, want.flags))
            # Entries that another bridge has for our port do not move with it.
            have = msgspec.structs.replace(have, fdb_master={})
        elif port.flags != want.flags:
            ops.append(SetPortFlags(want.device, want.flags))
        ops += finish
        if want.entries is None:
            return [*ops, *_carried_over(want, have, fresh=bool(create))]
        if create:
            have = KernelNetwork(neighbours=have.neighbours)
        return [*ops, *_plan_entries(want, want.entries, have)]

    def plan_changes(self, want: DesiredNetwork, before: Entries, after: Entries) -> list[NetworkOp]:
        """Returns the operations that change a network's FDB and neighbour entries from ``before`` to
        ``after``.
        """
        ports = dict.fromkeys(before.fdb, True)
        have = KernelNetwork(fdb_self=before.fdb, fdb_master=ports, neighbours=before.neighbours)
        return list(_plan_entries(want, after, have))

    def guard_rules(self, underlay: Underlay, local_vnis: Iterable[int], all_vnis: Iterable[int]) -> GuardRules:
        """Returns the nftables rules that drop VXLAN packets unless a host of the cluster has sent them. Packets
        for this host are checked if their VNI is in ``local_vnis``, and must also arrive at its data-path address.
        Packets that this host forwards to other hosts of the cluster are checked if their VNI is in ``all_vnis``.
        """
        frames = f"udp dport {self.port}"
        not_of_members, of_containers = "ip saddr != @members", 'meta iifkind "bridge"'
        return GuardRules(
            input=(f"{frames} jump arriving",),
            forward=(f"{frames} ip daddr @members jump passing",),
            chains={
                # Every packet between hosts passes here, so what is usual leaves early.
                "arriving": NftChain(
                    (
                        f"{not_of_members} jump refuse_here",
                        f"ip daddr != {underlay.addr} jump refuse_here",
                        # Containers are behind bridges, whatever their names. A host of virtual machines may have
                        # its own address on a bridge, and then members' packets arrive there. It is named, as a
                        # saved ruleset with a device's index loads only while that device exists.
                        f'iifname "{underlay.name}" accept',
                        f"{of_containers} jump refuse_here",
                    )
                ),
                "refuse_here": _refusal(local_vnis),
                # This host may be the router between other members.
                "passing": NftChain(
                    (
                        f"{not_of_members} jump refuse_for_all",
                        f'iifname != "{underlay.name}" {of_containers} jump refuse_for_all',
                    )
                ),
                "refuse_for_all": _refusal(all_vnis),
            },
        )

    def probe(self, network: LocalNetwork, asker_mac: str, mac: str, addr: str) -> ArpRequest:
        """Returns an ARP request for a remote container. It is sent into the network's bridge, and its answer
        arrives at the bridge's VXLAN port.
        """
        return ArpRequest(bridge_name(network.vni), vxlan_name(network.vni), asker_mac, mac, addr)


def _carried_over(want: DesiredNetwork, have: KernelNetwork, *, fresh: bool) -> Iterator[NetworkOp]:
    """Yields the operations that put a network's present FDB entries back after its VXLAN device (``fresh``) or
    its bridge was recreated. It is used while the desired entries are unknown.
    """
    for mac, dst in have.fdb_self.items():
        if fresh and not dst.startswith("?"):
            yield PutFdbSelf(want.device, mac, dst)
    # The bridge's own entries are lost with the device, and also when the engine recreates the bridge.
    for mac, dst in have.fdb_self.items():
        if not dst.startswith("?") and (fresh or not have.fdb_master.get(mac, False)):
            yield PutFdbMaster(want.device, mac)


def _plan_entries(want: DesiredNetwork, entries: Entries, have: KernelNetwork) -> Iterator[NetworkOp]:
    """Yields the operations that change the kernel's FDB and neighbour entries (``have``) to ``entries``.

    Removals come first. A neighbour is removed before its FDB entry and added after it, so that ARP never resolves
    an address that cannot be reached.
    """
    bridge, device = want.bridge, want.device
    for addr in have.neighbours.keys() - entries.neighbours.keys():
        yield DelNeighbour(bridge, addr)
    for mac in have.fdb_master.keys() - entries.fdb.keys():
        yield DelFdbMaster(device, mac)
    for mac in have.fdb_self.keys() - entries.fdb.keys():
        yield DelFdbSelf(device, mac)
    for mac, dst in entries.fdb.items():
        if have.fdb_self.get(mac) != dst:
            yield PutFdbSelf(device, mac, dst)
        if not have.fdb_master.get(mac, False):
            yield PutFdbMaster(device, mac)
    for addr, mac in entries.neighbours.items():
        if have.neighbours.get(addr) != mac:
            yield PutNeighbour(bridge, addr, mac)


def _refusal(vnis: Iterable[int]) -> NftChain:
    """Returns an nftables chain that drops the VXLAN packets with these VNIs.

    Other packets pass, as other software may use the same UDP port for its own VXLANs, even with a VNI that a
    cluster network has on other hosts.
    """
    return NftChain((f"@th,96,24 {{ {', '.join(map(str, vnis))} }} drop",))
