"""Helps to receive netlink messages from other network namespaces, such as those of containers.

A namespace that is connected to this process's namespace by a veth pair has an ID (nsid) here, which comes with
each message.
"""

import socket
import struct
from collections.abc import Iterable

#: Stands for the namespace of this process, which has no number.
HERE = -1

_SOL_NETLINK, _LISTEN_ALL_NSID = 270, 8
_NSID = struct.Struct("=i")
ANCILLARY_BYTES = socket.CMSG_SPACE(_NSID.size)
"""The size of the ancillary data that comes with a message."""


def listen_to_all_namespaces(sock: socket.socket) -> None:
    """Lets a netlink socket receive messages from every network namespace that has an ID (nsid) in its own. Raises
    OSError.
    """
    sock.setsockopt(_SOL_NETLINK, _LISTEN_ALL_NSID, 1)


def origin(ancillary: Iterable[tuple[int, int, bytes]]) -> int:
    """Returns the ID (nsid) of the network namespace that a netlink message is from, read from its ancillary data.
    Returns ``HERE`` (-1) for the socket's own namespace.
    """
    for level, kind, data in ancillary:
        if (level, kind) == (_SOL_NETLINK, _LISTEN_ALL_NSID):
            return parse(data)
    return HERE


def parse(data: bytes) -> int:
    """Decodes a network namespace ID (nsid) from the kernel's four bytes. For data of another length it returns
    ``HERE`` (-1), which stands for this process's own namespace.
    """
    return int(_NSID.unpack(data)[0]) if len(data) == _NSID.size else HERE
