"""The netlink socket for requests to netfilter, which includes connection tracking and nftables."""

import struct

from pyswarm.overlay.linux import rtnetlink

NFGENMSG = struct.Struct("!BBH")  # family, version, subsystem of a batch
U32, BE32, BE64 = struct.Struct("=I"), struct.Struct("!I"), struct.Struct("!Q")
NESTED = 0x8000


class NetfilterSocket(rtnetlink.RouteSocket):
    """A blocking netlink socket for requests to conntrack and nftables. It is for one thread, and belongs to the
    network namespace in which it was opened. Its methods raise OSError when the kernel refuses a request.
    """

    def __init__(self, port_id: int = 0) -> None:
        super().__init__(rtnetlink.NETLINK_NETFILTER, port_id)

    def attributes(self, request: int, reply: int, body: bytes) -> rtnetlink.Attrs:
        """Sends a request to netfilter, and returns the attributes of the kernel's one answer of type
        ``reply``.
        """
        data = self.ask(request, reply, body)
        return rtnetlink.parse_attrs(data, NFGENMSG.size, len(data))
