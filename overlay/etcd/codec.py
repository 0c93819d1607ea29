"""Converts the overlay's desired state to keys and values in etcd, and back.

    <prefix>/nodes/<node>                    NodeEntry as JSON
    <prefix>/networks/<network>              NetworkEntry as JSON
    <prefix>/endpoints/<network>/<endpoint>  EndpointEntry as JSON
    <prefix>/services/<service>              ServiceEntry as JSON
    <prefix>/fence                           Raft term and index of the last writer, compared as text
    <prefix>/synced                          the fence, and ``!`` if hosts shall report it; follows the entries
    <prefix>/complete                        written last when etcd is filled: the state is complete

Hosts take no state from an etcd without ``complete``. After a wipe that key is absent until all entries are
written again, so that no host mistakes an empty or half-filled etcd for an empty cluster and removes its mappings.

In etcd, a service's IPv6-only ports are only in ``ipv6_only_ports``. In memory, they are in ``ports`` too.
"""

from collections.abc import Iterable, Mapping
from typing import TypeVar, cast

import msgspec
from msgspec.structs import replace

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.network.fence import Fence
from pyswarm.overlay.etcd.model import (
    EndpointEntry,
    EntryKey,
    NetworkEntry,
    NodeEntry,
    OverlayState,
    ServiceEntry,
    Synced,
)

PREFIX = "/pyswarm/v1"
_KINDS = ("nodes", "networks", "services", "endpoints")
K = TypeVar("K")
V = TypeVar("V")


class KeyLayout:
    """Names the overlay's keys in etcd, all under one prefix: a key for each node, network, service and endpoint,
    and the bookkeeping keys ``fence`` (the last writer's Raft term and index), ``synced`` (the last finished
    write) and ``complete`` (etcd is fully filled).
    """

    def __init__(self, prefix: str = PREFIX) -> None:
        self.prefix = prefix
        self.root = prefix.encode() + b"/"
        self.fence = self.root + b"fence"
        self.synced = self.root + b"synced"
        self.complete = self.root + b"complete"

    def flatten(self, state: OverlayState) -> dict[bytes, bytes]:
        """Returns the etcd key and encoded value of every node, network, service and endpoint of ``state``."""
        return {
            self.of((kind, key)): _encode(entry) for kind in _KINDS for key, entry in getattr(state, kind).items()
        }

    def flatten_some(self, state: OverlayState, entries: Iterable[EntryKey]) -> dict[bytes, bytes | None]:
        """Returns the etcd key and encoded value of each of ``entries``, which are pairs such as ``("nodes", node
        ID)``. The value is None for an entry that is not in ``state``.
        """
        found = {}
        for kind, key in entries:
            entry = getattr(state, kind).get(key)
            found[self.of((kind, key))] = None if entry is None else _encode(entry)
        return found

    def of(self, entry: EntryKey) -> bytes:
        """Returns the etcd key of a node, network, service or endpoint, which is given as a pair such as
        ``("nodes", node ID)``.
        """
        kind, key = entry
        return self.root + f"{kind}/{'/'.join(key) if isinstance(key, tuple) else key}".encode()

    def is_entry(self, key: bytes) -> bool:
        """Returns whether an etcd key is under the overlay's prefix and is none of the bookkeeping keys ``fence``,
        ``synced`` and ``complete``. Such a key holds a node, network, service or endpoint.
        """
        return key.startswith(self.root) and key not in (self.fence, self.synced, self.complete)

    def is_endpoint(self, key: bytes) -> bool:
        """Returns whether an etcd key holds an endpoint."""
        return key.startswith(self.root + b"endpoints/")


def _encode(entry: object) -> bytes:
    """Returns the etcd value of a node, network, service or endpoint, which is JSON."""
    if isinstance(entry, ServiceEntry) and entry.ipv6_only_ports:
        entry = replace(entry, ports=tuple(port for port in entry.ports if port not in entry.ipv6_only_ports))
    return msgspec.json.encode(entry)


def _decode(value: bytes, kind: type[V]) -> V:
    """Returns the node, network, service or endpoint in an etcd value. Raises one of ``UNREADABLE_DATA``."""
    entry = msgspec.json.decode(value, type=kind)
    if isinstance(entry, ServiceEntry) and entry.ipv6_only_ports:
        return cast(V, replace(entry, ports=(*entry.ports, *entry.ipv6_only_ports)))
    return entry


def encode_fence(fence: Fence) -> bytes:
    """Returns a fence as digits of fixed width, so that comparing the text compares the numbers."""
    term, index = fence
    return b"%020d.%020d" % (term, index)


