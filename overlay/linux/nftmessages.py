"""Builds and sends netlink messages that change nftables.

libnftables would translate the same commands again for each container, which takes milliseconds. These messages
need no translation, and can be reused for several containers. The numbers are those of the kernel's ``NFT_MSG_*``
and ``NFTA_*``.
"""

import enum
import errno
import socket
from collections.abc import Iterable, Iterator, Sequence

from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.netfilter import BE32, NESTED, NFGENMSG, NetfilterSocket
from pyswarm.overlay.linux.rtnetlink import attr

NEW_TABLE, DEL_TABLE, NEW_CHAIN, DEL_CHAIN, NEW_RULE, DEL_RULE = 0, 2, 3, 5, 6, 8
NEW_SET, DEL_SET, NEW_ELEMENTS, DEL_ELEMENTS, NEW_OBJECT = 9, 11, 12, 14, 18
CREATE, _APPEND = 0x400, 0x800
_REQUEST, _ACK = 0x01, 0x04
_SUBSYSTEM = 10
_BATCH_BEGIN, _BATCH_END, _BATCH_GENERATION = 0x10, 0x11, 1
_NEW_GENERATION, _GET_GENERATION = 0xA0F, 0xA10  # with the subsystem
REGISTER = BE32.pack(1)
_SECOND_REGISTER = BE32.pack(2)
VERDICT_REGISTER = BE32.pack(0)
_EQUAL, DIFFERENT = BE32.pack(0), BE32.pack(1)
_ACCEPT = BE32.pack(1)
L4PROTO = 16  # NFT_META_*
RANDOM = 1  # NFT_NG_*
TABLE_FLAGS, CHAIN_NAME, RULE_CHAIN, SET_NAME = 2, 3, 2, 2
ELEMENT_KEY, ELEMENT_DATA = 1, 2
LOOKUP_SET, LOOKUP_SREG, LOOKUP_DREG, LOOKUP_SET_ID = 1, 2, 3, 4
NAT_TYPE, NAT_FAMILY, NAT_ADDR_REGISTER, NAT_PORT_REGISTER, DNAT = 1, 2, 3, 5, 1
OBJECT_TABLE, OBJECT_NAME, OBJECT_TYPE, OBJECT_DATA, OBJECT_COUNTER = 1, 2, 3, 4, 1
COUNTER_BYTES, COUNTER_PACKETS = 1, 2
NETWORK_HEADER, TRANSPORT_HEADER = 1, 2
#: An attribute holds 64 KiB, and an element takes up to 52 bytes.
_ELEMENTS_AT_ONCE = 1000
#: The kernel accepts no larger message from a socket with the default buffer.
_USUAL_BYTES = 1 << 17
_SO_SNDBUFFORCE = 32

Message = tuple[int, int, bytes]
"""Kind, flags, and attributes without the table's name."""


class NatHook(enum.IntEnum):
    """Where a NAT chain sees the first packet of each flow: of flows that arrive in the namespace, or of flows
    that begin there.
    """

    PREROUTING = 0
    OUTPUT = 3


class TableSocket(NetfilterSocket):
    """A netlink socket that applies batches of nftables messages as transactions. It is for one thread, and
    belongs to the network namespace in which it was opened.
    """

    def nft_generation(self) -> int:
        """Returns the generation of the namespace's nftables ruleset, a counter that each transaction increases.
        Raises OSError.
        """
        found = self.attributes(_GET_GENERATION, _NEW_GENERATION, NFGENMSG.pack(socket.AF_UNSPEC, 0, 0))
        return int(BE32.unpack(found[1])[0])

    def duplicate(self) -> socket.socket:
        """Returns a duplicate of this socket. While the duplicate is open, the kernel keeps the nftables tables
        that the socket owns.
        """
        return self._socket.dup()

    def commit(self, batch: bytes, nft_generation: int | None = None) -> None:
        """Applies the whole batch of nftables messages as one transaction, or nothing. ``nft_generation`` is a
        value of the ruleset's change counter; if it is given, the transaction fails when any table was changed
        since. Raises OSError.
        """
        since = b"" if nft_generation is None else attr(_BATCH_GENERATION, BE32.pack(nft_generation))
        data = _frame(_BATCH_BEGIN, since) + batch
        if len(data) > _USUAL_BYTES:
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, 2 * len(data))
        self._socket.send(data)
        while True:
            answer = self._socket.recv(1 << 16)
            for kind, _, seq, start, end in rtnetlink.messages(answer):
                if kind == rtnetlink.NLMSG_ERROR:
                    rtnetlink.check(answer, start, end)
                    if seq:
                        return


def next_nft_generation(nft_generation: int) -> int:
    """Returns the generation that the nftables ruleset has after one more transaction. The counter wraps at 32
    bits and skips 0.
    """
    return (nft_generation + 1) & 0xFFFFFFFF or 1


def was_overtaken(refusal: OSError) -> bool:
    """Returns whether the kernel refused an nftables transaction because another transaction has changed the
    ruleset since its change counter (generation) was read.
    """
    return refusal.errno == errno.ERESTART


def packed(table: str, messages: Sequence[Message], family: int = socket.AF_INET) -> bytes:
    """Encodes messages for one nftables table as a batch for ``TableSocket.commit``.

    Only the last message asks for an acknowledgement, which is recognized by its sequence number. The kernel
    reports the other messages only if they fail.
    """
    if not messages:
        return b""
    last = len(messages) - 1
    parts = [
        rtnetlink.message(
            _SUBSYSTEM << 8 | kind,
            _REQUEST | flags | (_ACK if at == last else 0),
            int(at == last),
            NFGENMSG.pack(family, 0, 0) + attr(1, name(table)) + attrs,
        )
        for at, (kind, flags, attrs) in enumerate(messages)
    ]
    return b"".join(parts) + _frame(_BATCH_END)


