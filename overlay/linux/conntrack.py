"""The client of the kernel's connection tracking (conntrack), in the network namespace of the calling thread.

The kernel applies NAT to every packet of a flow as it did to the first. Deleting the entry makes it decide again.

Messages are packed by hand, as a busy host has hundreds of thousands of flows. A search takes the kernel some
10 ms however few flows match, as all namespaces share one table.
"""

import os
import socket
import struct
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from pyswarm.common.types.conntrack import ConntrackUsage
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.netfilter import BE32, BE64, NESTED, NFGENMSG, U32, NetfilterSocket
from pyswarm.overlay.linux.nftmessages import (
    COUNTER_PACKETS,
    OBJECT_COUNTER,
    OBJECT_DATA,
    OBJECT_NAME,
    OBJECT_TABLE,
    OBJECT_TYPE,
    name,
)
from pyswarm.overlay.linux.rtnetlink import Attrs, attr
from pyswarm.overlay.types.flows import HALF_CLOSED_TIMEOUT_S, Flow, FlowSearch

_NEW, _GET, _DELETE, _GET_STATS = 0x100, 0x101, 0x102, 0x105  # IPCTNL_MSG_CT_*, with subsystem 1
_NEW_OBJECT, _GET_OBJECT = 0xA12, 0xA13  # NFT_MSG_*, with subsystem 10
# CTA_*: attributes of an entry, of its tuples, and of their addresses and ports.
_TUPLE_ORIG, _TUPLE_REPLY, _STATUS, _PROTOCOL_INFO = 1, 2, 3, 4
_MARK, _ID, _ZONE, _MARK_MASK, _FILTER = 8, 12, 18, 21, 25
_TUPLE_IP, _TUPLE_PROTO, _V4_SRC, _V4_DST = 1, 2, 1, 2
_PROTO_NUM, _PROTO_SRC_PORT, _PROTO_DST_PORT = 1, 2, 3
_FILTER_ORIG_FLAGS, _FILTER_REPLY_FLAGS, _BY_IP_SRC, _BY_PROTO_NUM = 1, 2, 1 << 0, 1 << 3
_INFO_TCP, _TCP_STATE = 1, 1
_STATS_ENTRIES = 1
_SEEN_REPLY = 1 << 1
_CLOSED = {b"\x07", b"\x08"}  # TIME_WAIT, CLOSE
_IPV4 = NFGENMSG.pack(socket.AF_INET, 0, 0)
_SETTINGS = Path("/proc/sys/net/netfilter")
_DEFAULT_CLOSE_WAIT_S = 60
#: An estimate of how many entries can be received and skipped in the time of one search.
_ENTRIES_PER_SEARCH = 4000


class Conntrack(NetfilterSocket):
    """A netlink socket that counts and deletes the kernel's conntrack entries. It is for one thread. The methods
    of this class raise OverlayError on failure.
    """

    def __init__(self) -> None:
        with _translated_errors():
            super().__init__()

    def count(self) -> int:
        """Returns the number of conntrack entries in the network namespace. It reads a statistic, and does not
        search the table.
        """
        with _translated_errors():
            attrs = self.attributes(_GET_STATS, _GET_STATS, NFGENMSG.pack(socket.AF_UNSPEC, 0, 0))
            return int(BE32.unpack(attrs[_STATS_ENTRIES])[0])

    def counter(self, table: str, counter: str) -> int:
        """Returns the packet count of a named nftables counter in an ``ip`` table. Raises OverlayError if there is
        no such counter.

        The count can show that a search of the conntrack table is needless. libnftables would read the whole
        nftables table to get it.
        """
        body = _IPV4 + attr(OBJECT_TABLE, name(table)) + attr(OBJECT_NAME, name(counter))
        body += attr(OBJECT_TYPE, BE32.pack(OBJECT_COUNTER))
        with _translated_errors():
            data = _nested(self.attributes(_GET_OBJECT, _NEW_OBJECT, body), OBJECT_DATA)
            return int(BE64.unpack(data[COUNTER_PACKETS])[0])

    def delete(self, search: FlowSearch) -> list[Flow]:
        """Deletes the IPv4 conntrack entries that match the filters of ``search`` and for which ``search.stale``
        returns true. Returns the matching flows that were kept.
        """
        return self._delete_among(self._read(_dump_request(search)), search)

    def delete_all(self, searches: Sequence[FlowSearch]) -> None:
        """Does what `delete` does for each of the ``searches``, in their order. If the namespace has so few
        entries that it is faster, all of them are read once, in place of a search by the kernel for each.
        """
        if len(searches) < 2 or self.count() > (len(searches) - 1) * _ENTRIES_PER_SEARCH:
            for search in searches:
                self.delete(search)
            return
        entries = self._read(_IPV4)
        for search in searches:
            # Looking for the address among an entry's bytes is far faster than parsing the entry.
            addr = b"" if search.routed_to is None else rtnetlink.addr_bytes(search.routed_to)
            self._delete_among((entry for entry in entries if addr in entry), search)

    def _read(self, request: bytes) -> list[bytes]:
        with _translated_errors():
            return self.dump(_GET, _NEW, request)

    def _delete_among(self, entries: Iterable[bytes], search: FlowSearch) -> list[Flow]:
        """Deletes those of the ``entries`` that ``search`` selects. Returns the matching flows that were kept."""
        kept: list[Flow] = []
        deletions: list[bytes] = []
        refused: list[tuple[int, int]] = []
        with _translated_errors():
            for entry in entries:
                attrs = rtnetlink.parse_attrs(entry, NFGENMSG.size, len(entry))
                flow = _matching_flow(attrs, search)
                if flow is None:
                    continue
                if search.stale(flow):
                    deletions.append(_delete_request(attrs))
                else:
                    kept.append(flow)
                # Flows are deleted soon after they were judged, as their address may pass to another task
                # meanwhile.
                if len(deletions) == rtnetlink.BATCH:
                    refused += self.send(deletions)
                    deletions.clear()
            refused += self.send(deletions)
        # A flow may have expired since the dump.
        if errors := [code for _, code in refused if code not in rtnetlink.GONE]:
            raise OverlayError(f"cannot delete stale conntrack entries: {os.strerror(errors[0])}")
        return kept


