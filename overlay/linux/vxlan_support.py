"""Finds out whether this kernel has VXLAN."""

import errno
import struct

from pyswarm.overlay.linux import rtnetlink

_IFINFO_BYTES = 16
_IFLA_MTU = 4


def kernel_has(kind: str) -> bool:
    """Returns whether the kernel can create network devices of this kind, such as ``vxlan``, after loading a
    module if necessary.

    It asks for a device with no settings and an impossible MTU, which the kernel always refuses. Only the error
    EOPNOTSUPP counts as no, so the result is True in case of doubt.
    """
    info = rtnetlink.attr(rtnetlink.IFLA_LINKINFO, rtnetlink.attr(rtnetlink.IFLA_INFO_KIND, f"{kind}\0".encode()))
    body = bytes(_IFINFO_BYTES) + rtnetlink.attr(_IFLA_MTU, struct.pack("=I", 1)) + info
    with rtnetlink.RouteSocket() as route:
        refused = route.send([rtnetlink.request(rtnetlink.RTM_NEWLINK, body, put=True, exclusive=True)])
    return refused != [(0, errno.EOPNOTSUPP)]
