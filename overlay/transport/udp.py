"""VXLAN in userspace, for a host whose kernel has none or whose transport is set to ``udp``. Pure.

A separate process, the forwarder, provides TAP devices with the same names and FDB entries as the kernel's VXLAN
devices would have. Other hosts receive ordinary VXLAN packets.
"""

from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.network import Underlay
from pyswarm.overlay.types.tap import TapParams


class Udp(Vxlan, frozen=True):
    """The `Transport` of a host whose kernel has no VXLAN, or whose transport is set to ``udp``. It uses the TAP
    devices of the UDP forwarder, a process that does VXLAN in userspace.
    """

    def describe(self, node_id: str) -> str:
        """Returns ``udp``, the name that users see for VXLAN in userspace, whatever the node."""
        return "udp"

    def params(self, vni: int, underlay: Underlay) -> TapParams:
        """Returns the settings of a TAP device of the forwarder (the process that does VXLAN in userspace), whose
        UDP socket is bound to the data-path address.
        """
        return TapParams(vni, underlay.addr, self.port, link_index=0)