def decode_fence(value: bytes) -> Fence | None:
    """Parses a fence into the leader's term and index. Returns None if the value is not a fence."""
    term, dot, index = value.partition(b".")
    return (int(term), int(index)) if dot and term.isdigit() and index.isdigit() else None


def encode_synced(fence: Fence, *, ask: bool) -> bytes:
    """Returns the value of the etcd key ``synced``, which ends each write of the leader: ``fence``, followed by
    ``!`` if hosts shall confirm that they have applied this write.
    """
    return encode_fence(fence) + (b"!" if ask else b"")


def decode_synced(value: bytes, before: Synced | None) -> Synced | None:
    """Parses the value of the etcd key ``synced``, which ends each write of the leader. The result has the
    leader's Raft term and index of that write, and of the last write that hosts were asked to confirm. Returns
    None if the value is malformed.

    ``before`` is the previous value. Its request for a confirmation is carried over, as a host may get several
    writes at once and must not miss that request. If ``before`` is None, writes may have been missed, so this
    write counts as requesting a confirmation.
    """
    fence = decode_fence(value.removesuffix(b"!"))
    if fence is None:
        return None
    return Synced(fence, asked=fence if before is None or value.endswith(b"!") else before.asked)


class Mirror:
    """A local copy of the overlay's entries in etcd, kept up to date key by key. `snapshot` returns them as an
    `OverlayState`.
    """

    def __init__(self, keys: KeyLayout) -> None:
        self._keys = keys
        self._nodes: dict[str, NodeEntry] = {}
        self._networks: dict[str, NetworkEntry] = {}
        self._endpoints: dict[tuple[str, str], EndpointEntry] = {}
        self._services: dict[str, ServiceEntry] = {}
        self._synced: Synced | None = None
        self.complete = False
        #: The type and name of each entry whose present value cannot be decoded.
        self._invalid: set[tuple[type, object]] = set()

    @property
    def invalid_total(self) -> int:
        """The number of nodes, networks, services and endpoints whose present value cannot be decoded."""
        return len(self._invalid)

    def load(self, entries: Iterable[tuple[bytes, bytes]]) -> None:
        """Replaces the whole local copy of the overlay's state with these keys and values from etcd."""
        self._nodes, self._networks, self._endpoints, self._services = {}, {}, {}, {}
        self._synced, self.complete = None, False
        self._invalid.clear()
        for key, value in entries:
            self.apply(key, value)

    def apply(self, key: bytes, value: bytes | None) -> bool:
        """Applies the new value of one etcd key to the local copy of the overlay's state; None deletes the key.
        Returns whether the state may have changed.

        A value that cannot be decoded counts as absent: an entry that a newer release has written in an unknown
        encoding must not affect the other entries.
        """
        keys = self._keys
        if key == keys.complete:
            changed = self.complete != (value is not None)
            self.complete = value is not None
            return changed
        if key == keys.synced:
            self._synced = None if value is None else decode_synced(value, self._synced)
            return True
        kind, _, name = key.removeprefix(keys.root).decode(errors="replace").partition("/")
        match kind:
            case "nodes":
                return self._take(self._nodes, name, value, NodeEntry)
            case "networks":
                return self._take(self._networks, name, value, NetworkEntry)
            case "services":
                return self._take(self._services, name, value, ServiceEntry)
            case "endpoints":
                network_id, _, endpoint_id = name.partition("/")
                return self._take(self._endpoints, (network_id, endpoint_id), value, EndpointEntry)
        return False

    def _take(self, entries: dict[K, V], name: K, value: bytes | None, kind: type[V]) -> bool:
        """Decodes a value and stores it in ``entries``, or removes the entry if the value is None or unreadable.
        Returns whether ``entries`` has changed.
        """
        entry: V | None = None
        self._invalid.discard((kind, name))
        if value is not None:
            try:
                entry = _decode(value, kind)
            except UNREADABLE_DATA:
                self._invalid.add((kind, name))
        if entry is None:
            return entries.pop(name, None) is not None
        if entries.get(name) == entry:
            return False
        entries[name] = entry
        return True

    def snapshot(self) -> OverlayState:
        """Returns the present state; later changes do not affect it."""
        return OverlayState(
            nodes=dict(self._nodes),
            networks=dict(self._networks),
            endpoints=dict(self._endpoints),
            services=dict(self._services),
            synced=self._synced,
        )


def difference(have: Mapping[bytes, bytes], want: Mapping[bytes, bytes]) -> tuple[dict[bytes, bytes], list[bytes]]:
    """Returns the (puts, deletes) that turn ``have`` into ``want``."""
    puts = {k: v for k, v in want.items() if have.get(k) != v}
    return puts, [k for k in have if k not in want]