def delete_flows(*searches: FlowSearch) -> None:
    """Deletes the IPv4 conntrack entries that one of the ``searches`` selects, using a socket of its own. Raises
    OverlayError.
    """
    with Conntrack() as conntrack:
        conntrack.delete_all(searches)


def conntrack_usage() -> ConntrackUsage:
    """Returns the number of conntrack entries and their limit. Both are 0 if they cannot be read, as when the
    kernel's conntrack module is not loaded.
    """
    with suppress(OSError):
        entries, limit = (int((_SETTINGS / f"nf_conntrack_{suffix}").read_text()) for suffix in ("count", "max"))
        return ConntrackUsage(entries, limit)
    return ConntrackUsage()


def keep_half_closed() -> None:
    """Increases the conntrack timeout of half-closed TCP connections to an hour, in the calling thread's network
    namespace, which must be a container's.

    A value other than the kernel's default is left alone, as the container's owner has chosen it. Errors are
    ignored.
    """
    setting = _SETTINGS / "nf_conntrack_tcp_timeout_close_wait"
    with suppress(OSError):
        if int(setting.read_text()) == _DEFAULT_CLOSE_WAIT_S:
            setting.write_text(str(HALF_CLOSED_TIMEOUT_S))


def _dump_request(search: FlowSearch) -> bytes:
    """Returns the body of a netlink request for the conntrack entries that match the mark, protocol and address of
    ``search``.
    """
    body, flags = _IPV4, b""
    if search.mask:
        body += attr(_MARK, BE32.pack(search.mark)) + attr(_MARK_MASK, BE32.pack(search.mask))
    if search.protocol is not None:
        wanted = attr(_TUPLE_PROTO | NESTED, attr(_PROTO_NUM, bytes([search.protocol])))
        body += attr(_TUPLE_ORIG | NESTED, wanted)
        flags += attr(_FILTER_ORIG_FLAGS, U32.pack(_BY_PROTO_NUM))
    if search.routed_to is not None:
        wanted = attr(_TUPLE_IP | NESTED, attr(_V4_SRC, rtnetlink.addr_bytes(search.routed_to)))
        body += attr(_TUPLE_REPLY | NESTED, wanted)
        flags += attr(_FILTER_REPLY_FLAGS, U32.pack(_BY_IP_SRC))
    return body + (attr(_FILTER | NESTED, flags) if flags else b"")


def _matching_flow(attrs: Attrs, search: FlowSearch) -> Flow | None:
    """Parses a conntrack entry into a Flow. Returns None if it does not match the mark, protocol and address of
    ``search``, which are checked again because kernels before 5.8 filter by the mark alone.
    """
    if _number(attrs, _MARK) & search.mask != search.mark:
        return None
    original, reply = _nested(attrs, _TUPLE_ORIG), _nested(attrs, _TUPLE_REPLY)
    sent_to, routed_to = _nested(original, _TUPLE_IP).get(_V4_DST), _nested(reply, _TUPLE_IP).get(_V4_SRC)
    if sent_to is None or routed_to is None:
        return None
    transport = _nested(original, _TUPLE_PROTO)
    flow = Flow(
        protocol=_number(transport, _PROTO_NUM),
        sent_to=rtnetlink.addr_text(sent_to),
        routed_to=rtnetlink.addr_text(routed_to),
        answered=bool(_number(attrs, _STATUS) & _SEEN_REPLY),
        sent_to_port=_number(transport, _PROTO_DST_PORT),
        routed_to_port=_number(_nested(reply, _TUPLE_PROTO), _PROTO_SRC_PORT),
        closed=_nested(_nested(attrs, _PROTOCOL_INFO), _INFO_TCP).get(_TCP_STATE) in _CLOSED,
    )
    matches = search.protocol in (None, flow.protocol) and search.routed_to in (None, flow.routed_to)
    return flow if matches else None


def _delete_request(attrs: Attrs) -> bytes:
    """Returns the netlink request that deletes a conntrack entry, identified by its reply tuple and its ID.

    Since the dump, a client may have opened a new connection from the same port. That connection has the same
    original tuple, and may have the same ID, which is derived from this tuple and from the entry's address in
    memory. But its replies come from another task.
    """
    body = _IPV4 + attr(_TUPLE_REPLY | NESTED, attrs[_TUPLE_REPLY])
    for kind in (_ID, _ZONE):
        if kind in attrs:
            body += attr(kind, attrs[kind])
    return rtnetlink.request(_DELETE, body, put=False)


def _nested(attrs: Attrs, kind: int) -> Attrs:
    data = attrs.get(kind, b"")
    return rtnetlink.parse_attrs(data, 0, len(data))


def _number(attrs: Attrs, kind: int) -> int:
    """Returns a netlink attribute as a big-endian integer, or 0 if it is missing. The kernel omits a mark of 0,
    and the ports of a protocol that has none.
    """
    return int.from_bytes(attrs.get(kind, b""), "big")


@contextmanager
def _translated_errors() -> Iterator[None]:
    try:
        yield
    except OSError as exc:
        raise OverlayError(f"cannot access the conntrack table: {exc}") from exc
    except (KeyError, struct.error) as exc:
        raise OverlayError(f"cannot parse the kernel's conntrack response: {exc!r}") from exc
