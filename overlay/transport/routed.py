"""The transport of routed networks, whose packets travel between hosts without encapsulation where they can. Pure.

Such a network has the same VXLAN device and FDB and neighbour entries as any other. Its table of nftables
(`overlay.reachability.plan`) takes containers' ordinary IPv4 packets for directly reachable hosts before they are
encapsulated. VXLAN carries the rest, such as packets for other hosts and packets with a TTL of 255.
"""

import msgspec

from pyswarm.overlay.transport.base import Transport
from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.network import Underlay, VxlanParams


class Routed(Vxlan, frozen=True, kw_only=True):
    """The `Transport` of routed networks. Packets go unencapsulated to the hosts that answer a network's probes,
    and through ``fallback`` to all other hosts.

    ``direct`` has the nodes that answer the probes of at least one routed network. Only `describe` uses it, as
    each network's nftables table chooses the path.
    """

    fallback: Transport
    direct: frozenset[str] = frozenset()

    def mtu(self, underlay: Underlay) -> int:
        """Returns the largest MTU for containers of a routed network: the MTU of ``fallback``, the VXLAN transport
        for hosts that are not directly reachable, plus its overhead, as no header is added to a routed packet.
        """
        return self.fallback.mtu(underlay) + self.fallback.overhead_bytes(underlay.addr)

    def describe(self, node_id: str) -> str:
        """Returns ``routed`` if the packets of at least one routed network reach the node without encapsulation,
        and otherwise the name of the transport that is used instead, such as ``vxlan``.
        """
        return "routed" if node_id in self.direct else self.fallback.describe(node_id)

    def params(self, vni: int, underlay: Underlay) -> VxlanParams:
        """Returns the settings of the VXLAN device that carries the packets for hosts that are not directly
        reachable. It is bound to no lower device, whose MTU would limit routed packets too.
        """
        return msgspec.structs.replace(self.fallback.params(vni, underlay), link_index=0)
