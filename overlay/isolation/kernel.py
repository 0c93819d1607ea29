"""Changes the elements of an isolated network's table, and reads its counts of refused packets, over netlink.
Blocking; raises OSError.

libnftables is not used for that, as another thread may hold its lock for longer than a container takes to start.
"""

import errno
import socket
import struct
from collections.abc import Iterator

from pyswarm.overlay.antispoof.kernel import NFPROTO_BRIDGE, element_key
from pyswarm.overlay.isolation.record import CountedPackets
from pyswarm.overlay.linux import nftmessages, nsid, rtnetlink
from pyswarm.overlay.linux.links import nested
from pyswarm.overlay.linux.netfilter import BE64, NESTED, NFGENMSG
from pyswarm.overlay.linux.nftmessages import TableSocket
from pyswarm.overlay.linux.rtnetlink import RouteSocket, attr
from pyswarm.overlay.types.nftables import NftSet, NftTable

_RTM_NEWNSID, _RTM_GETNSID, _NETNSA_NSID, _NETNSA_PID = 88, 90, 1, 2
_RTGENMSG = bytes(4)
_NEW_ELEMENTS, _GET_ELEMENTS = 0xA0C, 0xA0D  # with the subsystem
_LIST_TABLE, _LIST_SET, _LIST_ELEMENTS = 1, 2, 3
_ELEMENT_EXPRESSION, _EXPRESSION_DATA, _DATA_VALUE, _DATA_VERDICT = 7, 2, 1, 2
_VERDICT_CODE, _VERDICT_CHAIN, _ACCEPT, _GOTO = 1, 2, 1, 0xFFFFFFFC
_ATTR_HEAD = struct.Struct("=HH")
#: The two addresses, the protocol and the port, each in whole registers.
_COUNTED_KEY = struct.Struct("!4s4sB3xH2x")


def namespace_of(route: RouteSocket, pid: int) -> int | None:
    """Returns the ID (nsid) of a process's network namespace. Returns None if the process has ended, or if no veth
    leads into its namespace.
    """
    try:
        body = route.ask(_RTM_GETNSID, _RTM_NEWNSID, _RTGENMSG + attr(_NETNSA_PID, struct.pack("=I", pid)))
    except OSError as exc:
        if exc.errno == errno.ESRCH:
            return None
        raise
    number = nsid.parse(rtnetlink.parse_attrs(body, len(_RTGENMSG), len(body)).get(_NETNSA_NSID, b""))
    return None if number == nsid.HERE else number


def element_changes(have: NftTable, want: NftTable) -> bytes:
    """Returns the netlink batch that gives a table the elements of ``want``. Both must have the same sets and
    chains. The batch is empty if nothing differs.
    """
    messages: list[nftmessages.Message] = []
    for name, named in want.sets.items():
        before, after = have.sets[name].elements.items(), named.elements.items()
        taken = (_element(named, key) for key, _ in before - after)
        put = (_element(named, key, verdict) for key, verdict in after - before)
        messages += nftmessages.take_elements(nftmessages.name(name), taken)
        messages += nftmessages.put_elements(nftmessages.name(name), put)
    return nftmessages.packed(want.name, messages, NFPROTO_BRIDGE)


def _element(named: NftSet, key: str, verdict: str = "") -> bytes:
    types = named.type.removeprefix("type ").removesuffix(" : verdict").split(" . ")
    data = element_key(types, [part.strip('"') for part in key.split(" . ")])
    if verdict == "accept":
        data += _verdict(nftmessages.number(_VERDICT_CODE, _ACCEPT))
    elif verdict:
        chain = attr(_VERDICT_CHAIN, nftmessages.name(verdict.removeprefix("goto ")))
        data += _verdict(nftmessages.number(_VERDICT_CODE, _GOTO) + chain)
    return nftmessages.element(data)


def _verdict(attrs: bytes) -> bytes:
    return attr(nftmessages.ELEMENT_DATA | NESTED, attr(_DATA_VERDICT | NESTED, attrs))


def take_counted(sock: TableSocket, table: str, name: str) -> list[CountedPackets]:
    """Returns the elements of the set ``name``, in which the kernel counts refused packets, and removes them."""
    where = attr(_LIST_TABLE, nftmessages.name(table)) + attr(_LIST_SET, nftmessages.name(name))
    packets: dict[bytes, int] = {}
    for body in sock.dump(_GET_ELEMENTS, _NEW_ELEMENTS, NFGENMSG.pack(NFPROTO_BRIDGE, 0, 0) + where):
        listed = rtnetlink.parse_attrs(body, NFGENMSG.size, len(body)).get(_LIST_ELEMENTS, b"")
        for element in _elements_in(listed):
            counter = nested(nested(element, _ELEMENT_EXPRESSION), _EXPRESSION_DATA)
            key = nested(element, nftmessages.ELEMENT_KEY)[_DATA_VALUE]
            # An element from a saved ruleset may have no counter.
            (packets[key],) = BE64.unpack(counter.get(nftmessages.COUNTER_PACKETS, BE64.pack(1)))
    keys = (nftmessages.element(nftmessages.value(nftmessages.ELEMENT_KEY, key)) for key in packets)
    if removals := list(nftmessages.take_elements(nftmessages.name(name), keys)):
        sock.commit(nftmessages.packed(table, removals, NFPROTO_BRIDGE))
    return [_counted(key, count) for key, count in packets.items()]


def _elements_in(data: bytes) -> Iterator[rtnetlink.Attrs]:
    """Yields the attributes of each element in the kernel's list of a set's elements."""
    start = 0
    while start < len(data):
        length, _ = _ATTR_HEAD.unpack_from(data, start)
        yield rtnetlink.parse_attrs(data, start + _ATTR_HEAD.size, start + length)
        start += (length + 3) & ~3


def _counted(key: bytes, packets: int) -> CountedPackets:
    source, target, protocol, port = _COUNTED_KEY.unpack(key.ljust(_COUNTED_KEY.size, b"\0"))
    return CountedPackets(socket.inet_ntoa(source), socket.inet_ntoa(target), protocol, port, packets)
