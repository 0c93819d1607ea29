"""The transport of routed networks. Pure.

Such a network has the same device and entries as any other. Its table of nftables (`overlay.reachability.plan`)
takes the packets for directly reachable hosts before they are encapsulated, and the fallback carries the rest.
"""

import msgspec

from pyswarm.overlay.transport.base import Transport
from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.network import Underlay, VxlanParams


class Routed(Vxlan, frozen=True, kw_only=True):
    """Implements `Transport`, which describes the methods. ``direct`` has the nodes that answer probes."""

    fallback: Transport
    direct: frozenset[str] = frozenset()

    def mtu(self, underlay: Underlay) -> int:
        """Returns the full MTU, as nothing is added to a routed packet."""
        return self.fallback.mtu(underlay) + self.fallback.overhead_bytes(underlay.addr)

    def describe(self, node_id: str) -> str:
        """Returns what the last probes have found."""
        return "routed" if node_id in self.direct else self.fallback.describe(node_id)

    def params(self, vni: int, underlay: Underlay) -> VxlanParams:
        """Returns the fallback's settings without a lower device, whose MTU would limit routed packets too."""
        return msgspec.structs.replace(self.fallback.params(vni, underlay), link_index=0)
