"""The interface through which networks, the routing mesh, the guard and the checks reach other hosts. Pure."""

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
    """The operations on a tunnel device. Its user's own, such as for a bridge or an address, go between the two.

    ``create`` is empty if the device stays. Otherwise its entries, addresses and routes are lost.
    """

    create: list[DeleteLink | CreateVxlan]
    finish: list[SetLink]


class GuardRules(NamedTuple):
    """A transport's part of the guard's table: the first rules for packets that are addressed to this host
    (``input``) and that pass through it (``forward``), and the chains to which they jump."""

    input: tuple[str, ...]
    forward: tuple[str, ...]
    chains: Mapping[str, NftChain]


class Transport(Protocol):
    """Carries the packets of containers between hosts. It only plans, so all threads share one."""

    @property
    def port(self) -> int:
        """The UDP port of packets between hosts."""
        ...

    def overhead_bytes(self, addr: str) -> int:
        """Returns how much larger a container's packet is when it leaves from the data-path address ``addr``."""
        ...

    def mtu(self, underlay: Underlay) -> int:
        """Returns the largest packet of a container that fits into one between hosts."""
        ...

    def peers(self, nodes: Iterable[NodeEntry], node_id: str, addr: str) -> dict[str, str]:
        """Returns the other hosts that the node ``node_id`` can send to from ``addr``: node id -> destination."""
        ...

    def describe(self, node_id: str) -> str:
        """Returns how packets get to that host: ``vxlan``, ``routed``, ``udp``, ``wireguard`` or ``relayed``."""
        ...

    def params(self, vni: int, underlay: Underlay) -> VxlanParams:
        """Returns the fixed settings of the tunnel device with this VNI."""
        ...

    def plan_device(self, want: TunnelDevice, have: VxlanLink | None) -> DevicePlan:
        """Returns the operations that bring a tunnel device, of a network or of the mesh, to its desired state."""
        ...

    def plan_network(self, want: DesiredNetwork, have: KernelNetwork, bridge_index: int) -> list[NetworkOp]:
        """Returns the operations that connect a network's bridge to its containers on other hosts."""
        ...

    def plan_changes(self, want: DesiredNetwork, before: Entries, after: Entries) -> list[NetworkOp]:
        """Returns the same as `plan_network` when ``before`` is in place and only containers have changed."""
        ...

    def guard_rules(self, underlay: Underlay, local_vnis: Iterable[int], all_vnis: Iterable[int]) -> GuardRules:
        """Returns the rules that keep everybody but the hosts in the guard's set ``members`` out of the networks.
        ``local_vnis`` are those with a device on this host."""
        ...

    def probe(self, network: LocalNetwork, asker_mac: str, mac: str, addr: str) -> ArpRequest:
        """Returns a request that takes the path from a local container to the one with ``mac`` and ``addr``."""
        ...
