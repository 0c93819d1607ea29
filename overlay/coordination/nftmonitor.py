"""Watches for changes that other processes make to nftables, and calls back when something may need a repair.

On the host, it watches pyswarm's tables and the chains in which the routing mesh has rules. Reloading a firewall
often begins with ``nft flush ruleset``, which removes the tables, and an engine that starts rewrites its chains.
The engine's rules have a callback of their own, as they change with each container.

In containers, it watches the table of virtual IPs. One socket receives the notifications of every network
namespace that is connected to the host's by a veth pair.

Changes by this process are reported too, and are ignored. The kernel says which thread made a change.
"""

import os
import socket
import struct
from collections.abc import Callable
from enum import Flag, auto

from pyswarm.overlay.antispoof.plan import TABLE as ANTISPOOF_TABLE
from pyswarm.overlay.firewall import enginetable
from pyswarm.overlay.firewall.host import is_firewall_table
from pyswarm.overlay.firewall.iptables import CHAIN, ENTRANCE
from pyswarm.overlay.isolation.plan import TABLE_PREFIX as ISOLATION_PREFIX
from pyswarm.overlay.linux import nsid, rtnetlink
from pyswarm.overlay.linux.notifications import KernelNotifications
from pyswarm.overlay.reachability.plan import TABLE_PREFIX
from pyswarm.overlay.types.names import (
    ALLOW_TABLE,
    GUARD_TABLE,
    MASQUERADE_TABLE,
    NFT_TABLE,
    OWN_IPV6_TABLE,
    REPLICATION_TABLE,
)
from pyswarm.overlay.vips.plan import TABLE

_SOL_NETLINK, _ADD_MEMBERSHIP, _GROUP_NFTABLES = 270, 1, 7
_SUBSYSTEM_NFTABLES = 10
# The types of messages (NFT_MSG_*). _NEWGEN ends each transaction, and names the process that made it.
_NEWTABLE, _DELTABLE, _NEWCHAIN, _DELCHAIN, _NEWRULE, _DELRULE, _NEWGEN = 0, 2, 3, 5, 6, 8, 15
_TABLE, _CHAIN_OF_RULE, _CHAIN_NAME, _GEN_PID = 1, 2, 3, 2
_NFGENMSG_BYTES = 4
_CONTAINERS_TABLE = TABLE.encode() + b"\0"
_OUR_TABLES = (
    ALLOW_TABLE,
    NFT_TABLE,
    GUARD_TABLE,
    MASQUERADE_TABLE,
    ANTISPOOF_TABLE,
    REPLICATION_TABLE,
    OWN_IPV6_TABLE,
)
_BIG_U32 = struct.Struct(">I")


#: The iptables tables in which the engine has rules, and the shared chains in which it has some.
_ENGINE_TABLES = frozenset({"filter", "nat", "raw"})
_SHARED_CHAINS = frozenset({"FORWARD", "PREROUTING", "POSTROUTING", "OUTPUT"})


class _Changes(Flag):
    """Flags for the rules that an nftables transaction has changed: pyswarm's on the host (MESH), the engine's, a
    container's table of virtual IPs (TABLE), or the admin's firewall.
    """

    NOTHING = 0
    MESH = auto()
    ENGINE = auto()
    TABLE = auto()
    FIREWALL = auto()


_ALL_OF_HOST = _Changes.MESH | _Changes.ENGINE | _Changes.FIREWALL


