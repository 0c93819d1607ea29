"""The settings of a device of the UDP forwarder. Pure."""

from pyswarm.overlay.types.network import VxlanParams


class TapParams(VxlanParams, frozen=True):
    """Those of a TAP device that stands in for a VXLAN device. They never equal a VXLAN device's."""
