"""VXLAN in userspace, for a host whose kernel has none. Pure.

Its devices are TAP devices of the forwarder, with the same names and entries. Other hosts see no difference.
"""

from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.network import Underlay
from pyswarm.overlay.types.tap import TapParams


class Udp(Vxlan, frozen=True):
    """Implements `Transport`, which describes the methods."""

    def describe(self, node_id: str) -> str:
        """Returns the same for every host."""
        return "udp"

    def params(self, vni: int, underlay: Underlay) -> TapParams:
        """Returns settings that bind the forwarder's socket to the data-path address."""
        return TapParams(vni, underlay.addr, self.port, link_index=0)
