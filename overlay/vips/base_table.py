"""Builds the netlink messages that create a container's empty nftables table of virtual IPs. ``overlay.vips.plan``
describes the table.

Sets and maps carry the same user data that libnftables writes itself. Without it, ``nft list`` shows their
elements wrongly.
"""

import socket
from collections.abc import Iterator

from pyswarm.overlay.linux import nftmessages as nft
from pyswarm.overlay.linux.netfilter import BE64, NESTED, U32
from pyswarm.overlay.linux.nftmessages import Message
from pyswarm.overlay.linux.rtnetlink import addr_bytes, attr
from pyswarm.overlay.vips.base_chains import BASE_CHAINS, FORWARDED, OUT, PRIORITY
from pyswarm.overlay.vips.plan import COUNTER, REFUSE, SINK

VIPS = nft.name("vips")
_REFUSE = nft.name(REFUSE)
_HOOKS = {OUT: nft.NatHook.OUTPUT, FORWARDED: nft.NatHook.PREROUTING}
_BALANCED_PROTOCOLS = (socket.IPPROTO_TCP, socket.IPPROTO_UDP, socket.IPPROTO_SCTP, socket.IPPROTO_ICMP)
#: An anonymous set: the kernel chooses its name, and a rule refers to it by its id. Each rule needs a set
#: of its own.
_PROTOCOLS, _FIRST_PROTOCOLS_ID = nft.name("__set%d"), 2
#: The kernel requires an id for named sets too, but nothing refers to it.
_NAMED_SET_ID = 1
_MAX_TASKS = 65536
_IPV4_BYTES, _IPV4_DADDR_OFFSET = 4, 16
_ICMP_PORT_UNREACHABLE = 3

# From linux/netfilter/nf_tables.h.
_SET_FLAGS, _SET_KEY_TYPE, _SET_KEY_LEN, _SET_DATA_TYPE, _SET_DATA_LEN = 3, 4, 5, 6, 7
_SET_DESC, _SET_ID, _SET_USERDATA, _SET_DESC_SIZE, _ELEMENTS_SET_ID = 9, 10, 13, 1, 4
_ANONYMOUS, _CONSTANT, _MAP = 0x1, 0x2, 0x8
_CT_DREG, _CT_KEY, _CT_DIRECTION, _DIRECTION_ORIGINAL = 1, 2, 1, 0
_REJECT_TYPE, _REJECT_ICMP_CODE, _REJECT_ICMP_UNREACH, _REJECT_TCP_RST = 1, 2, 0, 1

# From libnftnl/udata.h: the fields of a set's user data, and of a ``typeof`` in it.
_KEY_BYTEORDER, _DATA_BYTEORDER, _KEY_TYPEOF, _DATA_TYPEOF, _DATA_INTERVAL = 0, 1, 3, 4, 6
_TYPEOF_EXPR, _TYPEOF_DATA = 0, 1

# From the source of nftables: data types, byte orders, kinds of expressions, and the user data of each kind.
_TYPE_INTEGER, _TYPE_IPADDR, _TYPE_INET_PROTOCOL, _TYPE_VERDICT = 4, 7, 12, 0xFFFFFF00
_NO_BYTEORDER, _HOST_ENDIAN, _BIG_ENDIAN = 0, 1, 2
_EXPR_PAYLOAD, _EXPR_META, _EXPR_NUMGEN = 7, 9, 23
_NUMGEN_TYPE, _NUMGEN_MOD, _NUMGEN_OFFSET = 0, 1, 2
_PAYLOAD_DESC, _PAYLOAD_TYPE, _PROTO_DESC_IP, _IPHDR_DADDR = 0, 1, 12, 12
_META_KEY = 0


def _userdata(fields: dict[int, int | bytes]) -> bytes:
    """Encodes ``fields`` as the user data of an nftables set, which the kernel only stores and ``nft list`` reads.
    Each field becomes a byte for its type, a byte for its length, and its value.
    """
    values = {kind: U32.pack(value) if isinstance(value, int) else value for kind, value in fields.items()}
    return b"".join(bytes([kind, len(value)]) + value for kind, value in values.items())


def _typeof(expression: int, fields: dict[int, int | bytes]) -> bytes:
    return _userdata({_TYPEOF_EXPR: expression, _TYPEOF_DATA: _userdata(fields)})


def _set(name: bytes, key_type: int, key_bytes: int, userdata: bytes, more: bytes, set_id: int) -> Message:
    key = nft.number(_SET_KEY_TYPE, key_type) + nft.number(_SET_KEY_LEN, key_bytes)
    attrs = attr(nft.SET_NAME, name) + key + more + nft.number(_SET_ID, set_id) + attr(_SET_USERDATA, userdata)
    return nft.NEW_SET, nft.CREATE, attrs


def _map_to(data_type: int, data_bytes: int) -> bytes:
    data = nft.number(_SET_DATA_TYPE, data_type) + nft.number(_SET_DATA_LEN, data_bytes)
    return nft.number(_SET_FLAGS, _MAP) + data


_TASKS_USERDATA = _userdata(
    {
        _KEY_BYTEORDER: _HOST_ENDIAN,
        _DATA_BYTEORDER: _BIG_ENDIAN,
        _KEY_TYPEOF: _typeof(_EXPR_NUMGEN, {_NUMGEN_TYPE: nft.RANDOM, _NUMGEN_MOD: _MAX_TASKS, _NUMGEN_OFFSET: 0}),
        _DATA_TYPEOF: _typeof(_EXPR_PAYLOAD, {_PAYLOAD_DESC: _PROTO_DESC_IP, _PAYLOAD_TYPE: _IPHDR_DADDR}),
        _DATA_INTERVAL: 0,
    }
)


