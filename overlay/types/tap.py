"""The settings of a device of the UDP forwarder. Pure."""

from pyswarm.overlay.types.network import VxlanParams


class TapParams(VxlanParams, frozen=True):
    """The fixed settings of a TAP device that the UDP forwarder uses in place of a VXLAN device. They never
    compare equal to the settings of a real VXLAN device.
    """
