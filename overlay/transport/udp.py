"""VXLAN in userspace, for a host whose kernel has none. Pure.

Its devices are TAP devices of the forwarder, with the same names and entries. Other hosts see no difference.
"""

from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.network import Underlay
from pyswarm.overlay.types.tap import TapParams


class Udp(Vxlan, frozen=True):
    """The `Transport` of a host whose kernel has no VXLAN. It uses the TAP devices of the UDP forwarder, a process
    that does VXLAN in userspace.
    """

    def describe(self, node_id: str) -> str:
        """Returns ``udp``, whatever the node."""
        return "udp"

    def params(self, vni: int, underlay: Underlay) -> TapParams:
        """Returns the settings of a TAP device of the forwarder, whose UDP socket is bound to the data-path
        address.
        """
        return TapParams(vni, underlay.addr, self.port, link_index=0)