def map_of_tasks(name: bytes) -> Message:
    """Returns the netlink message that creates a virtual IP's empty map from numbers to task addresses: ``{ typeof
    numgen random mod 65536 : ip daddr; }``.
    """
    return _set(name, _TYPE_INTEGER, U32.size, _TASKS_USERDATA, _map_to(_TYPE_IPADDR, _IPV4_BYTES), _NAMED_SET_ID)


def _vips() -> Message:
    """Returns the netlink message that creates the map from virtual IPs to verdicts: ``{ type ipv4_addr : verdict;
    }``.
    """
    userdata = _userdata({_KEY_BYTEORDER: _BIG_ENDIAN, _DATA_BYTEORDER: _NO_BYTEORDER, _DATA_INTERVAL: 0})
    return _set(VIPS, _TYPE_IPADDR, _IPV4_BYTES, userdata, _map_to(_TYPE_VERDICT, 0), _NAMED_SET_ID)


def _protocols(set_id: int) -> Iterator[Message]:
    """Yields the netlink messages that create the anonymous set of load-balanced protocols: ``{ tcp, udp, sctp,
    icmp }``.
    """
    userdata = _userdata(
        {_KEY_BYTEORDER: _HOST_ENDIAN, _KEY_TYPEOF: _typeof(_EXPR_META, {_META_KEY: nft.L4PROTO})}
    )
    flags = nft.number(_SET_FLAGS, _ANONYMOUS | _CONSTANT)
    size = attr(_SET_DESC | NESTED, nft.number(_SET_DESC_SIZE, len(_BALANCED_PROTOCOLS)))
    yield _set(_PROTOCOLS, _TYPE_INET_PROTOCOL, 1, userdata, flags + size, set_id)
    elements = (nft.element(nft.value(nft.ELEMENT_KEY, bytes([protocol]))) for protocol in _BALANCED_PROTOCOLS)
    yield from nft.put_elements(_PROTOCOLS, elements, nft.number(_ELEMENTS_SET_ID, set_id))


def _counter() -> Message:
    zero = attr(nft.COUNTER_BYTES, BE64.pack(0)) + attr(nft.COUNTER_PACKETS, BE64.pack(0))
    named = attr(nft.OBJECT_NAME, nft.name(COUNTER)) + nft.number(nft.OBJECT_TYPE, nft.OBJECT_COUNTER)
    return nft.NEW_OBJECT, nft.CREATE, named + attr(nft.OBJECT_DATA | NESTED, zero)


def _lookup(name: bytes, more: bytes) -> bytes:
    return nft.expression("lookup", attr(nft.LOOKUP_SREG, nft.REGISTER) + attr(nft.LOOKUP_SET, name) + more)


def _from_client() -> Iterator[bytes]:
    """Yields the netlink expressions of the match ``ct direction original``.

    The match is there to turn connection tracking on. The kernel skips nat chains unless it tracks connections,
    which it does only while some rule needs that.
    """
    yield nft.expression("ct", attr(_CT_DREG, nft.REGISTER) + nft.number(_CT_KEY, _CT_DIRECTION))
    yield nft.compare(bytes([_DIRECTION_ORIGINAL]))


def _reject(kind: int, icmp_code: int = 0) -> bytes:
    return nft.expression("reject", nft.number(_REJECT_TYPE, kind) + attr(_REJECT_ICMP_CODE, bytes([icmp_code])))


def _only(protocol: int) -> tuple[bytes, bytes]:
    return nft.protocol(), nft.compare(bytes([protocol]))


def _refuse_chain() -> Iterator[Message]:
    """Yields the netlink messages that create the chain for virtual IPs without a ready task."""
    addr, port = addr_bytes(SINK[0]), SINK[1].to_bytes(2, "big")
    yield nft.NEW_CHAIN, nft.CREATE, attr(nft.CHAIN_NAME, _REFUSE)
    yield nft.rule(_REFUSE, *_only(socket.IPPROTO_TCP), _reject(_REJECT_TCP_RST))
    yield nft.rule(_REFUSE, *_only(socket.IPPROTO_SCTP), _reject(_REJECT_ICMP_UNREACH, _ICMP_PORT_UNREACHABLE))
    yield nft.rule(_REFUSE, nft.count_in(COUNTER))
    yield nft.rule(_REFUSE, *_only(socket.IPPROTO_UDP), *nft.dnat_to(addr, port))
    yield nft.rule(_REFUSE, *nft.dnat_to(addr))


def _base_chains() -> Iterator[Message]:
    """Yields the netlink messages that create the nat chains, each with the rule that looks up a virtual IP."""
    for set_id, chain in enumerate(BASE_CHAINS, _FIRST_PROTOCOLS_ID):
        yield nft.nat_chain(nft.name(chain), _HOOKS[chain], PRIORITY)
        yield from _protocols(set_id)
        yield nft.rule(
            nft.name(chain),
            *_from_client(),
            nft.protocol(),
            _lookup(_PROTOCOLS, nft.number(nft.LOOKUP_SET_ID, set_id)),
            nft.payload(nft.NETWORK_HEADER, offset=_IPV4_DADDR_OFFSET, size=_IPV4_BYTES),
            _lookup(VIPS, attr(nft.LOOKUP_DREG, nft.VERDICT_REGISTER)),
        )


_NEW_TABLE = nft.NEW_TABLE, 0, nft.number(nft.TABLE_FLAGS, 0)
BASE: tuple[Message, ...] = (
    _NEW_TABLE,  # or there might be no table to delete
    (nft.DEL_TABLE, 0, b""),
    _NEW_TABLE,
    _vips(),
    _counter(),
    *_base_chains(),
    *_refuse_chain(),
)
