"""The netlink messages that make a table of virtual IPs without any virtual IP; ``overlay.vips.plan`` describes
the table.

Sets and maps carry notes for libnftables, each with a kind and a length, as libnftables writes them itself.
Without them it would list the sets wrongly.
"""

import socket
from collections.abc import Iterator

from pyswarm.overlay.linux.netfilter import BE32, NESTED, U32
from pyswarm.overlay.linux.nftmessages import (
    CREATE,
    DEL_TABLE,
    NETWORK_HEADER,
    NEW_CHAIN,
    NEW_OBJECT,
    NEW_SET,
    NEW_TABLE,
    REGISTER,
    VERDICT_REGISTER,
    Message,
    compare,
    element,
    expression,
    name,
    output_nat_chain,
    payload,
    protocol,
    put_elements,
    rule,
    value,
)
from pyswarm.overlay.linux.wire import attr
from pyswarm.overlay.vips.plan import COUNTER, REFUSE

VIPS = b"vips\0"
_OUT, _REFUSE = b"out\0", name(REFUSE)
#: Before the engine's own rules, which do not know these addresses.
_FIRST = -105
#: Flags of sets, and the types of their elements, as libnftables numbers them.
_ANONYMOUS, _CONSTANT, _MAP = 0x1, 0x2, 0x8
_INTEGER, _ADDRESS, _PROTOCOL, _VERDICT = 4, 7, 12, 0xFFFFFF00
#: An anonymous set: the kernel chooses its name, and the rule refers to it by this number.
_PROTOCOLS, _NUMBER = b"__set%d\0", BE32.pack(2)
_LED = (socket.IPPROTO_TCP, socket.IPPROTO_UDP, socket.IPPROTO_SCTP, socket.IPPROTO_ICMP)


def _set(called: bytes, key: int, key_bytes: int, notes: bytes, more: bytes, number: int = 1) -> Message:
    """Returns the message that makes a set. The kernel requires a number for each, but only rules with an
    anonymous set refer to it."""
    typed = attr(4, BE32.pack(key)) + attr(5, BE32.pack(key_bytes))
    return NEW_SET, CREATE, attr(2, called) + typed + more + attr(10, BE32.pack(number)) + attr(13, notes)


def _flags(flags: int) -> bytes:
    return attr(3, BE32.pack(flags))


def map_of_tasks(called: bytes) -> Message:
    """``{ typeof numgen random mod 65536 : ip daddr; }``."""
    notes = (
        (b"\x00\x04" + U32.pack(1) + b"\x01\x04" + U32.pack(2))
        + (b"\x03\x1a\x00\x04" + U32.pack(23) + b"\x01\x12")
        + (b"\x00\x04" + U32.pack(1) + b"\x01\x04" + U32.pack(65536) + b"\x02\x04" + U32.pack(0))
        + (b"\x04\x14\x00\x04" + U32.pack(7) + b"\x01\x0c\x00\x04" + U32.pack(12) + b"\x01\x04" + U32.pack(12))
        + (b"\x06\x04" + U32.pack(0))
    )
    data = attr(6, BE32.pack(_ADDRESS)) + attr(7, BE32.pack(4))
    return _set(called, _INTEGER, 4, notes, _flags(_MAP) + data)


def _vips() -> Message:
    """``{ type ipv4_addr : verdict; }``."""
    notes = b"\x00\x04" + U32.pack(2) + b"\x01\x04" + U32.pack(0) + b"\x06\x04" + U32.pack(0)
    data = attr(6, BE32.pack(_VERDICT)) + attr(7, BE32.pack(0))
    return _set(VIPS, _ADDRESS, 4, notes, _flags(_MAP) + data)


def _protocols() -> list[Message]:
    notes = b"\x00\x04" + U32.pack(1) + b"\x03\x0e\x00\x04" + U32.pack(9) + b"\x01\x06\x00\x04" + U32.pack(16)
    size = attr(9 | NESTED, attr(1, BE32.pack(len(_LED))))
    made = _set(_PROTOCOLS, _PROTOCOL, 1, notes, _flags(_ANONYMOUS | _CONSTANT) + size, number=2)
    return [made, *put_elements(_PROTOCOLS, (element(value(1, bytes([each]))) for each in _LED), attr(4, _NUMBER))]


def _in(called: bytes, more: bytes = b"") -> bytes:
    return expression("lookup", attr(2, REGISTER) + attr(1, called) + more)


def _of_client() -> Iterator[bytes]:
    """``ct direction original``. The kernel skips nat chains unless it tracks flows, and that it does only while
    some rule asks for something about them."""
    yield expression("ct", attr(1, REGISTER) + attr(2, BE32.pack(1)))
    yield compare(b"\0")


def _reject(kind: int, code: int) -> bytes:
    return expression("reject", attr(1, BE32.pack(kind)) + attr(2, bytes([code])))


_TABLE_FLAGS = attr(2, BE32.pack(0))
_COUNTED = attr(1, bytes(8)) + attr(2, bytes(8))
BASE: tuple[Message, ...] = (
    (NEW_TABLE, 0, _TABLE_FLAGS),  # or there might be no table to delete
    (DEL_TABLE, 0, b""),
    (NEW_TABLE, 0, _TABLE_FLAGS),
    _vips(),
    (NEW_OBJECT, CREATE, attr(2, name(COUNTER)) + attr(3, BE32.pack(1)) + attr(4 | NESTED, _COUNTED)),
    output_nat_chain(_OUT, _FIRST),
    *_protocols(),
    rule(
        _OUT,
        *_of_client(),
        protocol(),
        _in(_PROTOCOLS, attr(4, _NUMBER)),
        payload(NETWORK_HEADER, offset=16, size=4),  # ip daddr
        _in(VIPS, attr(3, VERDICT_REGISTER)),
    ),
    (NEW_CHAIN, CREATE, attr(3, _REFUSE)),
    rule(_REFUSE, protocol(), compare(bytes([socket.IPPROTO_TCP])), _reject(1, 0)),
    rule(_REFUSE, _reject(0, 3)),
)
