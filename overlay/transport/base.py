"""Defines `Transport`, the interface that decides how containers' packets travel between hosts. Its users include
the networks, the routing mesh, the overlay's firewall table (the guard) and the checks. Pure.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple, Protocol

from pyswarm.overlay.etcd.model import NodeEntry
from pyswarm.overlay.types.network import (
    ArpRequest,
    CreateVxlan,
    DeleteLink,
    DesiredNetwork,
    Entries,
    KernelNetwork,
    LocalNetwork,
    NetworkOp,
    SetLink,
    TunnelDevice,
    Underlay,
    VxlanLink,
    VxlanParams,
)
from pyswarm.overlay.types.nftables import NftChain


class DevicePlan(NamedTuple):
    """The operations that bring a tunnel device to its desired state, in two phases. The caller puts its own
    operations, such as joining a bridge or adding an address, between ``create`` and ``finish``.

    ``create`` is empty if the device stays. Otherwise the device is made afresh, and loses its FDB and neighbour
    entries, addresses and routes.
    """

    create: list[DeleteLink | CreateVxlan]
    finish: list[SetLink]


class GuardRules(NamedTuple):
    """The nftables rules that a transport adds to the guard, the overlay's firewall table. ``input`` are the first
    rules for packets to this host, ``forward`` those for packets that pass through it, and ``chains`` are the
    chains to which they jump.
    """

    input: tuple[str, ...]
    forward: tuple[str, ...]
    chains: Mapping[str, NftChain]


class Transport(Protocol):
    """The interface of a way to carry containers' packets between hosts, such as VXLAN or WireGuard. Its methods
    only return plans and change nothing, so all threads share one instance.
    """

    @property
    def port(self) -> int:
        """The UDP port of the VXLAN packets between hosts. With WireGuard, it is the port inside the tunnel."""
        ...

    def overhead_bytes(self, addr: str) -> int:
        """Returns how many bytes the transport adds to a container's packet that leaves from the data-path address
        ``addr``.
        """
        ...

    def mtu(self, underlay: Underlay) -> int:
        """Returns the largest MTU that containers can have, given this host's data-path interface."""
        ...

    def peers(self, nodes: Iterable[NodeEntry], node_id: str, addr: str) -> dict[str, str]:
        """Returns the tunnel destination address of each other host, by node ID, that the node ``node_id`` can
        send to from its data-path address ``addr``.
        """
        ...

    def describe(self, node_id: str) -> str:
        """Returns the name of the way in which packets reach a node: ``vxlan``, ``routed`` (unencapsulated),
        ``udp`` (VXLAN in userspace), ``wireguard`` or ``relayed`` (WireGuard through a manager).
        """
        ...

    def params(self, vni: int, underlay: Underlay) -> VxlanParams:
        """Returns those settings of the tunnel device with this VNI that cannot change after its creation, such as
        its local address and UDP port.
        """
        ...

    def plan_device(self, want: TunnelDevice, have: VxlanLink | None) -> DevicePlan:
        """Returns the operations that bring a tunnel device, such as that of a network or of the routing mesh, to
        its desired state.
        """
        ...

    def plan_network(self, want: DesiredNetwork, have: KernelNetwork, bridge_index: int) -> list[NetworkOp]:
        """Returns the operations that connect a network's bridge to its containers on other hosts."""
        ...

    def plan_changes(self, want: DesiredNetwork, before: Entries, after: Entries) -> list[NetworkOp]:
        """Returns the operations that change a network's FDB and neighbour entries from ``before`` to ``after``.
        It assumes that ``before`` is applied and that the devices need no change.
        """
        ...

    def guard_rules(self, underlay: Underlay, local_vnis: Iterable[int], all_vnis: Iterable[int]) -> GuardRules:
        """Returns the firewall rules, if the transport needs any, that drop the cluster's tunnel packets unless
        they come from the cluster's hosts, which are in the nftables set ``members``. ``local_vnis`` are the VNIs
        of the routing mesh and of the networks that have a device on this host, and ``all_vnis`` are those of the
        mesh and of all networks.
        """
        ...

    def probe(self, network: LocalNetwork, asker_mac: str, mac: str, addr: str) -> ArpRequest:
        """Returns an ARP request that tests the path from the local container with ``asker_mac`` to the remote
        container with ``mac`` and ``addr``.
        """
        ...