def _frame(kind: int, attrs: bytes = b"") -> bytes:
    """Returns the netlink message that begins or ends a batch of nftables messages."""
    return rtnetlink.message(kind, _REQUEST, 0, NFGENMSG.pack(socket.AF_UNSPEC, 0, _SUBSYSTEM) + attrs)


def element(data: bytes) -> bytes:
    """Wraps the attributes of one element of an nftables set or map in a netlink attribute."""
    return attr(1 | NESTED, data)


def put_elements(of: bytes, elements: Iterable[bytes], more: bytes = b"") -> Iterator[Message]:
    """Yields the messages that add elements to the set or map named ``of``. ``more`` has further attributes for
    each message.
    """
    return _elements(NEW_ELEMENTS, CREATE, attr(2, of) + more, elements)


def take_elements(of: bytes, elements: Iterable[bytes]) -> Iterator[Message]:
    """Yields the messages that remove elements from the set or map named ``of``."""
    return _elements(DEL_ELEMENTS, 0, attr(2, of), elements)


def flush_set(of: bytes) -> Message:
    """Returns the message that removes all elements from the set or map named ``of``."""
    return DEL_ELEMENTS, 0, attr(2, of)


def _elements(kind: int, flags: int, where: bytes, elements: Iterable[bytes]) -> Iterator[Message]:
    listed = list(elements)
    for first in range(0, len(listed), _ELEMENTS_AT_ONCE):
        yield kind, flags, where + attr(3 | NESTED, b"".join(listed[first : first + _ELEMENTS_AT_ONCE]))


def nat_chain(chain: bytes, where: NatHook, priority: int) -> Message:
    """Returns the message that creates a NAT chain."""
    hook = attr(1, BE32.pack(where)) + attr(2, BE32.pack(priority & 0xFFFFFFFF))
    return NEW_CHAIN, CREATE, attr(3, chain) + attr(7, name("nat")) + attr(5, _ACCEPT) + attr(4 | NESTED, hook)


def rule(chain: bytes, *expressions: bytes) -> Message:
    """Returns the message that appends a rule with these expressions to a chain."""
    return NEW_RULE, CREATE | _APPEND, attr(2, chain) + attr(4 | NESTED, b"".join(expressions))


def expression(kind: str, data: bytes) -> bytes:
    """Returns the netlink attribute for one expression of an nftables rule. ``kind`` is its name, such as
    ``cmp``.
    """
    return attr(1 | NESTED, attr(1, name(kind)) + attr(2 | NESTED, data))


def protocol() -> bytes:
    """Returns the nftables rule expression that loads the packet's transport protocol (``meta l4proto``) into
    register 1, from which later expressions read.
    """
    return expression("meta", number(2, L4PROTO) + attr(1, REGISTER))


def payload(header: int, *, offset: int, size: int) -> bytes:
    """Returns the nftables rule expression that loads ``size`` bytes at ``offset`` of one of the packet's headers
    into register 1, from which later expressions read.
    """
    where = attr(2, BE32.pack(header)) + attr(3, BE32.pack(offset)) + attr(4, BE32.pack(size))
    return expression("payload", attr(1, REGISTER) + where)


def compare(with_: bytes, operator: bytes = _EQUAL) -> bytes:
    """Returns the nftables rule expression that compares register 1, which an earlier expression has loaded, with
    the value ``with_``. By default, the rule continues only if they are equal.
    """
    return expression("cmp", attr(1, REGISTER) + attr(2, operator) + value(3, with_))


def value(kind: int, data: bytes) -> bytes:
    """Returns a nested netlink attribute that holds ``data`` as a constant value of nftables."""
    return attr(kind | NESTED, attr(1, data))


def number(kind: int, given: int) -> bytes:
    """Returns a netlink attribute that holds a 32-bit big-endian number."""
    return attr(kind, BE32.pack(given))


def count_in(counter: str) -> bytes:
    """Returns the nftables rule expression that counts the packet in a named counter."""
    return expression("objref", number(1, OBJECT_COUNTER) + attr(2, name(counter)))


def dnat_to(addr: bytes, port: bytes = b"") -> Iterator[bytes]:
    """Yields the nftables rule expressions that give a flow a fixed destination address and, if given, port."""
    yield expression("immediate", attr(1, REGISTER) + value(2, addr))
    if port:
        yield expression("immediate", attr(1, _SECOND_REGISTER) + value(2, port))
    yield dnat(NAT_ADDR_REGISTER, attr(NAT_PORT_REGISTER, _SECOND_REGISTER) if port else b"")


def dnat(register_attr: int, more: bytes = b"") -> bytes:
    """Returns the nftables DNAT expression that takes the new destination address (``NAT_ADDR_REGISTER``) or port
    (``NAT_PORT_REGISTER``) from register 1, which an earlier expression has loaded. ``more`` has further
    attributes.
    """
    kind = number(NAT_TYPE, DNAT) + number(NAT_FAMILY, socket.AF_INET)
    return expression("nat", kind + attr(register_attr, REGISTER) + more)


def name(text: str) -> bytes:
    """Returns the text as bytes with a terminating zero, as the kernel expects names."""
    return text.encode() + b"\0"
