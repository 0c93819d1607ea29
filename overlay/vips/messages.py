"""Builds the netlink messages that change the nftables table in a container which translates services' virtual IPs
to task addresses. They are cached, as a task that starts or ends changes the tables of all containers on its
networks.
"""

import socket
from collections.abc import Iterator
from functools import lru_cache

from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.netfilter import NESTED, U32
from pyswarm.overlay.linux.nftmessages import (
    CHAIN_NAME,
    CREATE,
    DEL_CHAIN,
    DEL_RULE,
    DEL_SET,
    DIFFERENT,
    ELEMENT_DATA,
    ELEMENT_KEY,
    LOOKUP_DREG,
    LOOKUP_SET,
    LOOKUP_SREG,
    NAT_ADDR_REGISTER,
    NEW_CHAIN,
    RANDOM,
    REGISTER,
    RULE_CHAIN,
    SET_NAME,
    Message,
    compare,
    count_in,
    dnat,
    element,
    expression,
    name,
    number,
    packed,
    protocol,
    put_elements,
    rule,
    take_elements,
    value,
)
from pyswarm.overlay.linux.rtnetlink import attr
from pyswarm.overlay.vips.base_table import BASE, VIPS, map_of_tasks
from pyswarm.overlay.vips.plan import COUNTER, REFUSE, TABLE, VipAction, VipStep, VipTable, chain_of, map_of, steps

# From linux/netfilter/nf_tables.h.
_GOTO = -4 & 0xFFFFFFFF
_DATA_VERDICT, _VERDICT_CODE, _VERDICT_CHAIN = 2, 1, 2
_NUMGEN_DREG, _NUMGEN_MODULUS, _NUMGEN_TYPE, _NUMGEN_OFFSET = 1, 2, 3, 4


class VipMessages:
    """Builds the netlink messages that change a container's nftables table for virtual IPs from one content to
    another. It caches them for all containers that need the same change.
    """

    def __init__(self) -> None:
        self._made: dict[tuple[int, int], tuple[VipTable | None, VipTable, bytes]] = {}

    def between(self, have: VipTable | None, want: VipTable) -> bytes:
        """Returns the packed netlink messages that change a container's nftables table for virtual IPs from
        ``have`` to ``want``. Both map virtual IPs to task addresses. If ``have`` is None, because the table is
        missing or lacks the structure that pyswarm gives it, the messages create the table from scratch.

        The cache compares tables by identity, as comparing their content would take as long as sending a change.
        """
        key = id(have), id(want)
        if key not in self._made:
            changes = [message for step in steps(have or {}, want) for message in _messages(step)]
            self._made[key] = have, want, packed(TABLE, changes if have is not None else [*BASE, *changes])
        return self._made[key][2]


def _messages(step: VipStep) -> Iterator[Message]:
    chain, choices = name(chain_of(step.vips[0])), name(map_of(step.vips[0]))
    match step.what:
        case VipAction.UNMAP:
            yield from take_elements(VIPS, (element(_vip(vip)) for vip in step.vips))
        case VipAction.FLUSH_CHAIN:
            yield DEL_RULE, 0, attr(RULE_CHAIN, chain)
        case VipAction.DELETE_CHAIN:
            yield DEL_CHAIN, 0, attr(CHAIN_NAME, chain)
            yield DEL_SET, 0, attr(SET_NAME, choices)
        case VipAction.CREATE_CHAIN:
            yield map_of_tasks(choices)
            yield NEW_CHAIN, CREATE, attr(CHAIN_NAME, chain)
        case VipAction.REMOVE_TASKS:
            yield from take_elements(choices, (_task(*task) for task in step.tasks))
        case VipAction.ADD_TASKS:
            yield from put_elements(choices, (_task(*task) for task in step.tasks))
        case VipAction.FILL_CHAIN:
            # A nat chain sees only the first packet of a flow.
            yield rule(chain, protocol(), compare(bytes([socket.IPPROTO_TCP]), DIFFERENT), count_in(COUNTER))
            yield rule(chain, *_to_one_of(choices, step.count))
        case VipAction.MAP:
            yield from put_elements(VIPS, (_goto(vip, chain_of(vip)) for vip in step.vips))
        case VipAction.REFUSE:
            yield from put_elements(VIPS, (_goto(vip, REFUSE) for vip in step.vips))


def _to_one_of(choices: bytes, count: int) -> Iterator[bytes]:
    """Yields the netlink expressions that forward a packet to a random one of the ``count`` tasks in the map
    ``choices``: ``dnat to numgen random mod COUNT map @choices``.
    """
    chance = number(_NUMGEN_MODULUS, count) + number(_NUMGEN_TYPE, RANDOM) + number(_NUMGEN_OFFSET, 0)
    yield expression("numgen", attr(_NUMGEN_DREG, REGISTER) + chance)
    yield expression(
        "lookup", attr(LOOKUP_SREG, REGISTER) + attr(LOOKUP_DREG, REGISTER) + attr(LOOKUP_SET, choices)
    )
    yield dnat(NAT_ADDR_REGISTER)


def _goto(vip: str, chain: str) -> bytes:
    """Returns the netlink encoding of the element of an nftables verdict map that sends packets for the virtual IP
    ``vip`` to ``chain``.
    """
    verdict = number(_VERDICT_CODE, _GOTO) + attr(_VERDICT_CHAIN, name(chain))
    return element(_vip(vip) + attr(ELEMENT_DATA | NESTED, attr(_DATA_VERDICT | NESTED, verdict)))


@lru_cache(maxsize=1 << 16)  # each task is in the table of every container that starts
def _task(index: int, addr: str) -> bytes:
    """Returns the netlink encoding of the nftables map element that takes the number ``index`` to a task's
    address. Each virtual IP has such a map, from which a random task is chosen.
    """
    return element(value(ELEMENT_KEY, U32.pack(index)) + value(ELEMENT_DATA, rtnetlink.addr_bytes(addr)))


def _vip(vip: str) -> bytes:
    return value(ELEMENT_KEY, rtnetlink.addr_bytes(vip))