class NftMonitor(KernelNotifications):
    """Listens on the event loop for nftables changes by other processes, and calls the callback for what was
    changed.

    - ``on_change``: one of pyswarm's tables on the host, or a chain in which the routing mesh has rules.
    - ``on_table``: a container's table of virtual IPs.
    - ``on_engine``: the engine's rules, which the engine itself may have changed.
    - ``on_firewall``: the admin's firewall rules.
    """

    _subject = "nftables"
    _protocol = rtnetlink.NETLINK_NETFILTER

    def __init__(
        self,
        on_change: Callable[[], None],
        on_table: Callable[[], None],
        on_engine: Callable[[], None],
        on_firewall: Callable[[], None],
    ) -> None:
        super().__init__(on_change)
        self._calls = {
            _Changes.MESH: on_change,
            _Changes.TABLE: on_table,
            _Changes.ENGINE: on_engine,
            _Changes.FIREWALL: on_firewall,
        }
        self._touched: dict[int, _Changes] = {}  # namespace -> changes of its present transaction

    def _subscribe(self, sock: socket.socket) -> None:
        sock.bind((0, 0))
        nsid.listen_to_all_namespaces(sock)
        sock.setsockopt(_SOL_NETLINK, _ADD_MEMBERSHIP, _GROUP_NFTABLES)

    def _readable(self) -> None:
        for received in self._received():
            if received is None:
                self._touched.clear()
                self._call(~_Changes.NOTHING)
            else:
                self._call(self._changes_in(*received))

    def _call(self, touched: _Changes) -> None:
        for what, call in self._calls.items():
            if what in touched:
                call()

    def _changes_in(self, data: bytes, where: int) -> _Changes:
        """Parses a datagram of nftables notifications, and returns flags for whose rules (such as pyswarm's,
        Docker's or the admin's) were changed by the transactions that end in it. Transactions of this process are
        ignored. ``where`` is the ID of the network namespace that the datagram is from.
        """
        if where != nsid.HERE:
            return self._changes_in_container(data, where)
        changed = _Changes.NOTHING
        for kind, _, _, start, end in rtnetlink.messages(data):
            is_last = kind & 0xFF == _NEWGEN
            so_far = self._touched.get(where, _Changes.NOTHING)
            if kind >> 8 != _SUBSYSTEM_NFTABLES or (so_far == _ALL_OF_HOST and not is_last):
                continue
            attrs = rtnetlink.parse_attrs(data, start + _NFGENMSG_BYTES, end)
            if is_last:
                if so_far and not _is_own(attrs):
                    changed |= so_far
                self._touched.pop(where, None)
            elif found := _touches(kind & 0xFF, attrs):
                self._touched[where] = so_far | found
        return changed

    def _changes_in_container(self, data: bytes, where: int) -> _Changes:
        """Parses a datagram of nftables notifications from a container's namespace. Returns the flag TABLE if it
        ends a transaction in which another process changed the container's table of virtual IPs, and otherwise the
        empty flag NOTHING.

        For each new task, this process changes a table in each container, and the kernel reports every part of
        that. So the messages before the end of a transaction are not parsed, but only searched for the table's
        name. The end comes in a datagram of its own.
        """
        kind, _, _, start, end = next(rtnetlink.messages(data))
        if kind & 0xFF != _NEWGEN:
            if _CONTAINERS_TABLE in data:
                self._touched[where] = _Changes.TABLE
            return _Changes.NOTHING
        touched = self._touched.pop(where, _Changes.NOTHING)
        if touched and _is_own(rtnetlink.parse_attrs(data, start + _NFGENMSG_BYTES, end)):
            return _Changes.NOTHING
        return touched


def _is_own(end: rtnetlink.Attrs) -> bool:
    """Returns whether a thread of this process made the transaction that ends with this message."""
    pid = end.get(_GEN_PID, b"")
    return len(pid) == _BIG_U32.size and os.path.exists(f"/proc/self/task/{_BIG_U32.unpack(pid)[0]}")


def _touches(kind: int, attrs: rtnetlink.Attrs) -> _Changes:
    """Returns flags for whose rules on the host one nftables message changes: pyswarm's (MESH), the admin's
    (FIREWALL) or Docker's (ENGINE).
    """
    found = _Changes.NOTHING
    if _touches_mesh(kind, attrs):
        found |= _Changes.MESH
    if _touches_firewall(kind, attrs):
        found |= _Changes.FIREWALL
    if _touches_engine(kind, attrs):
        found |= _Changes.ENGINE
    return found


def _touches_firewall(kind: int, attrs: rtnetlink.Attrs) -> bool:
    """Returns whether an nftables message changes a table, chain or rule of the admin's firewall. The tables nat
    and raw and Docker's chains do not count. Nor do changes of sets, as a blocklist may add elements all the time.
    """
    if kind not in (_NEWTABLE, _DELTABLE, _NEWCHAIN, _DELCHAIN, _NEWRULE, _DELRULE):
        return False
    table = rtnetlink.text(attrs.get(_TABLE, b""))
    chain = rtnetlink.text(attrs.get(_CHAIN_OF_RULE if kind in (_NEWRULE, _DELRULE) else _CHAIN_NAME, b""))
    return is_firewall_table(table) and table not in ("nat", "raw") and not chain.startswith("DOCKER")


def _touches_engine(kind: int, attrs: rtnetlink.Attrs) -> bool:
    """Returns whether an nftables message is about an iptables chain in which the engine has rules."""
    if rtnetlink.text(attrs.get(_TABLE, b"")) not in _ENGINE_TABLES:
        return False
    chain = rtnetlink.text(attrs.get(_CHAIN_OF_RULE if kind in (_NEWRULE, _DELRULE) else _CHAIN_NAME, b""))
    return chain.startswith("DOCKER") or chain in _SHARED_CHAINS


def _touches_mesh(kind: int, attrs: rtnetlink.Attrs) -> bool:
    """Returns whether an nftables message is about one of pyswarm's tables, or makes a change elsewhere that may
    break the routing mesh, such as adding or deleting a rule in FORWARD or DOCKER-USER.
    """
    table = rtnetlink.text(attrs.get(_TABLE, b""))
    if table in _OUR_TABLES or table.startswith((TABLE_PREFIX, ISOLATION_PREFIX)):
        return True
    if table == enginetable.TABLE:
        # Its chains for networks and ports change all the time.
        return kind == _DELTABLE or rtnetlink.text(attrs.get(_CHAIN_OF_RULE, b"")) == enginetable.FORWARD
    if kind in (_NEWRULE, _DELRULE):
        chain = rtnetlink.text(attrs.get(_CHAIN_OF_RULE, b""))
        return chain in (CHAIN, ENTRANCE) or (kind == _DELRULE and chain == "POSTROUTING")
    return kind in (_NEWCHAIN, _DELCHAIN) and rtnetlink.text(attrs.get(_CHAIN_NAME, b"")) == CHAIN
