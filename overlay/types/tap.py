"""The settings of a TAP device of the forwarder, the process that does VXLAN in userspace. Pure."""

from pyswarm.overlay.types.network import VxlanParams


class TapParams(VxlanParams, frozen=True):
    """The fixed settings of a TAP device that the forwarder (the process that does VXLAN in userspace) uses in
    place of a VXLAN device. They never compare equal to the settings of a real VXLAN device.
    """
