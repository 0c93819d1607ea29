"""The netlink messages that change containers' tables of virtual IPs. A task that starts or ends changes the
tables of all containers on its networks."""

import socket
from collections.abc import Iterator
from functools import lru_cache

from pyswarm.overlay.linux import wire
from pyswarm.overlay.linux.netfilter import BE32, NESTED, U32
from pyswarm.overlay.linux.nftmessages import (
    CREATE,
    DEL_CHAIN,
    DEL_RULE,
    DEL_SET,
    DIFFERENT,
    NEW_CHAIN,
    REGISTER,
    Message,
    compare,
    element,
    expression,
    name,
    packed,
    protocol,
    put_elements,
    rule,
    take_elements,
    value,
)
from pyswarm.overlay.linux.vipbase import BASE, VIPS, map_of_tasks
from pyswarm.overlay.linux.wire import attr
from pyswarm.overlay.vips.plan import COUNTER, REFUSE, TABLE, VipAction, VipStep, VipTable, chain_of, map_of, steps

_GOTO = BE32.pack(-4 & 0xFFFFFFFF)


class VipMessages:
    """Caches the messages that turn one table into another, for all containers with the same two tables."""

    def __init__(self) -> None:
        self._made: dict[tuple[int, int], tuple[VipTable | None, VipTable, bytes]] = {}

    def between(self, have: VipTable | None, want: VipTable) -> bytes:
        """Returns the messages. ``have`` is None without a table, or with one that does not have our form. Tables
        are compared by identity: comparing their content would take as long as sending a change."""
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
            yield DEL_RULE, 0, attr(2, chain)
        case VipAction.DELETE_CHAIN:
            yield DEL_CHAIN, 0, attr(3, chain)
            yield DEL_SET, 0, attr(2, choices)
        case VipAction.CREATE_CHAIN:
            yield map_of_tasks(choices)
            yield NEW_CHAIN, CREATE, attr(3, chain)
        case VipAction.REMOVE_TASKS:
            yield from take_elements(choices, (_task(*task) for task in step.tasks))
        case VipAction.ADD_TASKS:
            yield from put_elements(choices, (_task(*task) for task in step.tasks))
        case VipAction.FILL_CHAIN:
            # A nat chain sees only the first packet of a flow.
            count = expression("objref", attr(1, BE32.pack(1)) + attr(2, name(COUNTER)))
            yield rule(chain, protocol(), compare(bytes([socket.IPPROTO_TCP]), DIFFERENT), count)
            yield rule(chain, *_to_one_of(choices, step.count))
        case VipAction.MAP:
            yield from put_elements(VIPS, (_led_to(vip, chain_of(vip)) for vip in step.vips))
        case VipAction.REFUSE:
            yield from put_elements(VIPS, (_led_to(vip, REFUSE) for vip in step.vips))


def _to_one_of(choices: bytes, count: int) -> Iterator[bytes]:
    """``dnat to numgen random mod 2 map @choices``."""
    chance = attr(1, REGISTER) + attr(2, BE32.pack(count)) + attr(3, BE32.pack(1)) + attr(4, BE32.pack(0))
    yield expression("numgen", chance)
    yield expression("lookup", attr(2, REGISTER) + attr(3, REGISTER) + attr(1, choices))
    yield expression("nat", attr(1, BE32.pack(1)) + attr(2, BE32.pack(socket.AF_INET)) + attr(3, REGISTER))


def _led_to(vip: str, chain: str) -> bytes:
    """Returns an element of the map of virtual IPs: the virtual IP goes to a chain."""
    verdict = attr(1, _GOTO) + attr(2, name(chain))
    return element(_vip(vip) + attr(2 | NESTED, attr(2 | NESTED, verdict)))


@lru_cache(maxsize=1 << 16)  # each task is in the table of every container that starts
def _task(number: int, addr: str) -> bytes:
    """Returns an element of a virtual IP's map of tasks."""
    return element(value(1, U32.pack(number)) + value(2, wire.addr_bytes(addr)))


def _vip(vip: str) -> bytes:
    return value(1, wire.addr_bytes(vip))
