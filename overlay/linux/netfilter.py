"""Requests to netfilter: to connection tracking and to nftables."""

import struct

from pyswarm.overlay.linux import rtnetlink

NFGENMSG = struct.Struct("!BBH")  # family, version, subsystem of a batch
U32, BE32, BE64 = struct.Struct("=I"), struct.Struct("!I"), struct.Struct("!Q")
NESTED = 0x8000


class NetfilterSocket(rtnetlink.RouteSocket):
    """For one thread, in the network namespace that the thread is in. Raises OSError."""

    def __init__(self, port_id: int = 0) -> None:
        super().__init__(rtnetlink.NETLINK_NETFILTER, port_id)

    def attributes(self, request: int, reply: int, body: bytes) -> rtnetlink.Attrs:
        """Returns the attributes of the one message of kind ``reply`` with which the kernel answers."""
        data = self.ask(request, reply, body)
        return rtnetlink.parse_attrs(data, NFGENMSG.size, len(data))
